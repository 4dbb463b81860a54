"""A time limit that is not reached changes nothing."""

from dataclasses import replace
from pathlib import Path

import pytest
from repeats import repeated

import planner as pl

INSTANCES = Path(__file__).parents[2] / "instances"


@repeated(
    ("name", "method"),
    [
        # Their first plans meet the bound on the time, with many more parts than are needed.
        ("flow_splitting/moe_dispatch", "auto"),
        ("flow_splitting/all_to_all_16x16", "halving"),
        ("flow_splitting/unequal_sizes", "exact"),
        ("gossip_rates/geant", "auto"),
    ],
    quick=[2],
    in_ci=(1, 2, 3),
)
def test_limit_that_is_not_reached_changes_nothing(name: str, method: str) -> None:
    """Status, every objective and every bound are those of a run without a limit."""
    free, limited = (
        pl.solve(INSTANCES / f"{name}.yaml", method, time_limit=limit) for limit in (None, 1000.0)
    )
    assert limited.stopped_by is None
    assert (limited.status, limited.objectives) == (free.status, free.objectives)


@repeated(
    "name",
    [
        "checkpoint_resharding/tensor_to_zero",
        "flow_splitting/graph_single_paths",
        "flow_splitting/whole_flows_58_racks",
        "hierarchical_sharding/w5_mixed",
    ],
    quick=2,
    in_ci=(0, 1, 3),
)
def test_the_initial_solution_is_no_worse_than_any_feasible_baseline(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "planner.solvers.isolation.run_isolated",
        lambda entry, instance, run: replace(run.incumbent, stopped_by="time"),
    )
    instance = pl.load(INSTANCES / f"{name}.yaml")
    first = pl.solve(instance, time_limit=60.0)
    assert first.verified
    for method in pl.methods(instance.problem):
        if method.proves == "baseline" and method.refuses(instance) is None:
            other = pl.solve(instance, method.name)
            if other.status != "violates_limits":
                assert first.value <= other.value * (1 + 1e-9), method.name


def test_a_gap_of_zero_is_closed_although_the_bound_is_rounded() -> None:
    result = pl.solve(INSTANCES / "flow_splitting/two_flows_three_spines.yaml", gap=0)
    assert 0 < result.gap < result.gap_tolerance == 1e-12
    assert result.status == "optimal"
    assert pl.verify(result).ok
