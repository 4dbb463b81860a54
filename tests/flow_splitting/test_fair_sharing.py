"""Split flows under max-min fair sharing: the choice of subflows, and the time that is stated."""

import functools

import numpy as np
import pytest

import planner as pl
from planner.api.answer import answer_of
from planner.models.flow_splitting.evaluation.simulation.max_min import banded_speeds, fair_speeds


def slow_uplink(targets, **workload):
    """Four hosts send 7 GB each over 3.5 GB/s of uplinks, which takes 8 s."""
    topology = {"kind": "leaf_spine", "leaves": 5, "spines": 4, "hosts_per_leaf": 4}
    topology |= {"link_rate": "1 GB/s", "nic_rate": "1 GB/s"}
    topology["link_overrides"] = [{"leaf": "leaf0", "spine": "spine0", "up_rate": "0.5 GB/s"}]
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": "7 GB"} for a, b in enumerate(targets)]
    return {
        "problem": "flow_splitting",
        "topology": topology,
        "workload": {"flows": flows} | workload,
    }


@pytest.mark.parametrize("limits", [{}, {"parts_per_flow": 9}])
def test_a_slow_link_does_not_delay_flows_between_the_same_leaves(limits):
    result = pl.solve(slow_uplink([4, 5, 6, 7], fluid=True) | {"limits": limits})
    assert [objective.value for objective in result.objectives] == pytest.approx([8, 7, 3, 2])
    assert result.metrics["fluid_time"] == pytest.approx(8)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("targets", "method", "fluid", "stated"),
    [
        # The NIC gives the 4 GB on the slow link a quarter of its rate for 4 s; 3 GB then take 6 s.
        ([4, 5, 6, 7], "routing", False, 10),
        ([4, 8, 12, 16], "auto", False, 10),
        ([4, 8, 12, 16], "spraying", False, None),
        ([4, 5, 6, 7], "auto", False, None),
        ([4, 5, 6, 7], "auto", True, 8),
    ],
)
def test_the_answer_gives_the_unpaced_time_if_late_or_asked(targets, method, fluid, stated):
    result = pl.solve(slow_uplink(targets, fluid=fluid), method)
    row = dict(answer_of(result, is_short=True).metrics).get("unpaced")
    assert (row and float(row.split()[0])) == stated


@pytest.mark.parametrize("speeds", [fair_speeds, functools.partial(banded_speeds, band=1.0)])
def test_a_weight_counts_as_that_many_subflows(speeds):
    rng = np.random.default_rng(0)
    links = rng.integers(5, size=(2, 20)) + np.array([[0], [5]])
    capacity, weight = rng.uniform(1, 3, 10), rng.integers(1, 5, 20)
    subflow = np.arange(20).repeat(weight)
    expected = np.bincount(subflow, fair_speeds(links[:, subflow], capacity, np.ones(len(subflow))))
    assert speeds(links, capacity, weight.astype(float)) == pytest.approx(expected)
