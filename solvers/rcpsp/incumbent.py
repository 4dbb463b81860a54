"""The best schedule and the best bounds on the makespan so far, shared by several threads.

There are two lower bounds. The *verified* bound has a proof that the verifier can check without a
solver. CP-SAT may report a higher one, which has no such proof.

A schedule is an array of n start times, one per activity. Starts and bounds count the instance's
periods. The optimal makespan is a multiple of `view.time_gcd`, the GCD of all durations and lags.
"""

import math
import threading
from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.bounds import quick_bound
from planner.models.rcpsp.certificate import Proof
from planner.models.rcpsp.lags import sufficient_horizon
from planner.models.rcpsp.view import View
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.rcpsp.answers import answer_for
from planner.solvers.rcpsp.sgs import makespan
from planner.solvers.rcpsp.shaving import Stop, improved_bounds

SOLVER = "CP-SAT"


class MakespanRange(NamedTuple):
    """A range of makespans, including both ends."""

    low: int
    high: int


class Incumbent:
    """What is known about a project; every improvement is reported to the run.

    The project must have no cycle of positive length, and no demand above a capacity.
    """

    def __init__(self, view: View, run: Run) -> None:
        self.view = view
        self.run = run
        self.start: IntArray | None = None
        """(n,): the shortest schedule so far."""
        self.upper_bound = sufficient_horizon(view)
        """The makespan of `start`. Until there is one, a makespan within which every feasible
        project can finish."""
        self.proved = quick_bound(view)
        """The verified bound and its proof."""
        self.lower_bound = self.verified_bound
        """The better of the two lower bounds. A value above `upper_bound` means infeasibility."""
        self.conflict = np.arange(view.activities)
        """If the project is infeasible: activities that are infeasible by themselves."""
        self.is_repeatable = True
        """Whether neither the clock nor a race between threads has influenced the search."""
        self.backends: Mapping[str, str] = {}
        """The versions of the solvers that were used."""
        self._lock = threading.RLock()

    @property
    def verified_bound(self) -> int:
        """The best lower bound that has a proof."""
        bound, _ = self.proved
        return bound

    @property
    def is_closed(self) -> bool:
        """Whether the requested gap is reached, or the project is known to be infeasible."""
        with self._lock:
            if self.start is None:
                return self.lower_bound > self.upper_bound
            return self.lower_bound * (1.0 + self.run.budget.gap) >= self.upper_bound

    def open_range(self) -> MakespanRange:
        """Return the makespans that must still be excluded to close the gap."""
        with self._lock:
            high = self.upper_bound
            if self.start is not None:
                # With a makespan of 100, a gap of 8% and a GCD of 5, a bound of 95 closes the gap.
                # So the makespans up to 90 must be excluded.
                gcd = self.view.time_gcd
                closing_multiple = math.ceil(self.upper_bound / gcd / (1.0 + self.run.budget.gap))
                high = (closing_multiple - 1) * gcd
            low = min(self.lower_bound, self.upper_bound)
            return MakespanRange(low, max(low, high))

    def offer(self, phase: str, start: IntArray) -> None:
        """Keep a schedule (n,) if it is the shortest so far; `phase` labels the progress report."""
        # All durations and lags are multiples of the GCD, so rounding down stays feasible.
        start = np.asarray(start - start % self.view.time_gcd)
        # The view may have a dummy activity for time 0, the *origin*. Removing and restoring it
        # shifts the schedule so that the origin is at 0.
        start = self.view.with_origin(self.view.without_origin(start))

        with self._lock:
            if self.start is None or makespan(self.view, start) < self.upper_bound:
                self.start, self.upper_bound = start, makespan(self.view, start)
                self._report(phase)

    def take_proof(self, proved: tuple[int, Proof] | None) -> None:
        """Keep a bound and its proof if it improves the verified bound."""
        if proved is None:
            return
        bound, _ = proved
        with self._lock:
            if bound > self.verified_bound:
                self.proved = proved
                self.lower_bound = max(self.lower_bound, bound)
                self._report("bounds")

    def take_solver_bound(self, bound: int) -> None:
        """Keep a solver-reported bound if it improves the lower bound."""
        with self._lock:
            if bound > self.lower_bound:
                self.lower_bound = bound
                self.run.report(SOLVER, bound=float(min(bound, self.upper_bound)))

    def shave(self, stop: Stop, *, use_probes: bool = True) -> None:
        """Raise the verified bound by refuting short makespans, until `stop` returns true.

        Shaving shrinks the activities' time windows by *probes*: trial starts that constraint
        propagation shows to be infeasible. Without `use_probes`, only propagation is used.
        """
        for proved in improved_bounds(
            self.view, self.proved, self.upper_bound, stop, use_probes=use_probes
        ):
            self.take_proof(proved)

    def answer(self) -> Answer:
        """Return the schedule and the bounds, and why the search ended if it is not optimal."""
        stopped_by: StopReason | None
        if self.start is not None and self.lower_bound >= self.upper_bound:
            stopped_by = None
        elif self.is_closed:
            stopped_by = "gap"
        else:
            stopped_by = self.run.stopping()

        answer = answer_for(
            self.view,
            self.start,
            self.proved,
            stopped_by=stopped_by,
            deterministic=self.is_repeatable and self.is_closed,
            backends=self.backends,
        )
        if self.lower_bound <= self.verified_bound:
            return answer
        note = f"{SOLVER} reports that no plan is shorter than {self.lower_bound} periods."
        return replace(answer, solver_bound=float(self.lower_bound), solver=SOLVER, notes=(note,))

    def _report(self, phase: str) -> None:
        answer = answer_for(self.view, self.start, self.proved)
        self.run.report(phase, answer=answer, bound=float(self.lower_bound))
