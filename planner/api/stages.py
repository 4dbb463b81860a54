"""Selection of the best plan and the strongest bound among the answers of several methods.

A *stage* is the answer of one method together with the findings of its verification. An answer may
hold a plan, a certificate (a proof of a bound, which is verified) and a solver-reported bound
(which cannot be verified). `best_of` may take each of the three from a different stage.

The findings are the `evaluation` of the plan and the `checked` certificate. Each lists its
`violations`, and is `None` if there was nothing to verify or if verification was stopped early.
"""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from planner.api.previous import improves
from planner.models.base.evaluation import Evaluation
from planner.models.constraints.check import breaks_only_rules
from planner.results.assessment import Assessment, assess
from planner.results.recompute import Findings
from planner.results.shown import measures_of
from planner.solvers.contract import Answer, Method, StopReason

TIE_TOLERANCE = 1e-9
"""Relative difference up to which two objectives count as equal."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """A verified answer, and the method that found its plan."""

    method: Method
    answer: Answer
    findings: Findings
    """The evaluation of the plan and the check of the certificate."""
    solve_seconds: float = 0.0
    verify_seconds: float = 0.0
    build_seconds: float | None = None
    """The part of `solve_seconds` that went into building a model, if the method reports it."""
    notes: tuple[str, ...] = ()

    @property
    def feasible_evaluation(self) -> Evaluation | None:
        """The evaluation of its plan, if that satisfies all constraints."""
        evaluation = self.findings.evaluation
        return None if evaluation is None or evaluation.violations else evaluation

    @property
    def stopped_by(self) -> StopReason | None:
        """What ended the method or the verification early."""
        return self.answer.stopped_by or self.findings.stopped_by

    @property
    def is_defective(self) -> bool:
        """Whether its certificate is wrong, or its plan is infeasible without an excuse."""
        checked = self.findings.checked
        is_refuted = checked is not None and bool(checked.violations)
        is_infeasible = self.findings.evaluation is not None and self.feasible_evaluation is None
        return is_refuted or (is_infeasible and not self.may_break_limits)

    @property
    def may_break_limits(self) -> bool:
        """Whether its plan's violations are reported, and are no defect of the method.

        A baseline only serves for comparison, and most methods never see the `constraints`.
        """
        return self.method.proves == "baseline" or breaks_only_rules(self.findings.evaluation)

    def assessment(self, tolerance: float) -> Assessment:
        """Return the status, bound and gap that a result would have.

        A bound's *scope* is the class of plans for which it holds; `None` stands for all plans.
        """
        return assess(
            self.findings.evaluation,
            self.findings.checked,
            tolerance=tolerance,
            solver_bound=self.answer.solver_bound,
            solver_scope=self.answer.solver_scope,
            claims_infeasible=self.answer.infeasible,
        )

    def beats(self, other: "Stage") -> bool:
        """Return whether its plan, or its claim that there is none, is the better answer."""
        own = self.feasible_evaluation
        rival = other.feasible_evaluation
        if rival is not None:
            return own is not None and improves(own, rival, TIE_TOLERANCE)

        # The other stage has no feasible plan, so any progress counts.
        is_first_plan = self.answer.plan is not None and other.answer.plan is None
        return own is not None or self.answer.infeasible or is_first_plan


def without_proofs(answer: Answer) -> Answer:
    """Return an answer without its bounds and its claim of infeasibility."""
    return replace(
        answer,
        certificate=None,
        solver_bound=None,
        solver_scope=None,
        infeasible=False,
        reasons=(),
    )


def sign_of(problem: str, stages: Sequence[Stage]) -> int:
    """Return 1 if the first objective is minimised and -1 if it is maximised."""
    signs = {"min": 1, "max": -1}
    for stage in stages:
        if stage.findings.evaluation is not None:
            return signs[stage.findings.evaluation.objective.sense]

    # Without a plan, use a certificate. Its `bounds` are keyed by objective, and the problem's
    # measure of that name has the sense.
    for stage in stages:
        checked = stage.findings.checked
        objective_name = next(iter(checked.bounds), "") if checked else ""
        measure = measures_of(problem).get(objective_name)
        if measure is not None:
            return signs[measure.sense]

    # Guess minimisation. If that is wrong, `best_of` may keep a weaker but valid bound.
    return 1


def best_of(stages: Sequence[Stage], sign: int, tolerance: float) -> Stage:
    """Return the best plan of some stages with the strongest bounds that hold for it.

    `sign` is that of `sign_of`, and `tolerance` is the relative gap up to which a plan is optimal.
    A defective stage is returned as it is, so that its error is reported and not hidden.
    """
    winner = stages[0]
    for stage in stages:
        if stage.is_defective:
            return stage
        if stage.beats(winner):
            winner = stage
    if winner.answer.infeasible:  # It claims that no plan exists.
        return winner

    # `max` keeps the first of equal bounds, so the order of the stages breaks ties.
    ranked = _in_order_of_preference(stages, winner)
    # The winner is included even without a certificate, so that there is always a candidate.
    certificate_stages = [
        stage for stage in ranked if stage is winner or stage.findings.checked is not None
    ]

    # Try every pair of a certificate and a solver-reported bound together with the best plan,
    # because that plan may lie outside the scope of a bound.
    candidates = (
        _combined(winner, certificate_stage, solver_stage)
        for certificate_stage, solver_stage in itertools.product(certificate_stages, ranked)
    )
    return max(candidates, key=lambda stage: strength(stage.assessment(tolerance), sign))


def _in_order_of_preference(stages: Sequence[Stage], winner: Stage) -> list[Stage]:
    """Return the completely verified stages and then the others; the winner leads its group."""
    winner_first = [winner, *(stage for stage in stages if stage is not winner)]
    finished = [stage for stage in winner_first if not stage.findings.stopped_by]
    unfinished = [stage for stage in winner_first if stage.findings.stopped_by]
    return finished + unfinished


def _combined(plan_stage: Stage, certificate_stage: Stage, solver_stage: Stage) -> Stage:
    """Return one stage's plan with another's certificate and a third's solver-reported bound."""
    answer = replace(
        plan_stage.answer,
        certificate=certificate_stage.answer.certificate,
        solver_bound=solver_stage.answer.solver_bound,
        solver=solver_stage.answer.solver,
        solver_scope=solver_stage.answer.solver_scope,
    )

    # The combination is unfinished if its certificate is, or if its plan was never evaluated.
    stopped_by = certificate_stage.findings.stopped_by
    if plan_stage.answer.plan is not None and plan_stage.findings.evaluation is None:
        stopped_by = plan_stage.findings.stopped_by

    checked = certificate_stage.findings.checked
    findings = replace(plan_stage.findings, checked=checked, stopped_by=stopped_by)
    return replace(plan_stage, answer=answer, findings=findings)


class Strength(NamedTuple):
    """How much is proved about a plan. More is stronger, and the first field to differ decides."""

    contradicts_plan: bool
    """Such a proof wins, so that the error is reported."""
    settles_question: bool
    verified_tightness: float
    claimed_tightness: float
    covers_all_plans: bool


def strength(assessment: Assessment, sign: int) -> Strength:
    """Return the key by which the proofs about one plan are compared."""

    def tightness(bound: float | None) -> float:
        return -math.inf if bound is None else sign * bound

    # A result shows one `bound`, and keeps the other beside it. For a plan of cost 10:
    #
    #     verified   claimed by a solver   `bound`   `checked_bound`   `solver_bound`
    #     8          9                     8         None              9
    #     8          10                    10        8                 None
    verified_bound = assessment.bound if assessment.bound_verified else assessment.checked_bound
    claimed_bound = assessment.bound if assessment.solver_bound is None else assessment.solver_bound

    return Strength(
        contradicts_plan=bool(assessment.conflicts),
        settles_question=assessment.status in ("optimal", "infeasible"),
        verified_tightness=tightness(verified_bound),
        claimed_tightness=tightness(claimed_bound),
        covers_all_plans=assessment.bound_scope is None,
    )
