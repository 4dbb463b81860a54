"""Clos networks given as graphs: shortest paths first, checked against the LP over arcs."""

import numpy as np
import pytest
from repeats import repeated
from small_graphs import arc_optimum, graph

from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.search.graph import (
    equal_paths,
    exact_paths,
    multi_commodity,
    state,
)
from planner.solvers.flow_splitting.search.graph.clos import as_clos

SOLVE = {"free": multi_commodity.solve, "whole": exact_paths.solve, "equal": equal_paths.solve}


def two_tiers(leaves, spines, lanes=1):
    """Return the cables between leaves 0, 1, ... and the spines that follow them."""
    return [(a, leaves + b) for a in range(leaves) for b in range(spines) for _ in range(lanes)]


def three_tiers(radix):
    """Return the cables of a fat-tree: those of its leaves, then those of its core."""
    half, leaves = radix // 2, radix**2 // 2
    ends = [(a, b) for a in range(leaves) for b in range(half)]
    lower = [(a, leaves + a // half * half + b) for a, b in ends]
    return lower + [(leaves + a, 2 * leaves + a % half * half + b) for a, b in ends]


def with_hosts(cables, per_leaf, leaves, flows, splitting="free"):
    """Return the instance with hosts below the leaves; flows are (host, host, size)."""
    first = max(max(cable[:2]) for cable in cables) + 1
    access = [(first + host, host // per_leaf) for host in range(per_leaf * leaves)]
    flows = [(first + a, first + b, size) for a, b, size in flows]
    return graph(first + len(access), cables + access, flows, splitting, link_rate=1.0)


def ring(hosts, seed):
    """Return flows of size 1 around all hosts in random order."""
    order = np.random.default_rng(seed).permutation(hosts).tolist()
    return [(order[at - 1], order[at], 1.0) for at in range(hosts)]


def solved(judge, instance):
    """Return the checked value, the checked bound and the plan."""
    answer = SOLVE[instance.view.splitting](instance, Run())
    found, bound = judge(instance, answer)
    return found.objective.value, bound.bounds["max_utilisation"], answer.plan


@pytest.mark.parametrize(
    ("splitting", "time", "parts"), [("free", 8 / 7, 44), ("equal", 8 / 7, 44), ("whole", 2, 32)]
)
def test_eight_flows_on_seven_uplinks(judge, splitting, time, parts):
    """One flow out of the leaf and one into it are split in seven; unsplit flows share a link."""
    flows = [(host, (host + 8) % 32, 1.0) for host in range(32)]
    instance = with_hosts(two_tiers(4, 4, lanes=2)[1:], 8, 4, flows, splitting)
    value, bound, plan = solved(judge, instance)
    assert value == pytest.approx(time, rel=1e-9)
    assert bound == pytest.approx(time, rel=1e-9)
    assert len(plan.flow) == parts
    assert set(np.diff(plan.path_start).tolist()) == {4}


@repeated("seed", range(40), quick=1, in_ci=6)
def test_damaged_fabrics_match_the_arc_lp(judge, monkeypatch, seed):
    """Two and three tiers with missing and slow cables, and flows of any size between any hosts."""
    rng = np.random.default_rng(seed)
    if seed % 3 == 2:
        monkeypatch.setattr(state, "MAX_SEPARATE_FLOWS", 0)
    cables = three_tiers(4) if seed % 2 else two_tiers(8, 3, lanes=2)
    cables = [(*cable, float(rng.choice([0.25, 0.5, 0.5]))) for cable in cables]
    del cables[rng.integers(len(cables))]
    ends = [rng.choice(16, 2, replace=False).tolist() for _ in range(20)]
    instance = with_hosts(cables, 2, 8, [(a, b, float(rng.integers(1, 9))) for a, b in ends])
    assert state.clos_of(instance.view) is not None
    value, bound, _ = solved(judge, instance)
    assert value == pytest.approx(arc_optimum(instance), rel=1e-7)
    assert bound == pytest.approx(value, rel=1e-9)


@repeated("seed", range(5), quick=1)
def test_permutation_on_a_fat_tree_is_not_split(judge, seed):
    """A full fat-tree carries any permutation with one flow per link."""
    value, _, plan = solved(judge, with_hosts(three_tiers(8), 4, 32, ring(128, seed)))
    assert value == pytest.approx(1.0, rel=1e-9)
    assert len(plan.flow) == 128
    assert np.diff(plan.path_start).max() == 6


def test_flows_within_a_pod_use_the_switch_that_lost_an_uplink(judge):
    """Pod 0 sends and receives 14 flows over 15 core cables, and keeps two to itself."""
    outside = [host for host in range(128) if host not in (0, 4)]
    flows = [(outside[at - 16], host, 1.0) for at, host in enumerate(outside)]
    cables = three_tiers(8)
    del cables[128]
    instance = with_hosts(cables, 4, 32, [*flows, (0, 4, 1.0), (4, 0, 1.0)], "whole")
    assert solved(judge, instance)[0] == pytest.approx(1.0, rel=1e-9)


def test_detours_are_taken_where_they_are_faster(judge):
    """Two leaves share one of their two spines each; the path over a third leaf halves the time."""
    cables = [cable for cable in two_tiers(3, 3) if cable not in ((0, 3), (1, 5))]
    instance = with_hosts(cables, 2, 3, [(0, 2, 1.0), (1, 3, 1.0)])
    value, _, plan = solved(judge, instance)
    assert value == pytest.approx(1.0, rel=1e-9)
    assert sorted(np.diff(plan.path_start).tolist()) == [4, 6]


def test_a_stopped_run_has_a_valid_plan(judge):
    """Without any time, the four flows of a leaf take its first path."""
    flows = [(host, host + 4, 1.0) for host in range(4)]
    instance = with_hosts(two_tiers(2, 4), 4, 2, flows)
    answer = multi_commodity.solve(instance, Run(Budget(time_limit=1.0), elapsed=2.0))
    assert answer.stopped_by == "time"
    assert judge(instance, answer)[0].objective.value == pytest.approx(4.0, rel=1e-12)


def test_a_backbone_is_no_fabric():
    """A ring of five nodes has neither hosts nor tiers."""
    view = graph(5, [(a, (a + 1) % 5, 1.0) for a in range(5)], [(0, 2, 1.0)]).view
    assert as_clos(view.network, view.steps[0].traffic) is None
