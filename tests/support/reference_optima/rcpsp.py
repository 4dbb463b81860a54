"""The optimum of a tiny project by brute force, as a reference for tests.

Every combination of modes within the budgets is tried. For each, the activities start as early as
their lags and breaks allow. If they then exceed a capacity, the search branches on every way to put
one of the overlapping activities after another.
"""

import itertools
import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp import search
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.project import Project

MAX_ACTIVITIES = 6
MAX_MODE_COMBINATIONS = 1000


def optimum(instance: Rcpsp) -> float | None:
    """Return the optimal objective in periods; `None` without a plan, or for a large project."""
    # A makespan without modes, budgets or breaks has a faster exact search.
    project = instance.project
    if project.is_plain:
        return search.optimum(instance)

    choices = [project.usable_modes(activity) for activity in range(project.activities)]
    if len(choices) > MAX_ACTIVITIES or math.prod(map(len, choices)) > MAX_MODE_COMBINATIONS:
        return None

    # If there is any plan, some plan costs at most `project.max_objective`.
    best = project.max_objective + 1
    for modes in map(np.array, itertools.product(*choices)):
        within_budget = project.demand[modes].sum(axis=0) <= project.capacity
        if (project.renewable | within_budget).all():
            best = _branch(project, modes, project.arcs.tolist(), best)
    return float(best) if best <= project.max_objective else None


def _branch(project: Project, modes: IntArray, arcs: list[list[int]], best: int) -> int:
    """Return the optimum for these modes (n,) and arcs, or `best` if that is no worse.

    An arc [source, target, lag, from_end] makes the target start at least `lag` periods after the
    source starts or, if `from_end` is 1, after it ends.
    """
    # Delay the starts until all arcs hold. Starts only grow, so a late or costly one is final.
    ready = project.dates.earliest_start.tolist()
    while True:
        start = list(map(project.next_start, modes, ready))
        end = list(map(project.end, modes, start))
        is_too_late = max(end) > project.horizon or (end > project.dates.latest_end).any()
        if is_too_late or project.objective(np.array(end)) >= best:
            return best

        ready = start.copy()
        for source, target, lag, from_end in arcs:
            source_time = end[source] if from_end else start[source]
            ready[target] = max(ready[target], source_time + lag)
        if ready == start:
            break

    # Usage rises only at starts. Any plan separates two of the activities in an overload.
    for time in start:
        running = [i for i in range(len(modes)) if start[i] <= time < end[i]]
        if (project.units_in_use[modes[running]].sum(axis=0) > project.capacity).any():
            for first, second in itertools.permutations(running, 2):
                precedence = [first, second, 0, 1]
                best = _branch(project, modes, [*arcs, precedence], best)
            return best
    return project.objective(np.array(end))
