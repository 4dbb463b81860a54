"""Builds a `Result` from a method's answer, recomputing every claim that can be recomputed.

`judge` takes four steps:

1. It evaluates the plan and checks the certificate, independently of the method.
2. It derives the status, the bound and the gap from these findings (`assess`).
3. It audits the answer: a false claim is a defect of the method, and raises an error.
4. It assembles the result, and seals it with a digest of its content.
"""

import logging
import platform
import time
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from planner.catalog import get
from planner.loading.changes.written import for_result
from planner.loading.data_files.sidecars import KnownReader
from planner.loading.documents.objects import keep_nodes
from planner.models.base.evaluation import (
    CheckedBound,
    Evaluation,
    Metric,
    Objective,
    PlanWarning,
    Reason,
)
from planner.models.base.instance import Instance
from planner.models.constraints.fields import constraints_of
from planner.results.assessment import Assessment, assess
from planner.results.audit import audit, is_unproved_infeasible
from planner.results.recompute import Findings, check_answer, with_diagnosis
from planner.results.records import Baseline, InstanceRecord, Point, Provenance, Timing
from planner.results.restrictions import RELAXED
from planner.results.result import Result
from planner.results.run_warnings import failure_warnings, input_warnings, selection_warnings
from planner.results.version import VERSION, build
from planner.results.wording import source_words
from planner.solvers.contract import Answer, Run, Spread
from planner.solvers.formulation import EXTENDED

CLAIMS = {
    "objective-mismatch": (
        "The claimed objective is not what the plan evaluates to.",
        "1.0 claimed, 1.5 found",
    ),
    "infeasible-unproved": (
        "Infeasibility is claimed without a certificate or a named solver.",
        "`status: infeasible` alone",
    ),
}

log = logging.getLogger(__name__)

_UNFINISHED = {
    "time": "within the time limit",
    "interrupt": "before the interrupt",
    "memory": "with the available memory",
    "crash": "because the check failed",
}
"""The phrase for an unfinished verification, by stop reason."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Circumstances:
    """The facts about a run that its result records, and that the method's answer lacks."""

    method: str
    may_break_limits: bool = False
    """Whether an infeasible plan is reported (baselines, users' plans) rather than an error."""
    gap: float = 1e-6
    """Relative gap that was asked for."""
    seed: int = 0
    options: Mapping[str, Any] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    timing: Timing = field(default_factory=Timing)
    metrics: Mapping[str, Metric] = field(default_factory=dict)
    """Additional metrics; those of the evaluator take precedence."""


def judge(
    instance: Instance,
    answer: Answer,
    about: Circumstances,
    findings: Findings | None = None,
    run: Run | None = None,
) -> Result:
    """Return the result of a method's answer, with its digest.

    `findings` are the plan's evaluation and the certificate's check, and are computed here unless
    given. If they are incomplete, for example because of a time limit, the result keeps the plan
    and the certificate, but is marked as unverified. `run` limits the diagnosis of a refusal.

    Raises `AuditError` if the claimed objective or the certificate is wrong, the plan is
    unexpectedly infeasible, or it is better than its own proven bound.
    """
    problem = get(instance.problem)

    start = time.perf_counter()
    if findings is None:
        findings = check_answer(instance, answer, Run())
    evaluation = findings.evaluation
    checked = with_diagnosis(instance, answer, findings.checked, run or Run())
    findings = replace(findings, checked=checked)
    check_seconds = time.perf_counter() - start
    is_check_complete = findings.stopped_by is None

    # If the check ended early, a claim of infeasibility counts only if a named solver backs it.
    claims_infeasible = answer.infeasible and (is_check_complete or answer.solver is not None)
    assessment = assess(
        evaluation,
        checked,
        tolerance=about.gap,
        solver_bound=answer.solver_bound,
        solver_scope=answer.solver_scope,
        claims_infeasible=claims_infeasible,
        is_extended=bool(about.options.get(EXTENDED) or constraints_of(instance)),
    )
    audit(
        problem,
        answer,
        evaluation,
        checked,
        assessment,
        method=about.method,
        may_break_limits=about.may_break_limits,
    )
    if not is_check_complete:
        assessment = replace(assessment, verified=False)

    notes = (*instance.origin.notes, *about.notes, *_answer_notes(answer, findings, assessment))

    # A caller that has run the check itself may give its duration, which then takes precedence.
    timing = Timing(**{"evaluate": check_seconds, **about.timing.model_dump(exclude_none=True)})

    why: tuple[Reason, ...] = ()
    if is_check_complete or assessment.status == "infeasible":
        why = reasons(checked, answer)

    # A run that ends by itself, or on reaching the gap, does not depend on the clock.
    is_deterministic = answer.deterministic and answer.stopped_by in (None, "gap")

    result = Result(
        problem=instance.problem,
        instance=instance_record(instance),
        method=about.method,
        status=assessment.status,
        stopped_by=answer.stopped_by or findings.stopped_by,
        objective=_base_objective(evaluation.objective) if evaluation is not None else None,
        objectives=assessment.objectives,
        bound=assessment.bound,
        bound_source=assessment.bound_source,
        bound_verified=assessment.bound_verified,
        bound_scope=assessment.bound_scope,
        solver_bound=assessment.solver_bound,
        solver_bound_by=_solver_bound_by(answer, assessment),
        checked_bound=assessment.checked_bound,
        gap=assessment.gap,
        verified=assessment.verified,
        deterministic=is_deterministic,
        metrics={**about.metrics, **evaluation.metrics} if evaluation is not None else {},
        violations=evaluation.violations if evaluation is not None else (),
        warnings=_warnings(instance, answer, evaluation),
        certificate=answer.certificate,
        plan=answer.plan,
        baselines=_reported_baselines(about.method, evaluation, answer),
        why=why,
        provenance=_provenance(answer, about, assessment, notes, timing),
    )

    # Keep what is in memory, so that views of the result need not load or compute it again. That
    # includes the Python objects that the user gave as nodes, which JSON stores only by name.
    result._sidecars = KnownReader(instance, None)
    result._instance = instance
    keep_nodes(result.instance, instance)
    result._findings = findings

    log.info("%s", result.summary)
    return result.sealed()


def instance_record(instance: Instance) -> InstanceRecord:
    """Return all that a result keeps of its instance."""
    # Fill in the fields whose values need a search, so that verification does not need one.
    instance = instance._prepared()
    return InstanceRecord(
        name=instance.name,
        schema_version=instance.schema_version,
        sha256=instance.sha256(),
        source=instance.origin.source,
        overrides=instance.origin.overrides,
        data=instance.expanded_data(),
        written=for_result(instance),
        sidecars=instance.sidecar_digests(),
        row_files=instance.origin.row_files,
    ).with_written_digest()


def baseline(evaluation: Evaluation, statistics: Mapping[str, Spread]) -> Baseline:
    """Return a baseline's objective and metrics; for a stochastic one, means and percentiles."""
    metrics: dict[str, Metric] = dict(evaluation.metrics)
    for name, spread in statistics.items():
        metrics[name] = spread.mean
        for statistic in ("p5", "p95", "stderr", "draws", "seed"):
            metrics[f"{name}_{statistic}"] = getattr(spread, statistic)

    objective = _base_objective(evaluation.objective)
    if objective.name in statistics:
        objective = objective.model_copy(update={"value": statistics[objective.name].mean})
    return Baseline(objective=objective, metrics=metrics, keeps_limits=not evaluation.violations)


def reasons(checked: CheckedBound | None, answer: Answer) -> tuple[Reason, ...]:
    """Return why there is no plan: the certificate's proven reasons, or else the method's own."""
    if checked is not None and checked.infeasible:
        return checked.reasons
    return answer.reasons


def _warnings(
    instance: Instance, answer: Answer, evaluation: Evaluation | None
) -> tuple[PlanWarning, ...]:
    """Return the warnings about the run, the input and the plan, in that order."""
    warnings = [*failure_warnings(answer), *answer.warnings, *input_warnings(instance)]
    if evaluation is not None:
        if not evaluation.violations:
            warnings += selection_warnings(instance, answer.plan)
        warnings += evaluation.warnings
    return tuple(warnings)


def _answer_notes(answer: Answer, findings: Findings, assessment: Assessment) -> list[str]:
    """Return the notes of the method and the evaluator, and those on the check of the answer."""
    notes = list(answer.notes)
    if findings.evaluation is not None:
        notes += findings.evaluation.notes

    if assessment.solver_bound_refuted:
        notes.append(
            f"The plan is better than the bound {answer.solver_bound!r} that "
            f"{answer.solver or 'the solver'} claimed; that bound was dropped."
        )
    if findings.stopped_by is not None:
        notes.append(_unverified_note(answer, findings))
    return notes


def _unverified_note(answer: Answer, findings: Findings) -> str:
    """Return the note that says what an unfinished check left unverified."""
    plan_unchecked = answer.plan is not None and findings.evaluation is None
    proof_unchecked = answer.certificate is not None and findings.checked is None
    if plan_unchecked and proof_unchecked:
        what = "plan and its proof"
    elif plan_unchecked:
        what = "plan"
    else:
        what = "proof"

    cause = _UNFINISHED.get(findings.stopped_by or "", "")
    note = f"The {what} could not be verified {cause}; `planner verify` does that."
    if plan_unchecked and answer.objective is not None:
        note += f" The method gives the objective as {answer.objective!r}."
    return note


def _reported_baselines(
    method: str, evaluation: Evaluation | None, answer: Answer
) -> dict[str, Baseline]:
    """Return the baselines whose values the method has reported, by name."""
    if evaluation is None:
        return {}

    baselines = {}
    for name, value in answer.baselines.items():
        objective = _base_objective(evaluation.objective).model_copy(update={"value": value})
        keeps_limits = name != RELAXED or value == evaluation.objective.value
        baselines[name] = Baseline(objective=objective, keeps_limits=keeps_limits)

    # A stochastic method returns one sample as its plan. The statistics over all samples are stored
    # as a baseline under the method's own name.
    if answer.statistics:
        baselines[method] = baseline(evaluation, answer.statistics)
    return baselines


def _base_objective(objective: Objective) -> Objective:
    """Return a copy without the fields that a subclass of `Objective` adds."""
    return Objective(**objective.model_dump(include=set(Objective.model_fields)))


def _provenance(
    answer: Answer,
    about: Circumstances,
    assessment: Assessment,
    notes: tuple[str, ...],
    timing: Timing,
) -> Provenance:
    computed_with = {"numpy": np.__version__, "python": platform.python_version()}
    return Provenance(
        planner=VERSION,
        build=build(),
        backends={**computed_with, **answer.backends},
        solver=answer.solver if _relies_on_solver(assessment) else None,
        programs=tuple(sorted(answer.programs)),
        seed=about.seed,
        options=about.options,
        notes=notes,
        trace=tuple(
            Point(elapsed=point.elapsed, objective=point.objective, bound=point.bound)
            for point in answer.trace
        ),
        timing=timing,
    )


def _solver_bound_by(answer: Answer, assessment: Assessment) -> str | None:
    """Return the solver that reported a tighter bound, with its scope if that is narrower."""
    if assessment.solver_bound is None:
        return None
    # A scope is the class of plans for which a bound holds; `None` means all plans.
    is_narrower = answer.solver_scope != assessment.bound_scope
    return source_words(answer.solver or "a solver", answer.solver_scope if is_narrower else None)


def _relies_on_solver(assessment: Assessment) -> bool:
    """Return whether the bound or the infeasibility is only solver-reported."""
    return assessment.bound_source == "solver" or is_unproved_infeasible(assessment)
