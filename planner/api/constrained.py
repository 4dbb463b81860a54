"""Solves an instance with `constraints`: first without them, and then by fitting the plan.

1. The *relaxed* instance, which has no constraints, is solved as usual. Its certificate stays
   valid, and if it has no plan, neither has the instance.
2. If its plan meets the constraints, that plan is the answer.
3. Otherwise `auto` searches a second time. If the instance's view has the constraints, it runs the
   usual methods, and else the problem's *fitting method*, which starts from that plan. Any other
   method that the user has named reports the violations instead.
"""

from collections.abc import Callable
from dataclasses import replace

from planner.api.anytime import FIRST_SHARE
from planner.api.request import Request
from planner.api.sources import problem_of
from planner.api.stages import Stage, best_of, sign_of
from planner.models.base.evaluation import Reason
from planner.models.base.instance import Instance
from planner.models.base.rounding import COMBINATORIAL
from planner.models.constraints.check import evaluate_plan, with_rule_violations
from planner.models.constraints.fields import without_constraints
from planner.results.assessment import matches
from planner.results.recompute import Findings
from planner.results.restrictions import RELAXED
from planner.solvers.contract import Answer, Method, Progress
from planner.solvers.formulation import FORMULATION

REASONS = {
    "constraint-unmet": (
        "No plan that meets `constraints` was found, and the plan without them violates this one.",
        "a time limit that ends the search",
    ),
}

UNMET = "constraint-unmet"
START = "start"
"""The option in which a fitting method gets the answer for the relaxed instance."""

BY_FORMULATION = Method(
    name=FORMULATION,
    proves="bounded",
    summary="Solver model: the program of `planner.formulate`, with the rows of `constraints`.",
    entry="planner.api.fitting:fit",
    isolated=True,
)
"""The fitting method of a problem that declares none."""

Search = Callable[[Request], Stage]


def fitting_method(instance: Instance) -> Method:
    """Return the method that finds a plan within the instance's constraints."""
    method = problem_of(instance).solver.fitting or BY_FORMULATION
    return replace(method, options={START: "the answer without the constraints"})


def refutation(
    instance: Instance, request: Request, run_method: Callable[[Method, Request], Stage]
) -> Stage | None:
    """Return the stage of the problem's `refuting` method, if it proves that there is no plan."""
    method = problem_of(instance).solver.refuting
    if method is None:
        return None
    stage = run_method(method, request)
    return stage if stage.answer.infeasible or stage.stopped_by == "interrupt" else None


def solve_relaxed(
    instance: Instance,
    request: Request,
    search: Callable[[Instance, Request], Stage],
    *,
    leaves_time_from: float | None,
) -> Stage:
    """Search the relaxed instance, and check its plan against the constraints.

    If `leaves_time_from` gives the seconds that are spent, time is left for a fitting method.
    """
    budget = request.budget
    if budget.time_limit is not None and leaves_time_from is not None:
        share = FIRST_SHARE * max(0.0, budget.time_limit - leaves_time_from)
        budget = replace(budget, time_limit=budget.time_limit - share)

    listener = request.progress

    def relay_bounds(progress: Progress, _: Answer | None) -> None:
        # A listener may keep the last plan as the answer, and these plans are not yet checked.
        if listener is not None:
            listener(replace(progress, objective=None), None)

    relaxed_request = replace(request, budget=budget, progress=relay_bounds)
    stage = search(without_constraints(instance), relaxed_request)

    plan, evaluation = stage.answer.plan, stage.findings.evaluation
    if plan is None or evaluation is None:
        return stage

    # The method's own baselines have no plans that could be checked.
    value = None if evaluation.violations else evaluation.objective.value
    answer = replace(stage.answer, baselines={} if value is None else {RELAXED: value})
    model = problem_of(instance).model
    if instance._has_constraints_in_view:  # The plan may take longer under them.
        checked = evaluate_plan(model, instance, plan)
        if checked.objective != evaluation.objective:
            answer = replace(answer, objective=checked.objective.value, statistics={})
    else:
        checked = with_rule_violations(model, instance, plan, evaluation)
    return replace(stage, answer=answer, findings=replace(stage.findings, evaluation=checked))


def fitted(instance: Instance, relaxed: Stage, request: Request, search: Search | None) -> Stage:
    """Return the best answer that meets the constraints, given the stage of `solve_relaxed`.

    `search` runs and verifies the second search; it is `None` if no further method may run.
    """
    needs_start = not instance._has_constraints_in_view
    evaluation = relaxed.findings.evaluation
    if relaxed.is_defective or (needs_start and relaxed.answer.plan is None):
        return relaxed
    if needs_start and evaluation is None:  # The plan's verification was cut short.
        return _without_plan(relaxed)

    if search is None:  # A plan that was rescued from a lost worker may be a fitted one.
        relaxed = replace(relaxed, answer=replace(relaxed.answer, baselines={}))
    elif relaxed.answer.infeasible:  # The constraints may add reasons, which `verify` expects.
        return search(request)

    needs_fitting = problem_of(instance).solver.needs_fitting
    is_partly_met = needs_fitting is not None and needs_fitting(instance, relaxed.answer.plan)
    if _is_final(relaxed, request) and not is_partly_met:
        return relaxed

    incumbent = relaxed if relaxed.feasible_evaluation else _without_plan(relaxed)
    if search is None or relaxed.stopped_by in ("interrupt", "memory"):
        return incumbent

    if needs_start:
        if refusal := fitting_method(instance).refuses(instance):
            note = f"No plan was fitted to the constraints: {refusal}."
            return replace(incumbent, notes=(*incumbent.notes, note))
        request = replace(request, options={START: relaxed.answer})
    fit = search(request)
    return _merged(instance, incumbent, fit, request.tolerance, prefers_fit=is_partly_met)


def _is_final(relaxed: Stage, request: Request) -> bool:
    """Return whether a plan meets the constraints at no cost, and its search has left no time."""
    evaluation = relaxed.feasible_evaluation
    has_left_time = relaxed.stopped_by == "time" and request.budget.time_limit is not None
    if evaluation is None or has_left_time:
        return False
    return matches(evaluation.objective.value, relaxed.answer.baselines.get(RELAXED), COMBINATORIAL)


def _without_plan(relaxed: Stage) -> Stage:
    """Return a stage whose plan violates constraints as one without a plan, which says why."""
    evaluation = relaxed.findings.evaluation
    violations = evaluation.violations if evaluation else ()
    reasons = tuple(
        Reason(
            code=UNMET,
            constraint=violation.constraint,
            where=violation.where,
            message="The plan that was found without constraints violates it.",
        )
        for violation in violations
    )
    answer = replace(
        relaxed.answer, plan=None, objective=None, reasons=reasons, notes=(), warnings=(), trace=()
    )
    findings = Findings(checked=relaxed.findings.checked, stopped_by=relaxed.findings.stopped_by)
    return replace(relaxed, answer=answer, findings=findings)


def _merged(
    instance: Instance, incumbent: Stage, fit: Stage, tolerance: float, *, prefers_fit: bool
) -> Stage:
    """Return the better plan of both stages with their strongest bounds, and their total times."""
    stages = [fit, incumbent] if incumbent.answer.plan is None or prefers_fit else [incumbent, fit]
    best = best_of(stages, sign_of(instance.problem, stages), tolerance)
    relaxed_answer, answer = incumbent.answer, best.answer

    if answer.plan is None and not answer.infeasible:
        answer = replace(answer, reasons=(*fit.answer.reasons, *relaxed_answer.reasons))

    is_settled = best.assessment(tolerance).status in ("optimal", "infeasible")
    answer = replace(
        answer,
        baselines=relaxed_answer.baselines,
        stopped_by=fit.stopped_by if is_settled else fit.stopped_by or incumbent.stopped_by,
        deterministic=relaxed_answer.deterministic and fit.answer.deterministic,
        backends={**relaxed_answer.backends, **fit.answer.backends},
        programs=relaxed_answer.programs | fit.answer.programs,
        failures=relaxed_answer.failures + fit.answer.failures,
    )
    return replace(
        best,
        answer=answer,
        notes=fit.notes,
        solve_seconds=incumbent.solve_seconds + fit.solve_seconds,
        verify_seconds=incumbent.verify_seconds + fit.verify_seconds,
    )
