"""The incumbent of one step, and the loop that runs search stages over all steps.

The steps of a workload are routed independently, and the objective is the sum of their times. A
proof is a lower bound (`proof.value`) with the data to verify it without a solver.

`FabricState` and `GraphState` add the solution type of each topology.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Self

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Plan
from planner.models.base.rounding import COMBINATORIAL, lower
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.certificate import EnumerationProof, StepProof
from planner.models.flow_splitting.proofs.enumeration import step_bound
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.engines.outcome import Outcome
from planner.solvers.engines.usage import SOLVER_NAMES
from planner.solvers.flow_splitting.common.answer import certificate_for, completion_time
from planner.solvers.incumbent import Incumbent

MAX_REPORTING_SHARE = 0.1
"""Share of a stage's time that reports may take: a plan of millions of flows is slow to send."""
ACRONYMS = {"lp": "LP", "milp": "MILP", "cpsat": "CP-SAT", "lpt": "LPT"}
"""Progress reports show the function name of the current stage, with these words respelt."""


class StepState[SolutionT](Incumbent[SolutionT]):
    """The best solution of one step, with its strongest proof.

    `objective` is the time of the busiest link. `bound` is the largest of the proven time, the NIC
    time and any solver-reported bound; nothing is gained by links that finish earlier. `solution`
    is `None` until one is submitted. `tolerance` is the relative rounding error, `COMBINATORIAL`.
    """

    def __init__(self, view: View, step: Step, proof: StepProof, run: Run) -> None:
        super().__init__(tolerance=COMBINATORIAL)
        self.view = view
        self.step = step
        self.run = run
        self.proof = proof
        self.bound = max(proof.value, nic_time(view, step) or 0.0)
        self.solutions_found = 0
        self.time_share = 1.0
        """The step's share of the remaining time, among those that await the current stage."""
        self.solver: str | None = None
        """The solver that raised `bound` without a proof."""
        self.backends: dict[str, str] = {}
        """The versions of the solver libraries that were used."""
        self.stopped_by: StopReason | None = None
        self.is_deterministic = True
        self._time_slices: list[Run] = []

    @property
    def best(self) -> SolutionT:
        """The best solution; one must have been submitted."""
        assert self.solution is not None
        return self.solution

    @property
    def time(self) -> float:
        """The duration of the step under the best solution, including the NICs."""
        return max(self.objective, self.bound)

    def subflow_counts(self, solution: SolutionT) -> tuple[float, ...]:
        """Return the secondary objectives, which decide between equally fast solutions."""
        raise NotImplementedError

    def submit(self, solution: SolutionT, objective: float) -> bool:
        """Keep a solution that is faster, or as fast with fewer subflows.

        `objective` is the time of its busiest link. Returns whether the solution was kept.
        """
        time = max(objective, self.bound)
        if time > self.time * (1 + self.tolerance):
            return False

        is_tie = time * (1 + self.tolerance) >= self.time
        if is_tie and self.subflow_counts(solution) >= self.subflow_counts(self.best):
            return False

        self.solution = solution
        self.objective = objective
        self.solutions_found += 1
        self._report()
        return True

    def submit_proof(self, proof: StepProof) -> None:
        """Keep a proof if it is stronger by more than rounding error."""
        # A tie goes to the earlier proof, which is the simpler one.
        if proof.value > self.proof.value * (1 + self.tolerance):
            self.proof = proof
            self.submit_bound(proof.value)

    def submit_solver_bound(self, bound: float, solver: str) -> None:
        """Keep a bound that a solver reports without a proof."""
        if bound > self.bound:
            self.solver = solver
            self.submit_bound(bound)

    def submit_milp_bound(self, bound: float, backend: str = "highs") -> None:
        """Keep the bound of a MILP, less the tolerance to which the solver satisfies its rows."""
        self.submit_solver_bound(lower(bound) * (1 - COMBINATORIAL), SOLVER_NAMES[backend])

    def record(self, outcome: Outcome) -> None:
        """Note the versions of a solver's libraries, and why it stopped."""
        self.backends |= outcome.backends
        self.stopped_by = self.stopped_by or outcome.stopped_by

    def track(self, time_slice: Run) -> Run:
        """Return a slice of the current stage's time; if it expires, the plan may not repeat."""
        self._time_slices.append(time_slice)
        return time_slice

    def apply(self, stage: Callable[[Self], None], on_improvement: Callable[[], None]) -> None:
        """Run a stage, calling `on_improvement` for each better solution or bound."""
        # `_report` is the callback that `Incumbent` and `submit` call after each improvement.
        previous_callback = self._report
        self._report = on_improvement
        stage(self)
        self._report = previous_callback

        # What a stage has found when the clock stops it depends on the machine's speed.
        if any(run.stopping() for run in (self.run, *self._time_slices)):
            self.is_deterministic = False
        self._time_slices.clear()


def count_subflows(flow: IntArray) -> tuple[int, int, int]:
    """Return the number of subflows, the number of split flows, and the most subflows of a flow.

    `flow` gives the flow to which each subflow belongs.
    """
    per_flow = np.bincount(flow, minlength=1)
    return len(flow), int((per_flow > 1).sum()), int(per_flow.max())


def bound_by_enumeration(state: StepState[Any]) -> None:
    """Prove the optimum of a very small step by enumerating its plans."""
    if (bound := step_bound(state.view, state.step)) is not None:
        state.submit_proof(EnumerationProof(value=bound))


class StagedSearch[StateT: "StepState[Any]"]:
    """Runs stages on the states of all steps, and reports the plan that `build_plan` forms."""

    def __init__(
        self,
        view: View,
        run: Run,
        states: Sequence[StateT],
        build_plan: Callable[[Sequence[StateT]], Plan],
    ) -> None:
        self.view = view
        self.run = run
        self.states = states
        self._build_plan = build_plan

        self._phase = "first plan"
        """The name of the current stage in progress reports."""
        self._reported: list[tuple[int, float]] = []
        """The number of solutions and the bound of each step at the last report."""
        self._next_report = 0.0
        """The elapsed seconds before which a running stage reports no further improvement."""

    def open_steps(self) -> list[StateT]:
        """Return the states whose gap is not closed."""
        return [state for state in self.states if not state.is_closed]

    def run_stages(
        self,
        stages: Sequence[Callable[[StateT], None]],
        where: Callable[[StateT], bool] = lambda state: not state.is_closed,
        among: Sequence[StateT] | None = None,
    ) -> None:
        """Run the first stage on all selected steps, then the second, and so on.

        Parameters
        ----------
        where
            Selects the steps again before each stage; by default, those that are not closed.
        among
            The states to select from; by default, all.
        """
        for stage in stages:
            waiting = list(filter(where, among or self.states))
            if waiting and self.run.stopping() is None:
                self.report()

            self._phase = " ".join(ACRONYMS.get(word, word) for word in stage.__name__.split("_"))
            for done, state in enumerate(waiting):
                # Even after the deadline, every step needs a solution.
                if state.solution is None or state.run.stopping() is None:
                    state.time_share = 1 / (len(waiting) - done)
                    state.apply(stage, self._report_if_due)

    def _report_if_due(self) -> None:
        is_due = self.run.elapsed() >= self._next_report and self.run.stopping() is None
        if is_due or not self._reported:
            self.report()

    def report(self) -> None:
        """Report the plan and the bound, if there is a plan and either has improved."""
        progress = [(state.solutions_found, state.bound) for state in self.states]
        if progress == self._reported or any(state.solution is None for state in self.states):
            return

        start = self.run.elapsed()
        self.run.report(self._phase, answer=self.answer(is_final=False), bound=self._bound())
        self._reported = progress

        # Space the reports by their duration: at a share of 0.1, one that took 2 s is followed by
        # the next no sooner than 20 s after its start.
        self._next_report = start + (self.run.elapsed() - start) / MAX_REPORTING_SHARE

    def _bound(self) -> float:
        """Return the bound on the objective, including bounds that solvers report without proof."""
        # A step occurs `repeat` times. `lower` rounds down by the error of the product and the sum.
        steps = zip(self.view.steps, self.states, strict=True)
        return lower(math.fsum(step.repeat * state.bound for step, state in steps), operations=2)

    def answer(self, *, is_final: bool = True) -> Answer:
        """Return the best plan and its certificate.

        If `is_final`, the certificate also bounds the subflows of any plan that is as fast as this
        one. That bound is too costly for progress reports.
        """
        states = self.states
        objective = completion_time(self.view, [state.objective for state in states])
        proofs = [state.proof for state in states]
        certificate = certificate_for(self.view, proofs, at=objective if is_final else None)

        backends: dict[str, str] = {}
        for state in states:
            backends |= state.backends

        answer = Answer(
            plan=self._build_plan(states),
            objective=objective,
            certificate=certificate,
            stopped_by=self._stop_reason(),
            deterministic=not self.run.stopping()
            and all(state.is_deterministic for state in states),
            backends=backends,
        )

        # A solver's unproven bound is added only if it is stronger than the certificate.
        solver = next((state.solver for state in states if state.solver), None)
        if solver is None or self._bound() <= certificate.value * (1 + COMBINATORIAL):
            return answer
        return replace(answer, solver_bound=min(self._bound(), objective), solver=solver)

    def _stop_reason(self) -> StopReason | None:
        """Return the limit that stopped the search of a step that is still open, if any."""
        for state in self.open_steps():
            reason = state.stopped_by or self.run.stopping()
            if reason:
                return reason
        return None
