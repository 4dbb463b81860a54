"""The best schedule by earliest deadline first over protocols and admission orders."""

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.costs.values import admission_score, demand_values
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.common.edf.admission import Tick, admit, hyperperiod
from planner.solvers.entanglement_scheduling.common.edf.rcpsp import np_edf
from planner.solvers.entanglement_scheduling.common.edf.tasks import (
    PeriodicTask,
    QubitMapper,
    label_of,
)

MAX_WORK = 30_000
"""Demands times repetitions of all variants together; the first variant always runs."""


class Modes(NamedTuple):
    """The period of a demand, and the shapes of its protocols with all their lanes."""

    period: int
    shapes: Sequence[Shape]


class Scheduled(NamedTuple):
    """The index of an admitted demand's shape, and its starts in the cycle of all periods."""

    shape: int
    starts: tuple[int, ...]


def tuned_edf(view: View, modes: Mapping[int, Modes]) -> dict[int, Scheduled]:
    """Return the best schedule of the variants. It keeps jitter limits, but no qubit budget."""
    modes = {j: modes[j] for j in view.canonical_order if j in modes and modes[j].shapes}
    if not modes:
        return {}
    cycle = math.lcm(*(own.period for own in modes.values()))
    work = len(modes) * sum(cycle // own.period for own in modes.values())

    schedules = []
    for chosen, tasks in itertools.islice(_variants(view, modes), max(1, MAX_WORK // work)):
        starts = _admitted_starts(view, tasks, cycle)
        schedules.append({j: Scheduled(chosen[j], times) for j, times in starts.items()})
        if len(starts) == len(modes):
            break

    return max(schedules, key=partial(admission_score, view))


def _variants(
    view: View, modes: Mapping[int, Modes]
) -> Iterator[tuple[dict[int, int], list[PeriodicTask]]]:
    """Yield each demand's shape and the tasks in order of admission, the usual winner first."""
    shortest, lightest = {}, {}
    for j, own in modes.items():
        lengths = [shape.length for shape in own.shapes]
        loads = [shape.load(view.capacity) for shape in own.shapes]
        shortest[j] = lengths.index(min(lengths))
        lightest[j] = loads.index(min(loads))

    value = demand_values(view).tolist()
    highest = max(value[j] for j in modes)
    for chosen in [shortest] if lightest == shortest else [shortest, lightest]:
        density = {
            j: value[j] * own.period / own.shapes[chosen[j]].length for j, own in modes.items()
        }
        by_density = sorted(modes, key=lambda j: -density[j])
        by_value = sorted(by_density, key=lambda j: -value[j])
        # The most valuable demand may fill a repeater that several others could share.
        highest_last = sorted(by_value, key=lambda j: value[j] == highest)
        for order in (by_density, by_value, highest_last):
            mandatory_first = sorted(order, key=lambda j: not view.demands[j].mandatory)
            yield chosen, _tasks(view, {j: modes[j] for j in mandatory_first}, chosen)


def _tasks(view: View, modes: Mapping[int, Modes], chosen: Mapping[int, int]) -> list[PeriodicTask]:
    """Map the demands to qubits in their order, so that the first ones are spread evenly."""
    mapper = QubitMapper(view.capacity.tolist(), balances=True)
    tasks = []
    for j, own in modes.items():
        shape = own.shapes[chosen[j]]
        spans = mapper.assign(shape, own.period)
        label = label_of(view, view.demands[j])
        tasks.append(PeriodicTask(j, label, own.period, shape.length, spans, pauses=()))
    return tasks


def _admitted_starts(
    view: View, tasks: Sequence[PeriodicTask], cycle: int
) -> dict[int, tuple[int, ...]]:
    """Admit tasks in turn, and repeat the starts of each component over the cycle."""
    admitted = admit(tasks, partial(_edf_within_jitter, view))
    if admitted.is_stopped:
        raise StoppedError

    starts = {}
    for component in admitted.components:
        offsets = range(0, cycle, component.hyperperiod)
        for j, times in component.schedules.items():
            starts[j] = tuple(offset + time for offset in offsets for time in times)
    return {task.index: starts[task.index] for task in tasks if task.index in starts}


def _edf_within_jitter(
    view: View, tasks: Sequence[PeriodicTask], tick: Tick
) -> dict[int, list[int]] | None:
    if (starts := np_edf(tasks, tick)) is None:
        return None
    for task in tasks:
        if (jitter := view.demands[task.index].jitter) is None:
            continue
        times = starts[task.index]
        pairs = itertools.pairwise([*times, times[0] + hyperperiod(tasks)])
        if any(abs(later - earlier - task.period) > jitter for earlier, later in pairs):
            return None
    return starts
