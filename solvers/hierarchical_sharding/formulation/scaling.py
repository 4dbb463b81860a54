"""Scaling of the knapsack's rows, so that the solver's absolute tolerances act as relative ones."""

from planner.models.hierarchical_sharding.view import TIE_RTOL

ROW_SCALE = 1e4
"""Right-hand side of scaled rows, so that the solver's absolute tolerance is below `TIE_RTOL`.
"""
FEASIBILITY_TOLERANCE = TIE_RTOL / 2
"""Relative excess over a limit that is accepted, so that an exact fit is feasible."""


def scaled(value: float, reference: float) -> float:
    """Return a value in the units of a row in which `reference` counts as `ROW_SCALE`."""
    return ROW_SCALE * value / reference


def scaled_memory_limit(budget: float, memory: float) -> float:
    """Return the right-hand side for `budget` bytes of state, on a device of `memory` bytes."""
    # The budget includes `TIE_RTOL`; half of it is left for the solver's own.
    return scaled(budget - FEASIBILITY_TOLERANCE * memory, budget)


def scaled_time_limit(time: float, unit: float) -> float:
    """Return the right-hand side for `time` seconds, in a program with times in `unit` seconds."""
    return scaled(time, unit) * (1 + FEASIBILITY_TOLERANCE)
