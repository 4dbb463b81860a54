"""Equal splits that start from an unsplit routing, and split only the flows that overflow."""

import numpy as np
import pytest

from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.fabric import overflow
from planner.solvers.flow_splitting.search.fabric.equal import equal_search


def on_spines(instance, spines):
    """Return the routes of the only step, and its flows unsplit on the given spines."""
    flows = instance.view.steps[0].flows
    unsplit = Routed(np.arange(len(flows)), np.array(spines), flows.size)
    return Routes(instance.view.fabric, flows), unsplit


def test_each_link_keeps_its_largest_flows(parallel):
    """Within 5, the link with 2, 3 and 1 loses only the 1, and that with 6 loses it."""
    routes, unsplit = on_spines(parallel([2, 3, 1, 6, 5], spines=3), [0, 0, 0, 1, 2])
    kept, evicted = overflow.separate_overflow(routes, unsplit, 5.0)
    assert (kept.flow.tolist(), evicted.flow.tolist()) == ([4, 1, 0], [3, 2])


def test_a_flow_that_leaves_its_uplink_frees_its_downlink(on_fabric):
    """The 3 overflows its uplink, so that the 2 fits the downlink that they shared."""
    flows = [("leaf0", "leaf1", 4), ("leaf0", "leaf2", 3), ("leaf1", "leaf2", 2)]
    routes, unsplit = on_spines(on_fabric(leaves=3, spines=2, flows=flows), [0, 0, 0])
    assert overflow.separate_overflow(routes, unsplit, 4.0)[1].flow.tolist() == [1]


def test_a_flow_that_fits_elsewhere_is_not_split(parallel):
    """Two flows on one of two spines need a move only."""
    routes, unsplit = on_spines(parallel([1, 1], spines=2), [0, 0])
    (plan,) = overflow.split_overflow(routes, unsplit, 1.0, Run())
    assert plan.route.tolist() == [0, 1]


def test_subflows_take_different_working_paths(parallel):
    """With one spine of four down, a flow of 6 has at most three subflows, however wide one is."""
    links = {
        "failed_links": [{"leaf": "leaf0", "spine": "spine3"}],
        "spine_groups": [{"count": 1, "link_rate": 2.5}, {"count": 3, "link_rate": 1.0}],
    }
    routes, unsplit = on_spines(parallel([6], **links), [0])
    plans = list(overflow.split_overflow(routes, unsplit, 2.0, Run()))
    assert [plan.size.tolist() for plan in plans] == [[3, 3], [2, 2, 2], [2, 2, 2]]


def test_all_to_all_after_a_failure_splits_two_flows(on_fabric, judge, monkeypatch):
    """The leaf with five links sends and receives 256 flows, of which one is left to split."""
    monkeypatch.setattr(equal_search, "INSERTION_STAGES", ())
    monkeypatch.setattr(equal_search, "SUBFLOW_STAGES", ())
    instance = on_fabric(
        leaves=5,
        spines=6,
        hosts_per_leaf=8,
        failed_links=[{"leaf": "leaf0", "spine": "spine0"}],
        collective={"operation": "all_to_all", "size": 40.0},
        splitting="equal",
    )
    found, _ = judge(instance, equal_search.solve(instance, Run()))
    assert found.objective.value == pytest.approx(256 / 5, rel=1e-9)
    assert found.metrics["split_flows"] == 2
