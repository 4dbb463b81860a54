"""The constraint `phase`: start differences at which two strictly periodic jobs do not collide.

A strictly periodic job starts exactly once per period, so its first start (its phase) fixes all
others. Whether two such jobs ever need the same qubit at the same time depends only on the
difference of their phases, modulo the greatest common divisor of their periods.
"""

from typing import Any

import numpy as np

from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import Segments
from planner.solvers.entanglement_scheduling.formulation.timetable_variables import IntervalModel

Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
ModeIntervals = dict[int, Segments]
"""Pool -> intervals of one mode."""


def free_differences(first: ModeIntervals, second: ModeIntervals, modulus: int) -> Mask:
    """Return which phase differences, second minus first, are collision-free modulo `modulus`."""
    is_free = np.ones(modulus, dtype=bool)
    for pool in first.keys() & second.keys():
        for begin, end in first[pool]:
            for other_begin, other_end in second[pool]:
                # The intervals overlap if begin - other_end < difference < end - other_begin.
                width = min(modulus, end - begin + other_end - other_begin - 1)
                is_free[(begin - other_end + 1 + np.arange(width)) % modulus] = False
    return is_free


def restrict_phase_difference(
    cp: IntervalModel, first: tuple[int, int], second: tuple[int, int], is_free: Any
) -> None:
    """Restrict the phase difference of two (job, mode) pairs to the residues in `is_free`."""
    model = cp.model
    literals = [cp.admit[index][mode_index] for index, mode_index in (first, second)]
    first_phase, second_phase = (cp.start[index][0] for index, _ in (first, second))

    # Each phase ranges from 0 to the upper end of its domain.
    low = -first_phase.proto.domain[1]
    high = second_phase.proto.domain[1]
    allowed = low + np.flatnonzero(is_free[np.arange(low, high + 1) % len(is_free)])
    if not len(allowed):
        model.add_bool_or([literal.negated() for literal in literals]).with_name("phase")
        return

    # Merge consecutive differences into closed intervals.
    before_gap = np.flatnonzero(np.diff(allowed) > 1)
    lowers = [allowed[0], *allowed[before_gap + 1]]
    uppers = [*allowed[before_gap], allowed[-1]]
    intervals = [[int(lower), int(upper)] for lower, upper in zip(lowers, uppers, strict=True)]
    domain = load_cp_model().Domain.from_intervals(intervals)
    constraint = model.add_linear_expression_in_domain(second_phase - first_phase, domain)
    constraint.with_name("phase").only_enforce_if(*literals)
