"""The incumbent of the exact search: the best schedule and certified bound, kept per component.

Components are independent, so each keeps the best schedule that any stage has found. Two stages
between the runs of CP-SAT are called from here: admission control, which adds rejected demands one
by one, and the Lagrangian search, which improves both the bound and the schedule.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import is_closed
from planner.solvers.entanglement_scheduling.common.answers import (
    admits_mandatory,
    answer_for,
    schedule_value,
)
from planner.solvers.entanglement_scheduling.common.jobs import JobSet, Starts
from planner.solvers.entanglement_scheduling.common.root_bounds import CertifiedBound
from planner.solvers.entanglement_scheduling.search.bounds.sequences.search import lagrangian_search
from planner.solvers.entanglement_scheduling.search.timetable.admission_control import (
    AdmissionControl,
)
from planner.solvers.entanglement_scheduling.search.timetable.insertion import by_density


class ScheduleIncumbent:
    """The best schedule of all components together, and the best certified bound."""

    def __init__(self, view: View, run: Run, proof: CertifiedBound, starts: Starts) -> None:
        """Begin with the schedule of greedy insertion; `proof.bound` is `None` without a bound."""
        self.view = view
        self.run = run
        self.proof = proof
        self.starts = dict(starts)
        self.instance = cast("EntanglementScheduling", view.instance)
        self.has_run_lagrangian = False
        self.report("insertion")

    def is_closed(self) -> bool:
        """Return whether the schedule is feasible, and its certified gap within the tolerance."""
        if self.proof.bound is None or not admits_mandatory(self.view, self.starts):
            return False
        value = schedule_value(self.view, self.starts)
        return is_closed(value, self.proof.bound, self.run.budget.gap)

    def admit_more(self, run: Run, components: Sequence[JobSet]) -> None:
        """Try to add each rejected demand to the admitted ones.

        Mandatory demands are tried first, and then the others by decreasing value per qubit-slot.
        """
        admission = AdmissionControl(self.view, run, self.proof, self.starts)
        rejected = [job for job in by_density(admission.jobs.jobs) if job.demand not in self.starts]
        for index, job in enumerate(rejected):
            if run.stopping() is None:
                # The jobs that are still waiting share the remaining time.
                admission.try_admit(job, waiting=len(rejected) - index)
        self._merge(components, admission.schedule.starts, phase="admission")

    def run_lagrangian(self, run: Run, components: Sequence[JobSet] = ()) -> None:
        """Run the Lagrangian search, at most once; without `components`, only for the bound."""
        if self.has_run_lagrangian or self.proof.bound is None or self.is_closed():
            return
        self.has_run_lagrangian = True

        value = schedule_value(self.view, self.starts)
        on_schedule = partial(self._merge, components) if components else None
        certificate = lagrangian_search(self.view, value, self.proof.bound, run, on_schedule)
        # This is an upper bound on a maximised objective, so a lower one is tighter.
        if certificate is not None and certificate.value < self.proof.bound:
            self.proof = replace(self.proof, certificate=certificate, bound=certificate.value)
            self.report("sequences")

    def _merge(self, components: Sequence[JobSet], starts: Starts, phase: str = "beam") -> None:
        """Adopt another schedule in those components in which it is better.

        `phase` names the schedule's source in the progress report. The Lagrangian search finds its
        schedules by beam search, and leaves the default.
        """
        # A schedule with a better total may be worse in one component. CP-SAT does not return to
        # a component that it has solved, so it would not make up for that loss.
        for component in components:
            new = {job.demand: starts[job.demand] for job in component.jobs if job.demand in starts}
            if is_better(component, self.view, new, self.starts_in(component)):
                self.set_starts(component, new)
        self.report(phase)

    def set_starts(self, component: JobSet, starts: Starts) -> None:
        """Replace the schedule of a component."""
        for job in component.jobs:
            self.starts.pop(job.demand, None)
        self.starts |= starts

    def starts_in(self, component: JobSet) -> Starts:
        """Return the schedule of a component, over its own hyperperiod."""
        starts = {}
        for job in component.jobs:
            if job.demand in self.starts:
                alternative, times = self.starts[job.demand]
                repetitions = component.hyperperiod // job.period
                starts[job.demand] = (alternative, times[:repetitions])
        return starts

    def report(self, phase: str) -> None:
        """Report the schedule and the bound."""
        answer = answer_for(self.view, self.starts, self.proof)
        self.run.report(phase, answer=answer, bound=self.proof.bound)


def is_better(component: JobSet, view: View, new: Starts, old: Starts) -> bool:
    """Return whether one schedule of a component has a strictly better objective than another."""
    sign = -1 if component.minimises else 1
    return sign * schedule_value(view, new) > sign * schedule_value(view, old)
