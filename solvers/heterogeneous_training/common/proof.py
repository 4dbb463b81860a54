"""Certification of a search's lower bound, within a budget for its verification.

The verifier's enumeration is run on the bound. If that takes too many steps, bisection finds a
weaker bound that it can confirm, and the full one is returned as solver-reported.
"""

import contextlib
import math
from dataclasses import replace

from planner.models.base.artefacts import Plan
from planner.models.base.errors import SpentError, StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.certificate import (
    ExhaustionCertificate,
    WorkCertificate,
)
from planner.models.heterogeneous_training.proofs.check import has_faster, infeasibility_reasons
from planner.models.heterogeneous_training.proofs.effort import MAX_STEPS, STEPS_PER_SECOND, Effort
from planner.models.heterogeneous_training.search_space.placements import SCOPE
from planner.solvers.contract import Answer, Run
from planner.solvers.incumbent import Incumbent

TIE = 2e-10
"""Plans whose times differ by less than this share are equally fast."""
CHECK_STEPS = 10 * STEPS_PER_SECOND
"""For a bound that closes the gap, where there is no time limit; a fifth of it for any other."""


class WorkBoundIncumbent(Incumbent[Plan]):
    """An incumbent that reports its plans with the work bound, which is cheap to verify."""

    def __init__(
        self, work_bound: float, run: Run, gap: float = 0.0, tolerance: float = 0.0
    ) -> None:
        super().__init__(
            gap=gap,
            tolerance=tolerance,
            report=lambda: run.report("search", answer=self.answer(), bound=work_bound),
        )
        self.bound = self.work_bound = work_bound

    def answer(self) -> Answer:
        """Return the best plan, with the certificate of the work bound."""
        objective = self.objective if self.solution else None
        certificate = WorkCertificate(value=self.work_bound)
        return Answer(plan=self.solution, objective=objective, certificate=certificate)


def certify_bound(
    instance: HeterogeneousTraining, answer: Answer, verified: float, bound: float, run: Run
) -> Answer:
    """Return the answer with its certified bound raised from `verified` towards `bound`."""
    if bound <= verified:
        return answer
    seconds_left = run.remaining()
    max_steps = (
        CHECK_STEPS
        if seconds_left is None
        else min(0.25 * seconds_left * STEPS_PER_SECOND, MAX_STEPS / 2)
    )
    part, value, high = run.part(0.5), bound, bound
    closes_gap = bound * (1 + max(run.budget.gap, 1e-6)) >= (answer.objective or math.inf)

    with contextlib.suppress(StoppedError):
        for share in (1 if closes_gap else 0.2, 0.2, 0.2, 0.2) if bound < math.inf else (1,):
            try:
                # A faster plan is a defect of the method, which the planner's check will name.
                has_faster(instance, value, effort := Effort(share * max_steps, part.check))
            except SpentError:
                high = value
            else:
                claim = value if value < math.inf else None
                proof = ExhaustionCertificate(value=claim, steps=effort.steps)
                answer = replace(answer, certificate=proof, infeasible=claim is None)
                verified = value
                if value == bound:
                    return answer
            value = (verified + high) / 2
    answer = replace(
        answer,
        solver="the dynamic program",
        solver_scope=SCOPE if instance.clusters else None,
        stopped_by=answer.stopped_by or part.stopping(),
    )
    if bound < math.inf:
        return replace(answer, solver_bound=bound)
    return replace(answer, infeasible=True, reasons=infeasibility_reasons(instance))
