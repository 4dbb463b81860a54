"""`formulate`: the solver model of an instance, to add constraints or to use another solver."""

import inspect
from dataclasses import replace
from functools import partial
from typing import Any

from planner.api.request import AUTO, Request
from planner.api.running import run_method
from planner.api.solve import solve, solve_loaded
from planner.api.sources import InstanceSource, PlanSource, instance_of, plan_of, problem_of
from planner.formats.formulations import builder_of
from planner.loading.changes.overrides import Overrides
from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.instance import Instance
from planner.results.shown import brief
from planner.solvers.contract import Answer, Run
from planner.solvers.formulation import Formulation

_OUTER_SHARE = 0.5
"""Share of the time limit in which `auto` finds the plan that a model is built around."""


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
        For a model that leaves outer choices fixed, such as the parallelism degrees: a plan or
        result to take them from. By default the instance is solved first.
    overrides
        Changes to the instance: values by path, or `path=value` texts; see `load`.
    options
        Options of the model, such as the `horizon` of a project.

    Returns
    -------
    Formulation
        The model, its variables by name, and `plan`, which turns a solution into a plan.

    Raises
    ------
    InputError
        For an invalid instance, or an unknown kind or option.
    CapabilityError
        If the problem has no model for this instance, or the model would be too large.

    """
    loaded = instance_of(instance, overrides)
    builder = builder_of(loaded, kind)
    parameters = inspect.signature(builder.build).parameters.values()
    known = [each.name for each in parameters if each.kind is each.KEYWORD_ONLY]
    for name in options:
        if name not in known:
            fix = f"Its options: {', '.join(f'`{each}`' for each in known) or 'none'}."
            raise refuse("option-unknown", f"this formulation has no option `{name}`", fix, name)
    if not builder.needs_plan(loaded):
        if around is not None:
            raise CapabilityError("this formulation takes nothing from a plan; omit `around`")
        return builder.build(loaded, **options)
    plan = solve(loaded).plan if around is None else plan_of(around, loaded)
    if plan is None:
        raise CapabilityError(
            f"the formulation of `{loaded.problem}` is built around a plan, and none was found; "
            "`planner explain` says why"
        )
    return builder.build(loaded, plan, **options)


def solve_formulation(instance: Instance, run: Run) -> Answer:
    """Run the method `formulation`: build the model of `formulate`, and solve it."""
    from planner.solvers.by_formulation import solve_model

    builder = builder_of(instance, run.options.get("kind"))
    evaluate = partial(problem_of(instance).model_package().evaluate, instance)
    run.report("build")
    if not builder.needs_plan(instance):
        answer = solve_model(builder.build(instance), evaluate, run)
        return replace(answer, certificate=builder.certificate(instance))
    budget = replace(run.budget, time_limit=run.part(_OUTER_SHARE).remaining())
    asked = Request(budget=budget, seed=run.seed)
    outer = solve_loaded(instance, AUTO, asked, runner=partial(run_method, within=run))
    if outer.plan is None or outer.objective is None:
        note = f"The model is built around a plan, and `{outer.method}` found none; use `auto`."
        return Answer(stopped_by=outer.stopped_by, notes=(note,))
    note = f"The solver found no plan, so this is that of `{outer.method}`."
    run.report("build", answer=Answer(plan=outer.plan, objective=outer.value, notes=(note,)))
    model = builder.build(instance, outer.plan)
    # Even an exact model fixes the plan's outer choices, and says nothing about others.
    answer = solve_model(replace(model, accuracy="restriction", bound_scope=None), evaluate, run)
    value = brief(outer.value, outer.problem, outer.objective, outer.metrics)
    note = f"The model is built around the plan of `{outer.method}`, which reaches {value}."
    return replace(
        answer,
        stopped_by=answer.stopped_by or outer.stopped_by,
        deterministic=answer.deterministic and outer.deterministic,
        notes=(note, *answer.notes),
    )
