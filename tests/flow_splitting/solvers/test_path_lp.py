"""Added constraints on fat-trees and planes, and on the plan of the default method."""

import itertools

import networkx as nx
import numpy as np
import pytest

import planner as pl
from planner.models.flow_splitting.plans.hashing import all_hashed

TWO_TIERS = {"kind": "leaf_spine", "leaves": 4, "spines": 2, "hosts_per_leaf": 2, "link_rate": 4}
TREE = TWO_TIERS | {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": 1}
BUNDLED = TREE | {
    "parallel_links": 2,
    "core_parallel_links": 3,
    "failed_core_links": [{"pod": 0, "spine": "spine0", "core": 0, "links": 1}],
}
STRIPED = {"nic_rate": 8, "planes": {"count": 2, "striped": True}}
TOPOLOGIES = {
    "two tiers": TWO_TIERS,
    "parallel links": TWO_TIERS | {"parallel_links": 2},
    "tree": TREE,
    "tree with parallel links": TREE | {"parallel_links": 2},
    "tree with parallel core links": BUNDLED,
    "striped with parallel core links": BUNDLED | STRIPED,
    "planes": TREE | {"nic_rate": 8, "planes": {"count": 2, "striped": False}},
    "joined": TWO_TIERS
    | {"nic_rate": 20, "planes": {"count": 2, "joined": True, "striped": False}},
    "striped": TREE | STRIPED,
}
PAIRS = [(0, 4), (1, 6), (2, 5), (3, 0), (0, 1)]
SIZES = [7, 5, 3, 4, 2]


def instance(topology, splitting="free", **fields):
    flows = [
        {"from": f"host{a}", "to": f"host{b}", "size": size}
        for (a, b), size in zip(PAIRS, SIZES, strict=True)
    ]
    workload = {"flows": flows, "splitting": splitting, "routes": "per_flow"}
    if topology.get("planes", {}).get("striped"):
        workload["chooses_ports"] = False
    data = {"problem": "flow_splitting", "units": "normalised", "workload": workload}
    return pl.load(data | {"topology": topology} | fields)


def link_loads(result):
    return {(a, b): load for a, b, load in result.to_networkx().edges(data="load")}


@pytest.mark.parametrize("splitting", ["free", "whole"])
@pytest.mark.parametrize("name", TOPOLOGIES)
def test_the_model_has_the_optimum_of_the_default_method(name, splitting):
    question = instance(TOPOLOGIES[name], splitting)
    result = pl.formulate(question).solve()
    assert result.is_optimal
    assert pl.verify(result).ok
    assert result.value == pytest.approx(pl.solve(question).value)


def drained(topology, limit, splitting="free"):
    formulation = pl.formulate(instance(topology, splitting))
    formulation.add(formulation.variables["link_time"]["pod0/spine0", "spine0/core1"] <= limit, "x")
    return formulation, formulation.solve()


def test_prices_on_a_fat_tree_are_finite_differences():
    """15 units leave the first pod: 1 on the drained link, and 14 on the three others."""
    formulation, result = drained(TREE, limit=1)
    assert result.value == pytest.approx(14 / 3)
    assert link_loads(result)["pod0/spine0", "spine0/core1"] == pytest.approx(1)

    prices = formulation.shadow_prices()
    looser = drained(TREE, limit=1.001)[1].value
    assert prices.price[prices.constraint == "x"].item() == pytest.approx(1e3 * (looser - 14 / 3))

    is_core_link = prices.key.astype(str).str.contains("core")
    faster = drained(TREE | {"core_rate": 1.001}, limit=1)[1].value
    assert prices.price[is_core_link].sum() == pytest.approx(1e3 * (faster - 14 / 3), rel=2e-3)


@pytest.mark.parametrize(("limit", "pod"), [(0, 0), (1, 1)])
def test_parallel_core_links_count_as_one_link(limit, pod):
    """Of the 15 units, the limited bundle carries 3 x `limit`, and 8 links carry the rest."""
    failed = [{"pod": pod, "spine": "spine0", "core": 0, "links": 1}]
    _, result = drained(BUNDLED | {"failed_core_links": failed}, limit)
    assert result.value == pytest.approx((15 - 3 * limit) / 8)
    assert pl.verify(result).ok

    plan = result.plan
    is_on_bundle = (plan.flow < 3) & (plan.spine == 0) & (plan.core // 3**2 == 1)
    assert plan.size[is_on_bundle].sum() == pytest.approx(3 * limit)


def test_a_bundle_of_equal_links_needs_one_subflow_for_each():
    _, result = drained(TREE | {"parallel_links": 3, "core_parallel_links": 3}, limit=0)
    plan = result.plan
    paths = set(zip(plan.flow, plan.spine, plan.core // 3**2, strict=True))
    assert len(plan.flow) == 3 * len(paths)


def test_routes_per_target_on_a_fat_tree_are_refused_with_the_field_to_change():
    with pytest.raises(pl.CapabilityError, match="routes` to `per_flow`"):
        pl.formulate(instance(TREE), overrides={"workload.routes": "per_target"})


@pytest.mark.parametrize("limit", [0, 3, 5])
def test_the_bound_on_unsplittable_flows_is_that_of_brute_force(limit):
    """The three flows that leave the first pod each choose one of its four core links."""
    times = []
    for links in itertools.product(range(4), repeat=3):
        load = np.bincount(links, SIZES[:3], 4)
        if load[:2].sum() <= 7 and load[1] <= limit and links[0] >= 2:
            times.append(load.max())

    formulation = pl.formulate(instance(TREE, "whole"))
    link_time = formulation.variables["link_time"]
    first, second = (link_time["pod0/spine0", f"spine0/core{core}"] for core in range(2))
    formulation.add([first + second <= 7, second <= limit])
    formulation.add(formulation.variables["share"]["flow0", "spine1"] == 1)
    result = formulation.solve()
    assert (result.value, result.bound) == pytest.approx((min(times), min(times)))


@pytest.mark.parametrize("topology", [TWO_TIERS, TREE])
def test_a_pinned_flow_keeps_its_spine(topology):
    pins = {f"flow{flow}": "spine1" for flow in range(3)}
    question = instance(topology, pin=pins)
    result = pl.formulate(question).solve()
    assert result.value == pytest.approx(pl.solve(question).value)
    assert result.value > pl.solve(instance(topology)).value


def wan():
    graph = nx.cycle_graph(5)
    nx.set_edge_attributes(graph, 10, "capacity_gbps")
    demands = [{"from": 0, "to": 2, "rate": "8 Gbit/s"}, {"from": 1, "to": 3, "rate": "3 Gbit/s"}]
    return pl.load(
        {"problem": "flow_splitting", "topology": graph, "workload": {"demands": demands}}
    )


@pytest.mark.parametrize("splitting", ["free", "whole"])
@pytest.mark.parametrize("name", [*TOPOLOGIES, "wan"])
def test_without_time_the_default_plan_is_kept_exactly_if_it_meets_the_rows(name, splitting):
    question = wan() if name == "wan" else instance(TOPOLOGIES[name], splitting)
    default = pl.solve(question)

    def value_with(family, factor):
        formulation = pl.formulate(question, around=default)
        times = formulation.variables[family]
        times = times.values() if hasattr(times, "get") and family != "max_utilisation" else [times]
        formulation.add([time <= factor * default.value for time in times])
        return formulation.solve(time_limit=1e-9).value

    for family in (
        ("utilisation", "max_utilisation") if name == "wan" else ("link_time", "step_time")
    ):
        assert value_with(family, 1.0) == default.value
        assert value_with(family, 0.99) is None


def test_a_plan_that_leaves_flows_to_ecmp_meets_a_limit_on_its_time():
    question = pl.load(instance(TWO_TIERS), overrides={"workload.routes": "per_target_or_ecmp"})
    hashed = pl.evaluate(question, all_hashed(question.view, queue_pairs=2))
    for factor, value in ((1.0, hashed.value), (0.99, None)):
        formulation = pl.formulate(question, around=hashed)
        [time] = formulation.variables["step_time"].values()
        formulation.add(time <= factor * hashed.value)
        assert formulation.solve(time_limit=1e-9).value == value


@pytest.mark.parametrize(("link", "is_unused"), [((), True), ((2,), False)])
def test_a_given_plan_loads_only_its_own_parallel_link(link, is_unused):
    question = instance(TOPOLOGIES["parallel links"], "whole")
    plan = {"kind": "explicit", "step": [0] * 4, "flow": [0, 1, 2, 3], "size": SIZES[:4]}
    plan |= {"spine": [0] * 4, "up_lane": [0] * 4, "down_lane": [1] * 4}
    formulation = pl.formulate(question, around=plan)
    formulation.add(formulation.variables["link_time"]["spine0", "leaf2", *link] <= 0)
    assert formulation.solve(time_limit=1e-9).has_plan == is_unused
