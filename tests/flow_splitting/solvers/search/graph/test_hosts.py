"""Graphs with hosts, against references that work on the graph as it is written."""

import itertools

import numpy as np
import pytest
from random_instances.flow_splitting import COLLECTIVES
from repeats import ALL, repeated
from scipy.optimize import linprog

import planner as pl
from planner.models.flow_splitting import check_certificate, evaluate
from planner.models.flow_splitting.network.traffic import AllPairs
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.reporting.explain import explain
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.baselines import ecmp
from planner.solvers.flow_splitting.search.graph import (
    equal_paths,
    exact_paths,
    greedy_paths,
    multi_commodity,
)

SOLVE = {
    "free": multi_commodity.solve,
    "whole": exact_paths.solve,
    "equal": equal_paths.solve,
}
# The host c joins both leaves four times as fast as the spine does.
TRANSIT = [("a", "l0", 4), ("b", "l1", 4), ("c", "l0", 4), ("c", "l1", 4)]
TRANSIT += [("l0", "s", 1), ("l1", "s", 1)]


def load(topology, workload):
    head = {"problem": "flow_splitting", "schema_version": 1, "name": "t", "units": "normalised"}
    return pl.load({**head, "topology": topology, "workload": workload})


def graph(links, hosts, **more):
    nodes = sorted({end for a, b, _ in links for end in (a, b)})
    listed = [{"a": a, "b": b, "rate": float(rate)} for a, b, rate in links]
    return {"kind": "graph", "nodes": nodes, "links": listed, "hosts": list(hosts), **more}


def sending(*flows, **more):
    return {"flows": [{"from": a, "to": b, "size": float(size)} for a, b, size in flows], **more}


def clos(hosts_per_leaf, nic):
    """Return four leaves and two spines, with one link down."""
    hosts = [f"host{host}" for host in range(4 * hosts_per_leaf)]
    links = [(host, f"leaf{at // hosts_per_leaf}", nic) for at, host in enumerate(hosts)]
    links += [(f"leaf{leaf}", f"spine{spine}", 1) for leaf in range(4) for spine in range(2)]
    return graph(links, hosts, failed_links=[{"a": "leaf0", "b": "spine0"}])


def random_case(seed):
    """Return links, hosts and flows: a ring of slow switches, hosts with one to three cables."""
    rng = np.random.default_rng(seed)
    switches, hosts = ["s0", "s1", "s2"], ["h0", "h1", "h2", "h3"]
    links = [(a, b, rng.integers(1, 3)) for a, b in itertools.combinations(switches, 2)]
    for host in hosts:
        ends = rng.choice(switches, rng.choice([1, 1, 2, 3]))
        links += [(host, str(end), rng.integers(1, 7)) for end in ends]
    if seed % 3 == 0:
        links.append(("h0", "h1", 2))
    ends = [rng.choice([*hosts, "s0"], 2, replace=False).tolist() for _ in range(3)]
    return links, hosts, [(a, b, rng.integers(1, 6)) for a, b in ends]


def path_times(links, hosts, source, target, size):
    """Return time[path, arc] of a flow on each simple path that passes no host."""
    arcs = [*links, *((b, a, rate) for a, b, rate in links)]

    def extend(node, seen, time):
        if node == target:
            yield time
        elif node == source or node not in hosts:
            for arc, (tail, head, rate) in enumerate(arcs):
                if tail == node and head not in seen:
                    step = np.eye(len(arcs))[arc] * size / rate
                    yield from extend(head, {*seen, head}, time + step)

    return np.array(list(extend(source, {source}, 0.0)))


def by_linear_program(times):
    columns = np.concatenate(times).T
    owner = np.repeat(np.arange(len(times)), [len(each) for each in times])
    return linprog(
        np.append(0.0 * owner, 1.0),
        A_ub=np.column_stack([columns, -np.ones(len(columns))]),
        b_ub=np.zeros(len(columns)),
        A_eq=np.append(owner, -1) == np.arange(len(times))[:, None],
        b_eq=np.ones(len(times)),
    ).fun


def by_brute_force(times):
    return min(sum(choice).max() for choice in itertools.product(*times))


@repeated(
    "seed",
    [*range(8), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(8, 80))],
    quick=1,
    in_ci=ALL,
)
def test_optima_match_the_path_lp_and_brute_force(seed, judge):
    links, hosts, flows = random_case(seed)
    times = [path_times(links, hosts, *flow) for flow in flows]
    for splitting, reference in (("free", by_linear_program), ("whole", by_brute_force)):
        instance = load(graph(links, hosts), sending(*flows, splitting=splitting))
        answer = SOLVE[splitting](instance, Run())
        _, bound = judge(instance, answer)
        assert answer.objective == pytest.approx(reference(times), rel=1e-7)
        proved = max(bound.bounds["completion_time"], answer.solver_bound or 0.0)
        assert proved == pytest.approx(answer.objective, rel=1e-6)


@pytest.mark.parametrize("splitting", SOLVE)
def test_no_method_forwards_through_a_host(splitting, judge):
    """4 units take 4 over the spine; through c they would take 1."""
    instance = load(graph(TRANSIT, "abc"), sending(("a", "b", 4), splitting=splitting))
    methods = [SOLVE[splitting], greedy_paths.solve]
    for solve in methods + [ecmp.solve] * (splitting == "free"):
        found, _ = judge(instance, solve(instance, Run()))
        assert (found.objective.name, found.objective.value) == ("completion_time", 4)
        assert found.metrics["nic_time"] == 1


def test_a_path_through_a_host_is_a_violation():
    """The arcs are those of c to l0, l0 to c, c to l1, l1 to c, and then of the spine."""
    instance = load(graph(TRANSIT, "abc"), sending(("a", "b", 4)))
    for arcs, codes in (([4, 7], []), ([1, 2], ["path-broken", "flow-unserved"])):
        plan = ExplicitPathsPlan(flow=[0], size=[4.0], path_start=[0, 2], arcs=arcs)
        assert [each.code for each in evaluate(instance, plan).violations] == codes


@pytest.mark.parametrize("down", [("l0", "s"), ("a", "l0")])
def test_unreachable(down):
    """A host is no detour, and a host without its cable is cut off."""
    failed = [{"a": down[0], "b": down[1]}]
    instance = load(graph(TRANSIT, "abc", failed_links=failed), sending(("a", "b", 4)))
    answer = multi_commodity.solve(instance, Run())
    assert check_certificate(instance, answer.certificate).infeasible
    assert "hosts do not forward" in answer.reasons[0].message


def test_steady_rates_overload_the_cable_of_a_host():
    """6 on a cable of 4."""
    demands = {"pairs": [{"from": "a", "to": "c", "rate": 6.0}]}
    instance = load(graph(TRANSIT, "abc"), {"demands": demands})
    found = evaluate(instance, multi_commodity.solve(instance, Run()).plan)
    assert (found.objective.name, found.objective.value) == ("max_utilisation", 1.5)
    assert (found.warnings[0].code, found.warnings[0].field) == (
        "link-overloaded",
        "topology.links",
    )


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("operation", "algorithm"), [*COLLECTIVES, ("all_reduce", "double_binary_tree")]
)
@pytest.mark.parametrize(
    ("splitting", "placement"),
    [("free", "striped"), pytest.param("whole", "block", marks=pytest.mark.slow)],
)
def test_a_fabric_as_a_graph(operation, algorithm, splitting, placement, judge):
    """Every step takes as long as on the same `leaf_spine`."""
    fabric = {"kind": "leaf_spine", "leaves": 4, "spines": 2, "hosts_per_leaf": 2}
    fabric |= {"link_rate": 1.0, "nic_rate": 1.5}
    fabric["failed_links"] = [{"leaf": "leaf0", "spine": "spine0"}]
    collective = {"operation": operation, "algorithm": algorithm, "size": 8.0}
    workload = {"splitting": splitting, "collective": {**collective, "placement": placement}}
    expected = pl.solve(load(fabric, workload)).metrics
    instance = load(clos(2, nic=1.5), workload)
    found, _ = judge(instance, SOLVE[splitting](instance, Run()))
    for metric in ("step_times", "nic_time"):
        assert found.metrics[metric] == pytest.approx(expected[metric], rel=1e-7)


@pytest.mark.parametrize(("nic", "time"), [(1.0, 10 * 30), (0.1, 39 / 0.1)])
def test_all_pairs_are_not_listed(nic, time, judge):
    """The 10 hosts of leaf0 send to 30 others over one link; each NIC sends to 39."""
    instance = load(clos(10, nic), {"collective": {"operation": "all_to_all", "size": 40.0}})
    answer = multi_commodity.solve(instance, Run())
    _, bound = judge(instance, answer)
    assert (answer.objective, bound.bounds["completion_time"]) == pytest.approx((time, time))
    (step,) = instance.view.steps
    assert isinstance(step.traffic, AllPairs)
    assert "flows" not in vars(step)


@repeated("solve", [multi_commodity.solve, ecmp.solve], quick=1, in_ci=ALL)
def test_each_step_of_a_collective_is_timed_and_validated_separately(solve):
    """The subflows of one step do not serve another, and a violation names its step."""
    collective = {"operation": "reduce_scatter", "algorithm": "halving_doubling", "size": 8.0}
    instance = load(clos(1, nic=4), {"collective": collective})
    plan = solve(instance, Run()).plan
    # Messages of 4 and then of 2 cross the one link of leaf0.
    assert evaluate(instance, plan).metrics["step_times"] == pytest.approx([4, 2])
    moved = plan.model_copy(update={"step": 2 * plan.step})
    first, *others = evaluate(instance, moved).violations
    assert first.code == "unknown-step"
    assert {each.where.split(",")[0] for each in others} == {"step 1 (exchange at distance 2)"}


def test_links_are_not_blamed_for_a_slow_nic():
    """One spine is as slow as the NIC of b, but there are two."""
    links = [("a", "l0", 4), ("c", "l0", 4), ("b", "l1", 1)]
    links += [(leaf, spine, 1) for leaf in ("l0", "l1") for spine in ("s0", "s1")]
    instance = load(graph(links, "abc"), sending(("a", "b", 4)))
    answer = multi_commodity.solve(instance, Run())
    (reason,) = explain(instance, answer.plan, answer.certificate)
    assert reason.where == "b"
    assert "`b` runs at 25% of the median" in reason.message


def test_many_unsplittable_flows_follow_the_lp(judge):
    """The 24 x 24 flows each way between two switches fill cables of rate 1, 2 and 3 equally."""
    hosts = [f"h{host}" for host in range(48)]
    links = [(host, f"s{at % 2}", 100) for at, host in enumerate(hosts)]
    links += [("s0", "s1", 1), ("s0", "x", 2), ("x", "s1", 2), ("s0", "y", 3), ("y", "s1", 3)]
    workload = {"splitting": "whole", "collective": {"operation": "all_to_all", "size": 48.0}}
    instance = load(graph(links, hosts), workload)
    found, _ = judge(instance, exact_paths.solve(instance, Run()))
    assert found.objective.value == pytest.approx(24 * 24 / 6)


def test_an_instance_too_large_for_every_method_is_refused_with_a_fix(monkeypatch):
    monkeypatch.setattr(multi_commodity, "MAX_TABLE_ENTRIES", 1)
    instance = load(clos(501, nic=1), {"collective": {"operation": "all_to_all", "size": 1.0}})
    with pytest.raises(pl.CapabilityError, match="use fewer hosts"):
        pl.solve(instance)


def test_jobs_share_a_nic():
    """Both flows get 2 of a's 4 until the first ends; the second then has 4 left at rate 4."""
    links = [("a", "s", 4), ("b", "s", 4), ("c", "s", 4)]
    jobs = [{"name": to, **sending(("a", to, size))} for to, size in (("b", 4), ("c", 8))]
    instance = load(graph(links, "abc"), {"jobs": jobs})
    metrics = evaluate(instance, multi_commodity.solve(instance, Run()).plan).metrics
    assert metrics["job_times"] == pytest.approx([2, 3])
    assert metrics["job_slowdowns"] == pytest.approx([2, 1.5])


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"hosts": ["a", "b", "x"]}, "unknown-node"),
        ({"hosts": ["a", "b", "a"]}, "name-repeated"),
        ({"servers": {"n": ["a", "l0"]}}, "unknown-node"),
        ({"servers": {"n": ["a"], "m": ["a"]}}, "name-repeated"),
        ({"servers": {"c": ["a", "b"]}}, "name-repeated"),
        ({"servers": {"n": []}}, "missing-key"),
    ],
)
def test_invalid_hosts_and_servers(fields, code):
    """Each mistake is one error."""
    with pytest.raises(pl.InputError) as error:
        load(graph(TRANSIT, "abc") | fields, sending(("a", "b", 4)))
    assert [issue.code for issue in error.value.findings] == [code]
