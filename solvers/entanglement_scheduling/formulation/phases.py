"""The phase differences at which two strictly periodic jobs do not collide, for `phase`."""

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
    free = np.ones(modulus, dtype=bool)
    for pool in first.keys() & second.keys():
        for begin, end in first[pool]:
            for start, stop in second[pool]:
                # Forbidden are begin - stop < difference < end - start.
                width = min(modulus, end - begin + stop - start - 1)
                free[(begin - stop + 1 + np.arange(width)) % modulus] = False
    return free


def restrict_phase_difference(
    cp: IntervalModel, first: tuple[int, int], second: tuple[int, int], free: Any
) -> None:
    """Restrict the phase difference of two (job, mode) pairs to the `free` residues."""
    cp_model = load_cp_model()

    model = cp.model
    literals = [cp.admit[index][mode_index] for index, mode_index in (first, second)]
    phases = [cp.start[index][0] for index, _ in (first, second)]
    low, high = -phases[0].proto.domain[1], phases[1].proto.domain[1]
    allowed = low + np.flatnonzero(free[np.arange(low, high + 1) % len(free)])
    if not len(allowed):
        model.add_bool_or([literal.negated() for literal in literals]).with_name("phase")
        return
    edges = np.flatnonzero(np.diff(allowed) > 1)
    spans = zip([allowed[0], *allowed[edges + 1]], [*allowed[edges], allowed[-1]], strict=True)
    domain = cp_model.Domain.from_intervals([[int(b), int(e)] for b, e in spans])
    apart = model.add_linear_expression_in_domain(phases[1] - phases[0], domain)
    apart.with_name("phase").only_enforce_if(*literals)
