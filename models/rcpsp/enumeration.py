"""The optimum of a tiny project: every choice of modes, every way to settle conflicts."""

import itertools
import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp import search
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.project import Project

ACTIVITIES, CHOICES = 6, 1000


def optimum(instance: Rcpsp) -> float | None:
    """Return the least objective in periods, or `None`: no plan, or too large a project."""
    project = instance.project
    if project.is_plain:
        return search.optimum(instance)
    choices = [project.modes(each) for each in range(len(project.first))]
    if len(choices) > ACTIVITIES or math.prod(map(len, choices)) > CHOICES:
        return None
    best = project.worst + 1
    for modes in map(np.array, itertools.product(*choices)):
        if (project.renewable | (project.demand[modes].sum(axis=0) <= project.capacity)).all():
            best = _shortest(project, modes, project.arcs.tolist(), best)
    return float(best) if best <= project.worst else None


def _shortest(project: Project, modes: IntArray, arcs: list[list[int]], best: int) -> int:
    ready = project.dates.earliest_start.tolist()
    while True:
        start = list(map(project.next_start, modes, ready))
        end = list(map(project.end, modes, start))
        is_too_late = max(end) > project.horizon or (end > project.dates.latest_end).any()
        if is_too_late or project.value(np.array(end)) >= best:
            return best
        ready = start.copy()
        for source, target, lag, from_end in arcs:
            ready[target] = max(ready[target], (end if from_end else start)[source] + lag)
        if ready == start:
            break
    for time in start:
        running = [each for each in range(len(modes)) if start[each] <= time < end[each]]
        if (project.held[modes[running]].sum(axis=0) > project.capacity).any():
            for first, second in itertools.permutations(running, 2):
                best = _shortest(project, modes, [*arcs, [first, second, 0, 1]], best)
            return best
    return project.value(np.array(end))
