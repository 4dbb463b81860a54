"""First-come, first-served admission control, with a scheduler as the feasibility test.

A task runs a protocol once per period, and each such *repetition* holds given qubits for given
slots. Its deadline is the end of its period.

A task is rejected if it would raise a qubit's utilisation above 1. Otherwise it is scheduled
together with the admitted tasks, and accepted if no deadline is missed. Only its connected
component of tasks that share qubits is rescheduled, since the others are independent of it.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask

Tick = Callable[[], None]
"""Checks the time limit, and raises `StoppedError` once it has passed. Schedulers call it for every
repetition."""
type TaskSchedules[T] = Mapping[int, Sequence[T]]
"""`task.index` -> when each repetition runs within the component's hyperperiod. `T` is a start
slot, or for a preemptive scheduler the pieces into which the repetition is divided."""
type Scheduler[T] = Callable[[Sequence[PeriodicTask], Tick], TaskSchedules[T] | None]
"""Returns the schedule of some tasks, or `None` where a deadline is missed."""


@dataclass(frozen=True, eq=False)
class Component[T]:
    """Admitted tasks that share qubits, directly or through others."""

    tasks: tuple[PeriodicTask, ...]
    qubits: frozenset[int]
    schedules: TaskSchedules[T]

    @property
    def hyperperiod(self) -> int:
        """Slots after which its schedule repeats."""
        return hyperperiod(self.tasks)


@dataclass(frozen=True)
class AdmissionResult[T]:
    """The scheduled components, and whether admission stopped early."""

    components: tuple[Component[T], ...]
    is_stopped: bool


def hyperperiod(tasks: Sequence[PeriodicTask]) -> int:
    """Return the least common multiple of the periods."""
    return math.lcm(*(task.period for task in tasks))


def admit[T](
    tasks: Sequence[PeriodicTask],
    schedule: Scheduler[T],
    tick: Tick = raise_if_stopped,
    *,
    together: bool = False,
) -> AdmissionResult[T]:
    """Admit tasks in order of arrival, and return their schedules.

    Parameters
    ----------
    schedule
        The feasibility test, which schedules one component.
    tick
        Raises `StoppedError` when the time is up. The tasks admitted until then are returned.
    together
        Whether all tasks form one component: one processor serves the whole network.
    """
    components: list[Component[T]] = []
    utilisation = _QubitUtilisation(hyperperiod(tasks))
    try:
        for task in tasks:
            tick()
            if not utilisation.fits(task):
                continue

            touched = [
                component for component in components if together or component.qubits & task.qubits
            ]
            admitted = [member for component in touched for member in component.tasks]
            members = sorted([*admitted, task], key=_arrival)
            schedules = schedule(members, tick)
            if schedules is None:
                continue

            # The new task joins the components that it touches into one.
            utilisation.add(task)
            qubits = task.qubits.union(*(component.qubits for component in touched))
            components = [component for component in components if component not in touched]
            components.append(Component(tuple(members), qubits, schedules))
    except StoppedError:
        return AdmissionResult(tuple(components), is_stopped=True)
    return AdmissionResult(tuple(components), is_stopped=False)


def _arrival(task: PeriodicTask) -> int:
    """Return the task's position in the workload, which is its order of arrival."""
    return task.index


class _QubitUtilisation:
    """How many slots of a hyperperiod the admitted tasks hold each qubit."""

    def __init__(self, slots: int) -> None:
        self._slots = slots
        self._held: defaultdict[int, int] = defaultdict(int)

    def fits(self, task: PeriodicTask) -> bool:
        required = self._required(task)
        return all(self._held[qubit] + slots <= self._slots for qubit, slots in required.items())

    def add(self, task: PeriodicTask) -> None:
        for qubit, slots in self._required(task).items():
            self._held[qubit] += slots

    def _required(self, task: PeriodicTask) -> dict[int, int]:
        """Return for how many slots of the hyperperiod a task holds each qubit."""
        required: defaultdict[int, int] = defaultdict(int)
        for qubit, begin, end in task.spans:
            required[qubit] += (end - begin) * (self._slots // task.period)
        return required
