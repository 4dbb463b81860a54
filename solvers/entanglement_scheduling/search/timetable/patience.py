"""The stopping rule of the default effort: processor time without a better timetable.

Fitting, which chooses the periods and the durations of link generations, already yields a good
timetable. Unless the user gives a time limit or names a method, CP-SAT then gets only a brief
attempt to improve it, which ends after `PATIENCE` seconds without progress.
"""

from dataclasses import replace
from time import process_time

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.answers import admits_mandatory
from planner.solvers.run import Part

PATIENCE = 1.5
"""Processor seconds of all threads. CP-SAT's deterministic time would be repeatable, but misses
most of its work on these models."""
NOTE = "auto ended when CP-SAT found no better timetable; a time limit lets it search for longer."


def is_quick_attempt(instance: EntanglementScheduling, run: Run) -> bool:
    """Return whether the rule applies: the effort is the default, and fitting has found a plan."""
    # `_warm_start` is the timetable that fitting found, and is empty without one.
    if not run.budget.is_default_effort or not instance._warm_start:
        return False
    if instance.objective == "latency" or instance.topology.qubit_budget is not None:
        return False  # Fitting does not shorten protocols, and allocates qubits only greedily.
    return admits_mandatory(instance.view, instance._warm_start)


class Patience(Part):
    """A part of a run that, if the rule applies, ends `PATIENCE` after the last `renew`."""

    def __init__(self, instance: EntanglementScheduling, whole: Run) -> None:
        super().__init__(whole, seconds=None)
        self.is_bound_met = False
        """Whether the timetable has reached the certified bound, which ends any search."""
        self._applies = is_quick_attempt(instance, whole)
        if self._applies:
            load_cp_model()  # The import would use up much of the time.
        self.renew()

    def renew(self) -> None:
        """Start the time again, after a better timetable."""
        self._until = process_time() + PATIENCE

    def stopping(self) -> StopReason | None:
        """Return why the search should stop now, or `None`."""
        if self.is_bound_met:
            return "gap"

        is_spent = self._applies and process_time() >= self._until
        reason = super().stopping()
        if reason is None and is_spent:
            return "time"
        return reason


def concluded(instance: EntanglementScheduling, run: Run, answer: Answer) -> Answer:
    """Mark the answer as final if the rule applies, so that `auto` runs no further method."""
    if not is_quick_attempt(instance, run):
        return answer

    # The end of the patience is reported as a note, not as a time limit.
    if answer.stopped_by == "time" and run.stopping() is None:
        answer = replace(answer, stopped_by=None, notes=(*answer.notes, NOTE))
    return replace(answer, is_final=True)
