"""Fat-trees with several links between a spine and each of its core switches."""

import csv

import numpy as np
import pytest
from bgp_fabric import BgpFabric, Link, random_fat_tree, random_flows
from repeats import ALL, repeated

import planner as pl
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.variants.scenarios import single_link_failures
from planner.models.topologies.fabrics.cabling import compile_cabling
from planner.models.topologies.fabrics.inventory import inventory_of
from planner.solvers.flow_splitting.baselines.tiered_hash import hashed_routes
from planner.solvers.flow_splitting.search.failures.fallback import failover

TREE = {"kind": "fat_tree", "pods": 3, "leaves": 3, "spines": 1, "hosts_per_leaf": 2}
TREE |= {"cores_per_spine": 1, "core_parallel_links": 2, "link_rate": 9, "core_rate": 1}
TRIANGLE = [
    {"from": "host0", "to": "host2", "size": 1},
    {"from": "host1", "to": "host4", "size": 1},
    {"from": "host3", "to": "host5", "size": 1},
]


def question(tree=TREE, flows=TRIANGLE, **workload):
    data = {"problem": "flow_splitting", "units": "normalised", "topology": tree}
    return data | {"workload": {"flows": flows, **workload}}


def failed(pod, **links):
    return {"failed_core_links": [{"pod": pod, "spine": "spine0", "core": 0, **links}]}


def rows_of(result, export, folder, **options):
    pl.export(result, export, folder / "rows.csv", options=options)
    return list(csv.DictReader((folder / "rows.csv").read_text().splitlines()))


@pytest.mark.parametrize("routes", ["per_flow", "per_target"])
def test_a_path_may_change_its_lane_at_the_core_switch(routes):
    """Pods 1 and 2 have only lane 0 left, so one of the two flows from pod 0 must change lanes."""
    tree = TREE | {
        "failed_core_links": [failed(p, links=1)["failed_core_links"][0] for p in (1, 2)]
    }
    result = pl.solve(question(tree, TRIANGLE[:2], routes=routes, splitting="whole"))
    assert (result.status, result.value) == ("optimal", 1)


def test_all_parallel_links_fail_unless_a_number_is_given():
    assert pl.solve(question(TREE | failed(0, links=1))).value == pytest.approx(2)
    assert pl.solve(question(TREE | failed(0))).status == "infeasible"
    with pytest.raises(pl.InputError, match="3 links are down, but there are 2"):
        pl.load(question(TREE | failed(0, links=3)))


def test_the_real_parts_are_counted():
    """A core switch has 5 links to each of 3 pods, and a spine 1 + 2 x 5 links."""
    tree = TREE | {"cores_per_spine": 2, "core_parallel_links": 5}
    inventory = inventory_of(pl.load(question(tree)).topology)
    assert inventory == (3 + 3 + 2, 3 + 3 * 2 * 5, 15)


def test_the_bottleneck_tells_parallel_links_apart():
    result = pl.solve(question(flows=TRIANGLE[:1]))
    text = " ".join(str(result).split())
    assert "pod0/spine0 -> spine0/core0 lane 0, pod0/spine0 -> spine0/core0 lane 1" in text


def test_a_scenario_fails_one_more_of_the_parallel_links():
    tree = TREE | {"core_parallel_links": 3} | failed(1, links=1)
    scenarios = dict(single_link_failures(pl.load(question(tree))))
    assert len(scenarios) == 6
    (entry,) = scenarios["pod1/spine0 - spine0/core0"]["topology.failed_core_links"]
    assert entry == {"pod": 1, "spine": "spine0", "core": 0, "links": 2}


def test_a_study_fails_the_link_that_the_plan_uses():
    """The flow is pinned to lane 0, but is hashed over the other two whichever lane it has."""
    tree = TREE | {"core_parallel_links": 3}
    intact = pl.load(question(tree, TRIANGLE[:1], routes="per_target"))
    plan = pl.solve(intact).plan.model_copy(update={"core": np.array([0])})
    damaged = pl.load(intact, overrides={"topology": tree | failed(0, links=1)})

    _, running = failover(intact, plan).after(damaged)
    _, up_lane, down_lane = Routes(intact.view.fabric).core_choices(running.core)
    assert (up_lane, down_lane) == (2, 0)


def test_tables_and_exports_name_the_lanes(tmp_path):
    data = question(TREE | failed(1, links=1), TRIANGLE[:1], splitting="whole")
    plan = pl.solve(data).plan.model_copy(update={"core": np.array([2])})  # Up 1, down 0.
    result = pl.evaluate(data, plan)
    for export in ("qp-table", "source-routes"):
        (row,) = rows_of(result, export, tmp_path)
        assert (row["core_up_lane"], row["core_down_lane"]) == ("1", "0")
    assert row["path_id"] == "256"

    (row,) = rows_of(result, "table", tmp_path)
    assert (row["core uplink"], row["core downlink"]) == ("1", "0")
    assert list(pl.evaluate(data, tmp_path / "rows.csv").plan.core) == [2]


@repeated("seed", range(10), quick=2, in_ci=ALL)
def test_ecmp_hashes_anew_at_the_core_switch(seed):
    rng = np.random.default_rng(seed)
    tree = random_fat_tree(rng, core_lanes=3)
    flows = random_flows(rng, tree, 8)
    instance = pl.load(question(tree, flows))
    fabric = BgpFabric(tree)

    cabling = compile_cabling(instance.topology)
    cables = zip(cabling.tail, cabling.head, cabling.lane, strict=True)
    names = {Link(cabling.switches[a], cabling.switches[b], lane) for a, b, lane in cables}
    assert names == {link for link, rate in fabric.rate.items() if rate}

    routes = Routes(instance.view.fabric, instance.view.steps[0].flows)
    load = routes.loads(hashed_routes(routes, rng, 100_000))
    labels = Labels(instance)
    sampled = {Link(*labels.link(routes, link)): load[link] for link in np.flatnonzero(load)}
    assert sampled == pytest.approx(dict(fabric.mean_loads(flows, fabric.paths)), abs=0.05)
