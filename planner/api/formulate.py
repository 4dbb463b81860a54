"""`formulate`: the solver model of an instance, to add constraints or to use another solver.

The default method finds the *base* plan, unless the user gives one, and the solver fits it to the
added constraints. Each model has a *builder*, which declares how it uses that plan:

- `needs_plan`: the model copies some decisions from the plan, such as the parallelism degrees, and
  optimises only the rest.
- `takes_plan == "start"`: the plan is a warm start, also for the method `formulation`.
- `takes_plan == "mode"`: the plan is a warm start, and the user's also selects the kind of model.
- `takes_plan == "fallback"`: a changed model returns no worse a plan, if this one is feasible.
- `takes_plan is None`: the model has no use for an optional plan.
"""

import inspect
import logging
from collections.abc import Mapping
from dataclasses import fields, replace
from typing import Any

from planner.api.formulation import Formulation, Origin, solve_built, solve_by_auto
from planner.api.solve import solve
from planner.api.sources import (
    InstanceSource,
    PlanSource,
    instance_of,
    prepared_with_plan,
    read_if_result,
)
from planner.formats.formulations import builder_of, built_with_rules
from planner.loading.changes.overrides import Overrides
from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.errors import AuditError, CapabilityError, refuse
from planner.models.base.instance import Instance
from planner.models.constraints.fields import constraints_of
from planner.results.judge import Circumstances, judge
from planner.results.result import Result
from planner.results.wording import GIVEN
from planner.solvers.contract import Answer, Run
from planner.solvers.formulation import Builder

log = logging.getLogger(__name__)


def formulate(
    instance: InstanceSource,
    kind: str | None = None,
    *,
    around: PlanSource | None = None,
    overrides: Overrides = (),
    **options: Any,
) -> Formulation:
    """Return the PuLP, CVXPY or CP-SAT model of an instance.

    The model has no symmetry breaking and no bound from a known plan, so that an added constraint
    removes only the plans that violate it. Each call builds a new model.

    Parameters
    ----------
    instance
        An instance, the path of its file, or its data.
    kind
        Which model, where a problem has several; by default the first that supports the instance.
    around
        The plan or result to fit to the added constraints. By default, the instance of a core
        problem is solved first, as by `solve` without a time limit. Some models also copy choices
        from the plan: the parallelism degrees, the replica counts of a large expert model, and the
        mode and periods of a quantum network.
    overrides
        Changes to the instance: values by path, or `path=value` texts; see `load`.
    options
        Options of the model, such as the `horizon` of a project.

    Returns
    -------
    Formulation
        The model with its variables and constraints by name, to extend and to `solve`.

    Raises
    ------
    InputError
        For an invalid instance, or an unknown kind or option.
    CapabilityError
        If the problem has no model for this instance, or the model would be too large.

    """
    loaded = instance_of(instance, overrides)
    base = None
    if around is not None:
        around = read_if_result(around)
        loaded, plan = prepared_with_plan(around, loaded)
        base = _result_for(loaded, plan, _certificate_for(loaded, around))

    builder = builder_of(loaded, kind)
    _check_options(builder, options)

    needs_plan = builder.needs_plan(loaded)
    if needs_plan or builder.takes_plan is not None:
        if base is None or not builder.is_in_its_mode(base.plan):
            base = solve(builder.in_its_mode(loaded))
            if base.stopped_by == "interrupt":  # The caller has not asked for that plan.
                raise KeyboardInterrupt
    elif base is not None:
        raise CapabilityError("this formulation takes nothing from a plan; omit `around`")

    base_plan = None
    if base is not None and base.plan is not None:
        loaded, base_plan = prepared_with_plan(base, loaded)
    elif needs_plan:
        raise CapabilityError(
            f"the formulation of `{loaded.problem}` is built around a plan, and none was "
            "found; `planner explain` says why"
        )

    # Fill in the fields that need a search of their own, such as the periods of a timetable.
    loaded = loaded._prepared()
    # Added constraints may require candidates that our own search prunes, such as detours.
    loaded = builder.unpruned(loaded)
    plan_arguments = [base_plan] if needs_plan else []
    built = built_with_rules(builder, loaded, *plan_arguments, **options)

    if base is None or base_plan is None:
        base = None
    elif base.instance.sha256 != loaded.sha256():
        base = _result_for(loaded, base_plan, base.certificate, method=base.method)

    if builder.takes_plan == "mode" and kind is None and around is None:
        # The user has not chosen the kind of model, so a warning says which plans it omits.
        # The argument is the model's objective value, which is not known yet.
        for warning in built.warnings(None):
            log.warning("%s", warning.message)

    built._library.claim_variables(built.model)

    # Record the model as it was built, so that `Formulation.solve` can tell what the user changes.
    origin = Origin(
        instance=loaded,
        builder=builder,
        base=base,
        snapshot=built._library.snapshot(built.model),
        rows=built._library.rows(built.model),
        model=built.model,
    )
    attributes = {field.name: getattr(built, field.name) for field in fields(built)}
    return Formulation(**attributes, _origin=origin)


def _result_for(
    instance: Instance, plan: Plan, certificate: Certificate | None, method: str = GIVEN
) -> Result:
    """Evaluate a plan into a result, with the certificate if that holds for this instance.

    Violated limits are recorded, and are no error.
    """
    about = Circumstances(method=method, may_break_limits=True)
    try:
        return judge(instance, Answer(plan=plan, certificate=certificate), about)
    except AuditError:  # For example, the bound does not hold with detours.
        return judge(instance, Answer(plan=plan), about)


def _certificate_for(instance: Instance, source: PlanSource) -> Certificate | None:
    """Return the certificate of a verified result of this very instance, or else `None`."""
    if not isinstance(source, Result) or not source.verified:
        return None
    return source.certificate if source.instance.sha256 == instance.sha256() else None


def _check_options(builder: Builder, options: Mapping[str, Any]) -> None:
    """Refuse options that are not keyword-only parameters of the builder's function."""
    parameters = inspect.signature(builder.build).parameters.values()
    known = [parameter.name for parameter in parameters if parameter.kind is parameter.KEYWORD_ONLY]
    for name in options:
        if name not in known:
            fix = f"Its options: {', '.join(f'`{option}`' for option in known) or 'none'}."
            raise refuse("option-unknown", f"this formulation has no option `{name}`", fix, name)


def solve_formulation(instance: Instance, run: Run) -> Answer:
    """Run the method `formulation`: build the model of `formulate`, and solve it."""
    builder = builder_of(instance, run.options.get("kind"))
    run.report("build")

    base = None
    needs_plan = builder.needs_plan(instance)
    if needs_plan or builder.takes_plan == "start":
        base = solve_by_auto(instance, run)
        if base.value is not None:  # The objective value; `None` if `auto` found no plan.
            # A reported plan becomes the answer if the run is stopped before the solver has one.
            note = f"The solver found no plan, so this is that of `{base.method}`."
            fallback = Answer(
                plan=base.plan, objective=base.value, certificate=base.certificate, notes=(note,)
            )
            run.report("build", answer=fallback)
        elif base.is_infeasible and base.verified:
            note = f"No model was built, since `{base.method}` proves that there is no plan."
            return Answer(infeasible=True, certificate=base.certificate, notes=(note,))
        elif needs_plan:
            note = f"The model is built around a plan, and `{base.method}` found none; use `auto`."
            return Answer(stopped_by=base.stopped_by, notes=(note,))

    plan_arguments = [base.plan] if base and needs_plan else []
    built = built_with_rules(builder, instance, *plan_arguments)
    # This method is a cross-check, so it takes Clarabel where that can hold the model. Its
    # solutions are not accurate enough for the tolerance of `constraints`.
    if built.backends is None and not constraints_of(instance):
        built = replace(built, _built_in=None)
    answer = solve_built(built, Origin(instance, builder, base), run)
    if answer.infeasible and answer.solver_scope and constraints_of(instance):
        # A plan outside the model's scope may still meet the constraints.
        return replace(answer, infeasible=False, solver_scope=None)
    return answer
