"""Rules on the routing of a graph, against all choices of simple paths."""

import itertools
from collections import Counter

import networkx as nx
import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, rule, wan

import planner as pl
from planner.models.flow_splitting import MODEL


@pytest.fixture(autouse=True)
def _in_process(monkeypatch):
    monkeypatch.setenv("PLANNER_IN_PROCESS", "1")


def ruled(seed, splitting):
    """Return an instance with a barred node and a capped one, their names, and the cap."""
    rng = np.random.default_rng(seed)
    data = wan(seed=seed, splitting=splitting)
    first = data["workload"]["demands"][0]
    barred = str(rng.choice(sorted({f"n{at}" for at in range(5)} - {first["from"], first["to"]})))
    capped, cap = f"n{rng.integers(5)}", int(rng.integers(10, 45))
    data["constraints"] = [
        rule("share", "avoid", where={"flow": "flow0", "to": barred}, at_most=0),
        rule("utilisation", "cap", where={"from": capped}, for_each="link", at_most=f"{cap} %"),
    ]
    return data, barred, capped, cap


def allowed_paths(data, barred):
    """Return each demand's Gbit/s, and its simple paths as lists of arcs."""
    graph = nx.Graph(data["topology"]["links"])
    rates, paths = [], []
    for number, demand in enumerate(data["workload"]["demands"]):
        simple = nx.all_simple_paths(graph, demand["from"], demand["to"])
        kept = [path for path in simple if number or barred not in path]
        paths.append([list(itertools.pairwise(path)) for path in kept])
        rates.append(int(demand["rate"].split()[0]))
    return rates, paths


def check(result, best, barred, capped, cap):
    """Check a result's status and value against the optimum in Gbit/s, and its paths."""
    assert pl.verify(result)
    assert result.status == ("infeasible" if best is None else "optimal")
    if best is None:
        assert "`cap`" in result.headline
        return

    assert result.value == pytest.approx(best / 100) == result.bound
    load = Counter()
    for flow, size, path in result.to_frame()[["flow", "size [B/s]", "path"]].to_numpy():
        assert int(flow) or barred not in path
        load.update(dict.fromkeys(itertools.pairwise(path.split(" > ")), size * 8e-9))
    assert all(rate <= cap * (1 + 1e-6) for (tail, _), rate in load.items() if tail == capped)


@repeated("seed", range(60), quick=1, in_ci=12)
def test_single_paths_agree_with_brute_force(seed):
    data, barred, capped, cap = ruled(seed, "whole")
    rates, paths = allowed_paths(data, barred)
    peaks = []
    for chosen in itertools.product(*paths):
        load = Counter()
        for rate, path in zip(rates, chosen, strict=True):
            load.update(dict.fromkeys(path, rate))
        if all(rate <= cap for (tail, _), rate in load.items() if tail == capped):
            peaks.append(max(load.values()))
    check(pl.solve(data), min(peaks, default=None), barred, capped, cap)


@repeated("seed", range(60), quick=1, in_ci=12)
def test_split_flows_agree_with_the_lp_over_all_paths(seed):
    from scipy.optimize import linprog

    data, barred, capped, cap = ruled(seed, "free")
    rates, paths = allowed_paths(data, barred)
    columns = [(flow, path) for flow, of_flow in enumerate(paths) for path in of_flow]
    arcs = sorted({arc for _, path in columns for arc in path})

    # The variables are the Gbit/s of each path, and then the peak load.
    load = [[arc in path for _, path in columns] for arc in arcs]
    caps = [[*row, 0] for row, (tail, _) in zip(load, arcs, strict=True) if tail == capped]
    best = linprog(
        c=[0] * len(columns) + [1],
        A_ub=[[*row, -1] for row in load] + caps,
        b_ub=[0] * len(load) + [cap] * len(caps),
        A_eq=[[*(flow == number for flow, _ in columns), 0] for number in range(3)],
        b_eq=rates,
    ).fun
    check(pl.solve(data), best, barred, capped, cap)


def test_a_met_rule_changes_nothing():
    free = pl.solve(wan())
    result = pl.solve(wan(rule("utilisation", for_each="link", at_most=1)))
    assert result.to_frame().equals(free.to_frame())
    assert (result.bound, result.bound_verified) == (free.bound, True)


@pytest.mark.parametrize("splitting", ["free", "whole"])
@pytest.mark.parametrize("quantity", ["share", "utilisation"])
def test_a_baseline_that_meets_the_rules_keeps_its_row(splitting, quantity):
    free = pl.solve(wan(splitting=splitting))
    result = pl.solve(wan(rule(quantity, for_each="link", at_most="300 %"), splitting=splitting))
    assert result.headline == free.headline
    rows = [
        (each.baseline, *each.other_baselines) for each in (free.performance, result.performance)
    ]
    assert [each.value for each in rows[1]] == pytest.approx([each.value for each in rows[0]])


def test_ecmp_is_ruled_out_by_its_own_shares():
    """From n3 to n0 there are two shortest paths, through n2 and n4."""
    ends = [("n1", "n3", "10G"), ("n1", "n3", "30G"), ("n3", "n0", "90G")]
    demands = [{"from": a, "to": b, "rate": rate} for a, b, rate in ends]
    half = {"where": {"flow": "flow2", "link": "n3 -> n2"}}
    for limit, is_met in ("50 %", True), ("49 %", False):
        data = wan(rule("share", **half, at_most=limit)) | {"workload": {"demands": demands}}
        assert (pl.solve(data).performance.baseline is not None) == is_met


@repeated("seed", range(40), quick=1, in_ci=8)
def test_commodities_by_source_reach_the_optimum_of_the_model_by_flow(seed):
    rng = np.random.default_rng(seed)
    graph = nx.connected_watts_strogatz_graph(8, 4, 0.3, seed=seed)
    links = [[f"n{a}", f"n{b}"] for a, b in graph.edges]
    pairs = [(a, b) for a in range(3) for b in range(8) if a != b]
    demands = [
        {"from": f"n{a}", "to": f"n{b}", "rate": f"{10 ** rng.uniform(-7, 1.5):.9f} Gbit/s"}
        for a, b in pairs
    ]
    transit = f"n{rng.integers(3, 8)}"
    data = wan(
        rule("share", "no transit", where={"target": {"not": transit}, "to": transit}, at_most=0),
        rule("share", "spread", where={"source": "n0"}, for_each=["flow", "link"], at_most="60 %"),
    )
    data["topology"]["links"] = links
    data["workload"]["demands"] = demands
    data["pin"] = {"flow7": [f"n{node}" for node in nx.shortest_path(graph, 1, 0)]}

    result, by_flow = pl.solve(data), pl.solve(data, "formulation")
    assert pl.verify(result)
    assert result.status == by_flow.status != "unknown"
    assert (result.value or 0) == pytest.approx(by_flow.value or 0, rel=1e-5)


def test_demands_that_decide_nothing_keep_short_paths():
    demands = [{"from": "n3", "to": "n4", "rate": "90 Gbit/s"}]
    demands += [{"from": a, "to": b, "rate": "1 Gbit/s"} for a, b in [("n1", "n2"), ("n2", "n3")]]
    demands += [{"from": "n0", "to": target, "rate": "1 Gbit/s"} for target in ("n1", "n2")]
    data = wan(rule("share", where={"source": "n3", "to": "n2"}, at_most=0))
    result = pl.solve(data | {"workload": {"demands": demands}})
    assert result.value == pytest.approx(0.9)
    assert [path.count(">") for path in result.to_frame()["path"]] == [1] * 5


def test_a_failed_link_keeps_its_label_and_carries_nothing():
    unused = rule("utilisation", where={"link": "n0 -> n2"}, at_most=0)
    result = pl.solve(wan(unused, failed_links=[{"a": "n0", "b": "n2"}]))
    assert result.is_optimal


def test_a_plan_by_source_does_not_determine_shares():
    data = wan(rule("share", "shares", at_most=9), rule("utilisation", for_each="link", at_most=1))
    assert broken(pl.solve(data, "ecmp")) == ["constraints[shares]"]


@pytest.mark.exhaustive
def test_the_expressions_of_a_quantity_have_its_values():
    import pulp

    instance = pl.load(wan(rule("share", where={"link": "n0 -> n2"}, at_most="30 %")))
    formulation = pl.formulate(instance)
    formulation.model.solve(pulp.HiGHS(msg=False))
    plan = formulation.plan()
    for quantity in (each for each in MODEL.quantities if each.name != "traffic"):  # Of fabrics.
        entries = [pulp.value(entry) or 0 for entry in formulation.quantities[quantity.name]]
        expected = quantity.values(instance, plan, MODEL.evaluate(instance, plan))
        assert entries == pytest.approx(expected.tolist())


def test_a_rule_may_have_the_name_of_the_models_own_rows():
    limit = rule("utilisation", "capacity", where={"from": "n0"}, for_each="link", at_most="5 %")
    formulation = pl.formulate(wan(limit, seed=1))
    assert ("n0 -> n1", "at_most") in formulation.constraints["constraints[capacity]"]
    assert formulation.solve().status == pl.solve(wan(limit, seed=1)).status
