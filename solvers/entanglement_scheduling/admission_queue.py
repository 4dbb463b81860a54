"""Admit one more demand: insert it, or else let CP-SAT move the accepted ones to make room.

With the accepted demands mandatory and no objective, CP-SAT finds schedules that it misses in the
full model.
"""

from dataclasses import replace
from typing import Any

from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Run, StopReason
from planner.solvers.entanglement_scheduling.answers import answer_for
from planner.solvers.entanglement_scheduling.bounds.prices import Proof
from planner.solvers.entanglement_scheduling.insertion import Room
from planner.solvers.entanglement_scheduling.model.jobs import Job, Jobs, jobs_of
from planner.solvers.entanglement_scheduling.model.programme import Starts, build
from planner.solvers.entanglement_scheduling.model.scarce_pools import components

_SECONDS = 20.0
"""Longest test of one demand where the run has no limit."""


class Queue:
    """The demands accepted so far, with a schedule that has all of them."""

    def __init__(self, view: View, run: Run, proof: Proof, starts: Starts | None = None) -> None:
        self.view, self.run, self.proof = view, run, proof
        self.jobs = jobs_of(view)
        self.room = Room(view, starts)
        self.stopped_by: StopReason | None = None
        self.untested = 0
        self.infeasible = False
        self.backends: dict[str, str] = {}

    def offer(self, job: Job, waiting: int) -> None:
        """Accept a job if there is a schedule with it; `waiting` jobs share what time is left."""
        if self.room.insert(job) or (not self._excluded(job) and self._test(job, waiting)):
            answer = answer_for(self.view, self.room.starts, self.proof)
            self.run.report("arrival", answer=answer, bound=self.proof.bound)

    def told(self) -> dict[str, Any]:
        """Return the fields of the answer that say how the search went."""
        reason = self.run.stopping() or self.stopped_by
        notes = tuple[str, ...]()
        if self.untested:
            notes = (
                f"{self.untested} demands were rejected because their admission test took too "
                "long.",
            )
        sure = self.run.budget.workers == 1 and reason is None
        return {
            "stopped_by": reason,
            "notes": notes,
            "backends": self.backends,
            "deterministic": sure or not self.backends,
        }

    def _excluded(self, job: Job) -> bool:
        """Return whether one of the accepted jobs is known to exclude another."""
        accepted = self.room.starts.keys()
        return any(
            job.demand in clique and any(each in accepted for each in clique)
            for clique in self.proof.cliques
        )

    def _test(self, job: Job, waiting: int) -> bool:
        """Look for a schedule of all accepted jobs and one more, and keep it."""
        from planner.solvers.engines.cpsat import solve_cpsat
        from planner.solvers.engines.outcome import Status

        part = self._part(job)
        built = build(part, conflicts=self.proof.cliques)
        built.model.clear_objective()
        own = self._own(part)
        built.hint(own, refuse=False)
        remaining = self.run.remaining()
        seconds = _SECONDS if remaining is None else max(0.5, 2 * remaining / (waiting + 1))
        outcome = solve_cpsat(
            built.model, run=self.run, options={"max_time_in_seconds": min(seconds, _SECONDS)}
        )
        self.backends |= outcome.backends
        if outcome.status is Status.UNKNOWN:
            self.untested += 1
            self.stopped_by = outcome.stopped_by
        # Mandatory jobs come first, so that only such ones stand in the way of another.
        self.infeasible = job.mandatory and outcome.status is Status.INFEASIBLE
        if outcome.values is None:
            return False
        found = built.starts(outcome.values)
        for each in own:
            self.room.remove(each)
        for each, (alternative, times) in found.items():
            self.room.put(each, alternative, times)
        return True

    def _part(self, job: Job) -> Jobs:
        """Return the accepted jobs that a new one depends on, all of them mandatory."""
        place = {each.demand: each for each in self.jobs.jobs}
        accepted = [place[each] for each in sorted({*self.room.starts, job.demand})]
        every = self.jobs.some([replace(each, mandatory=True) for each in accepted])
        return next(
            part
            for part in components(every)
            if any(each.demand == job.demand for each in part.jobs)
        )

    def _own(self, part: Jobs) -> Starts:
        mine = {each.demand for each in part.jobs}
        return {each: start for each, start in self.room.starts.items() if each in mine}
