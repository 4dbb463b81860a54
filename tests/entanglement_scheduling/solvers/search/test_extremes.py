"""Solves with values at the limits of their valid ranges."""

import pytest

import planner as pl
from planner.solvers.entanglement_scheduling.common.jobs import integer_scale
from planner.solvers.entanglement_scheduling.search.timetable import exact

from .small_instances import judged, run_for


def instance(**more):
    """Return a line of four nodes with a demand over all of it and one over a link."""
    wanted = [
        {"from": "0", "to": "3", "min_fidelity": 0.5, "rate": "0.5 Hz", "weight": 1e-9},
        {"from": "0", "to": "1", "min_fidelity": 0.6, "rate": "1 Hz", "weight": 1e9},
    ]
    return pl.load({
        "problem": "entanglement_scheduling", "schema_version": 1, "name": "extremes",
        "topology": {"kind": "line", "size": 4},
        "workload": {"kind": "demands", "demands": wanted}, **more,
    })  # fmt: skip


@pytest.mark.parametrize("objective", ["weight", "goodput"])
def test_extreme_weights_and_unlikely_swaps_give_a_verified_plan(objective):
    found = instance(objective=objective, hardware={"swap_success": 1e-6})
    evaluation = judged(found, exact.windows(found, run_for()))
    assert evaluation.objective.value > 0


def test_values_of_extreme_magnitude_have_an_integer_scale():
    assert integer_scale([1e-300, 1.0]) >= 1
    assert integer_scale([1e-300, 1e-300]) >= 1
    assert integer_scale([0.25, 0.5]) == 4


def test_protocols_too_long_for_a_plan_are_no_candidates():
    """Three consecutive generations would take 900,000 slots each."""
    slow = [{"fidelity": 0.9, "rate": "0.000112 Hz"}]
    found = instance(hardware={"capabilities": slow})
    assert found.view.candidates == ((), ())
