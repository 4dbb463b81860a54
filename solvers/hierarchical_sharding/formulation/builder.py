"""Offers the ILPs to `planner.formulate`, to which users can add their own constraints.

It enumerates and prices the columns of `uniform_ilp` or `mixed_ilp`, names their variables after
the shardings, and decodes a solution into a plan.
"""

import math
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.costs.families import plan_families
from planner.models.hierarchical_sharding.costs.options import (
    TERMS,
    per_layer_frameworks,
    process_groups,
)
from planner.models.hierarchical_sharding.costs.pareto import NO_POINTS, join_points
from planner.models.hierarchical_sharding.costs.uniform import (
    NO_UNIFORM,
    PlanSpace,
    has_uniform_plans,
    uniform_plan_count,
)
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import (
    MixedPlan,
    Precisions,
    Sharding,
    ShardingPlan,
    Share,
)
from planner.models.hierarchical_sharding.proofs.lagrangian import BufferSizes, state_budget
from planner.models.hierarchical_sharding.view import View
from planner.solvers.engines.names import name_variables
from planner.solvers.formulation import MOST_VARIABLES, Builder, Formulation, too_large
from planner.solvers.hierarchical_sharding.common.branches import initial_branch, total_time
from planner.solvers.hierarchical_sharding.common.options import class_options, option_count
from planner.solvers.hierarchical_sharding.formulation.columns import class_columns
from planner.solvers.hierarchical_sharding.formulation.mixed_ilp import build_knapsack
from planner.solvers.hierarchical_sharding.formulation.uniform_ilp import build_selection

_NO_BUFFERS = BufferSizes(0.0, 0.0)
_STATES = ("parameters", "secondary", "gradients", "optimizer")
_MAX_COUNTED = 2_000_000
"""Up to this many uniform plans, counting those that fit takes under a second."""


def _refuses(instance: HierarchicalSharding) -> str | None:
    view = instance.view
    if not view.mixed:
        if not has_uniform_plans(view):
            return f"{NO_UNIFORM}; set `policy.mixed: true`"
        count = uniform_plan_count(view)
        if MOST_VARIABLES < count <= _MAX_COUNTED:
            count = sum(len(batch.fitting(view.memory)) for batch in PlanSpace(view).points())
        return too_large(count, "merge levels, or forbid secondary copies")
    if not per_layer_frameworks(view):
        return "the frameworks of the policy shard all layers alike; allow another one"
    if view.memory is not None and all(
        state_budget(view, schedule, _NO_BUFFERS) <= 0 for schedule in view.schedules
    ):
        return "activations and reserve alone exceed `limits.memory`"
    per_layer = replace(view, frameworks=per_layer_frameworks(view))
    count = option_count(view) * len(plan_families(per_layer))
    return too_large(count, "merge levels or layer classes, or forbid secondary copies")


def _build(instance: HierarchicalSharding, around: ShardingPlan | None = None) -> Formulation:
    view = instance.view
    return _mixed_model(view, around) if view.mixed else _uniform_model(view)


def _uniform_model(view: View) -> Formulation:
    space = PlanSpace(view)
    points = join_points(NO_POINTS, *(batch.fitting(view.memory) for batch in space.points()))
    # Several frameworks may run the same plan. Like the evaluator, keep the one with least memory.
    points = points.take(np.argsort(-points.memory, kind="stable"))
    plans = {plan: row for row, plan in enumerate(space.plans(points))}
    if not plans:
        raise CapabilityError("no plan fits the memory and the policy; `planner solve` says why")

    points = points.take(np.array(list(plans.values())))
    unit = float(points.time.min()) or 1.0
    program = build_selection((points.time / unit).tolist())

    picks = dict(zip(plans, program.z, strict=True))
    chosen = {(plan.sharding, plan.schedule): pick for plan, pick in picks.items()}
    shards = {
        state: program.of_chosen(math.prod(getattr(plan.sharding, state)) for plan in plans)
        for state in _STATES
    }
    return Formulation(
        library="pulp",
        model=program.problem,
        variables={
            **name_variables({"chosen": chosen}, _variable_suffix),
            "shards": shards,
            "memory": program.of_chosen(points.memory.tolist()),
        },
        objective=view.objective_name,
        unit="s",
        scale=unit,
        scope="every uniform sharding that fits in memory",
        decode=lambda _: max(picks, key=lambda plan: picks[plan].varValue),
    )


def _mixed_model(view: View, around: ShardingPlan | None) -> Formulation:
    schedule = 0 if around is None else around.schedule
    if schedule >= len(view.schedules) or (
        view.memory is not None and state_budget(view, view.schedules[schedule], _NO_BUFFERS) <= 0
    ):
        raise CapabilityError(f"schedule {schedule} does not exist, or leaves no memory for state")
    # A dominated sharding may become optimal under a constraint that the user adds.
    all_classes = [class_options(view, layer, prune=False) for layer in view.layers]
    # Several frameworks may run the same sharding.
    row_maps = [
        {options.sharding(index): index for index in range(len(options))} for options in all_classes
    ]
    rows = [np.array(list(row_of.values()), dtype=np.int64) for row_of in row_maps]
    classes = [
        class_columns(
            options,
            selected,
            [process_groups(options, row) for row in selected if view.communicators is not None],
        )
        for options, selected in zip(all_classes, rows, strict=True)
    ]
    branch = initial_branch(schedule, _NO_BUFFERS)
    typical = sum(
        columns.layers * columns.terms.mean(axis=0) for columns in classes if len(columns.terms)
    )
    unit = total_time(view, branch, typical + np.zeros(TERMS)) or 1.0
    taken = [options.take(selected) for options, selected in zip(all_classes, rows, strict=True)]
    program = build_knapsack(view, branch, classes, unit, integer=True, buffer_options=taken)

    layers = {
        (layer.name, sharding): variable
        for layer, row_of, variables in zip(view.layers, row_maps, program.x, strict=True)
        for sharding, variable in zip(row_of, variables, strict=True)
    }

    def decode(_: object) -> MixedPlan:
        shares = [
            Share(layer=name, count=count, sharding=sharding)
            for (name, sharding), variable in layers.items()
            if (count := round(variable.varValue))
        ]
        return MixedPlan(shares=tuple(shares), schedule=schedule)

    limits = []
    if len(view.schedules) > 1:
        limits.append(f" with the schedule `{view.schedules[schedule].name}`")
    if "any" not in view.frameworks and len(per_layer_frameworks(view)) < len(view.frameworks):
        limits.append(f" under {', '.join(per_layer_frameworks(view))}")
    return Formulation(
        library="pulp",
        model=program.problem,
        variables=name_variables({"layers": layers}, _variable_suffix),
        objective=view.objective_name,
        unit="s",
        scale=unit,
        accuracy="restriction" if limits else "exact",
        scope=f"every per-layer sharding{''.join(limits)}",
        decode=decode,
    )


def _variable_suffix(key: Any) -> str:
    """Return a sharding as `p8x1_s8x1_g8x1_o8x4`: parameters, secondary, gradients, optimizer."""
    if not isinstance(key, Sharding):
        return str(key)
    states = {"p": key.parameters, "s": key.secondary, "g": key.gradients, "o": key.optimizer}
    words = [letter + "x".join(map(str, shards)) for letter, shards in states.items()]
    if key.keep:
        words.append("keep")
    if key.bits != Precisions():
        words.append("b" + ".".join(map(str, key.bits.model_dump().values())))
    return "_".join(words)


LINEAR = Builder(
    build=_build,
    refuses=_refuses,
    needs_plan=lambda instance: instance.view.mixed and len(instance.view.schedules) > 1,
)
