"""Plans by earliest deadline first (EDF), for the baselines and as a start of the searches.

Each demand becomes a periodic *task*, and tasks that share qubits form a *component*. Admission
control schedules each component over its own *hyperperiod*, the common multiple of its periods. A
plan lists the starts over the hyperperiod of the whole instance, so `schedule_of` repeats them.

`edf_plan` runs the published scheduler once, and `tuned_edf_plan` takes the best of several runs
with different protocols and orders of admission.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Protocol, SchedulePlan
from planner.models.entanglement_scheduling.protocols.time_limit import stop_when
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.answers import plan_of, starts_of
from planner.solvers.entanglement_scheduling.common.edf import rcpsp
from planner.solvers.entanglement_scheduling.common.edf.admission import AdmissionResult, admit
from planner.solvers.entanglement_scheduling.common.edf.tasks import (
    PeriodicTask,
    choose_shortest,
    periodic_tasks,
)
from planner.solvers.entanglement_scheduling.common.edf.tuned import Modes, tuned_edf
from planner.solvers.entanglement_scheduling.common.jobs import Starts
from planner.solvers.entanglement_scheduling.common.sizes import suits_edf


@dataclass(frozen=True, slots=True)
class ScheduledTask[T]:
    """An admitted task with its schedule."""

    task: PeriodicTask
    repetitions: Sequence[T]
    """The start of each repetition, or its pieces if it may be preempted."""
    hyperperiod: int
    """Slots after which the schedule of the task's component repeats."""


def schedule_of(view: View, admitted: AdmissionResult[int]) -> SchedulePlan:
    """Return the plan of a non-preemptive schedule."""
    scheduled = scheduled_tasks(admitted)
    tasks = [row.task for row in scheduled]
    starts = [_tiled(view, row.repetitions, row.hyperperiod) for row in scheduled]
    # In a *rigid* instance, the input states each task's use of qubits, so there are no protocols.
    protocol, protocols = protocol_column(tasks)
    return SchedulePlan(
        demand=np.array([task.index for task in tasks], dtype=np.int64),
        start=np.concatenate([np.zeros(0, np.int64), *starts]),
        protocol=None if view.is_rigid else protocol,
        protocols=protocols,
    )


def scheduled_tasks[T](admitted: AdmissionResult[T]) -> list[ScheduledTask[T]]:
    """Return the admitted tasks of all components, in the order of their demands (`index`)."""
    scheduled = [
        ScheduledTask(task, component.schedules[task.index], component.hyperperiod)
        for component in admitted.components
        for task in component.tasks
    ]
    return sorted(scheduled, key=lambda row: row.task.index)


def protocol_column(tasks: list[PeriodicTask]) -> tuple[IntArray, tuple[Protocol, ...]]:
    """Return each task's index into the distinct protocols, followed by those protocols.

    A task's `candidate` holds its chosen protocol. Tasks without one get no entry.
    """
    index_of: dict[Protocol, int] = {}
    chosen = [task.candidate.protocol for task in tasks if task.candidate is not None]
    column = [index_of.setdefault(protocol, len(index_of)) for protocol in chosen]
    return np.array(column, dtype=np.int64), tuple(index_of)


def _tiled(view: View, start: Sequence[int], hyperperiod: int) -> IntArray:
    """Repeat the starts of a component's hyperperiod over that of the instance."""
    offsets = np.arange(view.hyperperiod // hyperperiod) * hyperperiod
    tiled: IntArray = (offsets[:, None] + np.array(start, np.int64)[None]).ravel()
    return tiled


def edf_plan(instance: EntanglementScheduling) -> SchedulePlan:
    """Return the plan of non-preemptive EDF, in which each demand uses its shortest protocol."""
    tasks = periodic_tasks(instance.view, choose_shortest)
    return schedule_of(instance.view, admit(tasks, rcpsp.np_edf))


def tuned_edf_plan(instance: EntanglementScheduling) -> SchedulePlan:
    """Return the best EDF plan over protocols and orders of admission, in the given periods."""
    view = instance.view
    # The choices of demand j: its period is fixed, and `shapes` has each protocol's use of qubits.
    modes = {j: Modes(int(view.period[j]), shapes) for j, shapes in enumerate(view.shapes)}
    return plan_of(view, dict(tuned_edf(view, modes)))


def edf_starts(instance: EntanglementScheduling, run: Run) -> Starts:
    """Return the EDF schedule as an initial solution, so that no search loses to this baseline.

    It is empty if EDF does not suit the instance, runs out of time, or violates a constraint.
    """
    # EDF cannot allocate a qubit budget, and `suits_edf` rules out instances that take too long.
    if instance.topology.qubit_budget is not None or not suits_edf(instance):
        return {}

    with suppress(StoppedError), stop_when(lambda: run.stopping() is not None):
        # The baseline is the tuned EDF if requested rates count delivered pairs, not attempts.
        plan = tuned_edf_plan(instance) if instance.view.counts_pairs else edf_plan(instance)
        if not evaluate(instance, plan).violations:
            return starts_of(instance.view, plan) or {}
    return {}
