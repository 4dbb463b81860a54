"""Certification of a search's lower bound, within a budget for its verification.

A `WorkCertificate` claims a weak bound that is cheap to recompute, such as total work over total
capacity. An `ExhaustionCertificate` claims a stronger one, which the verifier confirms by
enumerating all plans that could be faster. That may take too long, so `certify_bound` first runs
the same enumeration itself, and certifies only a value for which it finishes.

Effort is counted in steps of about a microsecond, so that it does not depend on the machine.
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
"""The verification effort that a certificate may need, if the run has no time limit."""
_SHORT_SHARE = 0.2
"""The share of that effort for a bound that leaves a gap."""
_BISECTIONS = 3
"""The attempts at weaker values, if the search's own bound takes too long to verify."""


class WorkBoundIncumbent(Incumbent[Plan]):
    """The best plan of a search, which is reported with the bound of a `WorkCertificate`.

    The search may stop at the relative `gap`, and `tolerance` is the relative rounding error.
    """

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
    """Return the answer with its certified bound raised from `verified` towards `bound`.

    If `bound` takes too long to verify, bisection finds a weaker value that can be certified, and
    `bound` is returned beside it as a solver-reported bound.

    Parameters
    ----------
    answer
        The best plan, with the certificate that it already has.
    verified
        The seconds that this certificate proves.
    bound
        The seconds that the search has proved; infinite if it found that no plan exists.
    """
    if bound <= verified:
        return answer

    # The enumeration runs twice: here, and later in the verifier. So all attempts here get half of
    # the remaining time (`proof_run`). One attempt gets at most a quarter of that remaining time,
    # and at most half of `MAX_STEPS`, the effort at which the verifier gives up.
    max_steps: float = CHECK_STEPS
    seconds_left = run.remaining()
    if seconds_left is not None:
        max_steps = min(0.25 * seconds_left * STEPS_PER_SECOND, MAX_STEPS / 2)
    proof_run = run.part(0.5)

    # The share of `max_steps` for each attempt. The first attempt is at `bound` itself, and the
    # others bisect below it. An infinite bound cannot be bisected, so it has a single attempt.
    closes_gap = bound * (1 + max(run.budget.gap, 1e-6)) >= (answer.objective or math.inf)
    shares = [1.0]
    if bound < math.inf:
        shares = [1.0 if closes_gap else _SHORT_SHARE] + [_SHORT_SHARE] * _BISECTIONS

    value = bound
    too_hard = bound  # The lowest value whose enumeration did not finish.
    with contextlib.suppress(StoppedError):
        for share in shares:
            # The enumeration raises `SpentError` when it has used these steps, and `StoppedError`
            # when `proof_run` ends.
            effort = Effort(share * max_steps, proof_run.check)
            try:
                # Only the effort matters here. A faster plan would be a defect of the search,
                # which the planner's verification will report.
                has_faster(instance, value, effort)
            except SpentError:
                too_hard = value
            else:
                # A certificate without a value claims that no plan exists.
                claim = value if value < math.inf else None
                certificate = ExhaustionCertificate(value=claim, steps=effort.steps)
                answer = replace(answer, certificate=certificate, infeasible=claim is None)
                verified = value
                if value == bound:
                    return answer
            value = (verified + too_hard) / 2

    # `bound` itself could not be certified, so it is only reported by the solver. On clusters, it
    # holds only for placements that fill one cluster after another, which `SCOPE` tells the user.
    answer = replace(
        answer,
        solver="the dynamic program",
        solver_scope=SCOPE if instance.clusters else None,
        stopped_by=answer.stopped_by or proof_run.stopping(),
    )
    if bound < math.inf:
        return replace(answer, solver_bound=bound)
    return replace(answer, infeasible=True, reasons=infeasibility_reasons(instance))
