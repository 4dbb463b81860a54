"""Qubit assignment as the colouring of interval graphs and circular-arc graphs."""

import numpy as np
import pytest
from random_instances.entanglement_scheduling import draw
from repeats import repeated

from planner.models.entanglement_scheduling.evaluation.qubit_assignment import (
    assign_qubits,
    colour_arcs,
)
from planner.models.entanglement_scheduling.evaluation.timetable import build_timetable
from planner.models.entanglement_scheduling.proofs.enumeration import enumerate_all


def is_sound(begin, end, names, slots):
    """Return whether no qubit is held twice in any slot."""
    held = [
        (name, slot % slots)
        for first, last, name in zip(begin, end, names, strict=True)
        for slot in range(first, last)
    ]
    return len(set(held)) == len(held)


@repeated("seed", range(15), quick=8)
def test_intervals_without_wrap_around_need_only_their_peak_overlap(seed):
    rng = np.random.default_rng(seed)
    begin = rng.integers(0, 20, 15)
    end = begin + rng.integers(1, 8, 15)
    peak = max(int(((begin <= slot) & (slot < end)).sum()) for slot in range(28))
    names = colour_arcs(begin, end, peak, 28)
    assert names is not None
    assert names.max() < peak
    assert is_sound(begin, end, names, 28)
    assert colour_arcs(begin, end, peak - 1, 28) is None


def colourable(begin, end, size, slots):
    """Try all namings."""

    def extend(names):
        if not is_sound(begin[: len(names)], end[: len(names)], names, slots):
            return False
        return len(names) == len(begin) or any(extend([*names, each]) for each in range(size))

    return extend([])


@repeated("seed", range(30), quick=10)
def test_circular_arcs_are_coloured_exactly_when_brute_force_can(seed):
    rng = np.random.default_rng(seed)
    slots, size = 9, int(rng.integers(2, 4))
    begin = rng.integers(0, slots, int(rng.integers(3, 8)))
    end = begin + rng.integers(1, 6, len(begin))
    names = colour_arcs(begin, end, size, slots)
    assert (names is not None) == colourable(begin, end, size, slots)
    assert names is None or is_sound(begin, end, names, slots)


def test_three_arcs_of_two_thirds_need_three_qubits():
    """At most two arcs overlap at once, but every pair overlaps somewhere."""
    begin, end = np.array([0, 3, 6]), np.array([6, 9, 12])
    assert colour_arcs(begin, end, 2, 9) is None
    assert sorted(colour_arcs(begin, end, 3, 9).tolist()) == [0, 1, 2]


@pytest.mark.parametrize("seed", range(10))
def test_every_interval_of_a_schedule_gets_a_qubit_of_its_pool(build, seed):
    instance = build(draw(np.random.default_rng(seed)))
    view, found = instance.view, enumerate_all(instance)
    if found is None or not found.choice:
        return
    shapes = [view.shapes[j][a] for j, a in found.choice]
    demand = np.array([j for j, _ in found.choice])
    rows = build_timetable(view, demand, shapes, np.concatenate(found.starts))
    names = assign_qubits(view, rows)
    if names is None:
        assert view.wraps
        return
    assert (names < view.pool_qubits[rows.held.pool]).all()
    for pool in np.unique(rows.held.pool):
        mine = rows.held.pool == pool
        begin, end = rows.held.begin[mine], rows.held.end[mine]
        assert is_sound(begin, end, names[mine], view.hyperperiod)
