"""Builds the sharding ILPs for `planner.formulate`, so that users can add their own constraints.

If all layers are sharded alike (uniform), the ILP has one binary variable per plan that fits in
memory. If each layer has its own sharding (mixed), it is a knapsack under one fixed *schedule*
(micro-batch size and recomputation). For each *class* of identical layers, the knapsack counts how
many take each sharding.

This module enumerates and prices the columns of either program, names their variables after the
shardings, and decodes a solution into a plan.
"""

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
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
from planner.models.hierarchical_sharding.evaluation.quantities import ruled_view
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import (
    STATES,
    MixedPlan,
    Precisions,
    Sharding,
    ShardingPlan,
    Share,
    UniformPlan,
)
from planner.models.hierarchical_sharding.proofs.lagrangian import (
    BufferSizes,
    overprices_uniform_plans,
    state_budget,
)
from planner.models.hierarchical_sharding.view import View
from planner.solvers.engines.names import name_variables
from planner.solvers.formulation import (
    MOST_VARIABLES,
    Accuracy,
    Builder,
    Formulation,
    too_large,
)
from planner.solvers.hierarchical_sharding.common.branches import initial_branch, total_time
from planner.solvers.hierarchical_sharding.common.options import class_options, option_count
from planner.solvers.hierarchical_sharding.formulation.columns import ClassColumns, class_columns
from planner.solvers.hierarchical_sharding.formulation.mixed_ilp import build_knapsack
from planner.solvers.hierarchical_sharding.formulation.uniform_ilp import build_selection
from planner.solvers.libraries.interface import Assignment

_NO_BUFFERS = BufferSizes(0.0, 0.0)
"""Empty all-gather and reduce-scatter buffers."""
_MAX_COUNTED = 2_000_000
"""Up to this many uniform plans, counting those that fit takes under a second."""


def _refuses(instance: HierarchicalSharding) -> str | None:
    """Return why the instance has no ILP or one with too many variables, or `None`."""
    view = instance.view
    return _why_no_mixed_model(view) if view.mixed else _why_no_uniform_model(view)


def _why_no_uniform_model(view: View) -> str | None:
    if not has_uniform_plans(view):
        return f"{NO_UNIFORM}; set `policy.mixed: true`"

    count = uniform_plan_count(view)
    if MOST_VARIABLES < count <= _MAX_COUNTED:
        # Only the plans that fit become variables, and those may be few enough.
        count = sum(len(batch.fitting(view.memory)) for batch in PlanSpace(view).points())
    return too_large(count, "merge levels, or forbid secondary copies")


def _why_no_mixed_model(view: View) -> str | None:
    if not per_layer_frameworks(view):  # The allowed frameworks that can shard layers differently.
        return "the frameworks of the policy shard all layers alike; allow another one"
    if all(_leaves_no_memory(view, schedule) for schedule in view.schedules):
        return "activations and reserve alone exceed `limits.memory`"

    # A sharding has a column for each family, which is a framework with a choice of bit widths.
    per_layer = replace(view, frameworks=per_layer_frameworks(view))
    count = option_count(view) * len(plan_families(per_layer))
    return too_large(count, "merge levels or layer classes, or forbid secondary copies")


def _leaves_no_memory(view: View, schedule: Schedule) -> bool:
    """Return whether a schedule's activations and the reserve already fill the memory."""
    return view.memory is not None and state_budget(view, schedule, _NO_BUFFERS) <= 0


def _build(instance: HierarchicalSharding, around: ShardingPlan | None = None) -> Formulation:
    """Return the instance's ILP; that of mixed plans takes its schedule from the plan `around`."""
    view = instance.view
    return _mixed_model(view, around) if view.mixed else _uniform_model(instance)


def _uniform_model(instance: HierarchicalSharding) -> Formulation:
    """Return the ILP that selects one of the uniform plans that fit."""
    # Plans are priced like in the evaluator; the rules themselves become rows.
    view = instance.view
    space = PlanSpace(ruled_view(instance))
    points = join_points(NO_POINTS, *(batch.fitting(view.memory) for batch in space.points()))

    # Several frameworks may run the same plan. Like the evaluator, keep the one with least memory:
    # it is sorted last, and so overwrites the others in the dictionary.
    points = points.take(np.argsort(-points.memory, kind="stable"))
    row_of_plan = {plan: row for row, plan in enumerate(space.plans(points))}
    if not row_of_plan:
        raise CapabilityError("no plan fits the memory and the policy; `planner solve` says why")
    plans = list(row_of_plan)
    points = points.take(np.array(list(row_of_plan.values())))

    # The objective is in multiples of the fastest time, so that its coefficients start at 1.
    time_unit = float(points.time.min()) or 1.0
    program = build_selection((points.time / time_unit).tolist())

    # Besides the variables, users get the shard counts and the memory as linear expressions.
    # `program.z` has the binary variable of each plan, and `of_chosen(values)` is sum(z * values).
    variable_of = dict(zip(plans, program.z, strict=True))
    chosen = {(plan.sharding, plan.schedule): variable_of[plan] for plan in plans}
    shards = {
        state: program.of_chosen(math.prod(getattr(plan.sharding, state)) for plan in plans)
        for state in STATES
    }
    memory = program.of_chosen(points.memory.tolist())

    def assignment(plan: ShardingPlan) -> Assignment:
        if not isinstance(plan, UniformPlan) or plan not in variable_of:
            return []
        taken = variable_of[plan]
        return [(variable, int(variable is taken)) for variable in program.z]

    return Formulation(
        library="pulp",
        model=program.problem,
        variables={
            **name_variables({"chosen": chosen}, _variable_suffix),
            "shards": shards,
            "memory": memory,
        },
        quantities={"shards": list(shards.values()), "memory": [memory]},
        objective=view.objective_name,
        unit="s",
        scale=time_unit,
        scope="every uniform sharding that fits in memory",
        decode=lambda _: max(plans, key=lambda plan: variable_of[plan].varValue),
        _assignment=assignment,
    )


def _mixed_model(view: View, around: ShardingPlan | None) -> Formulation:
    """Return the knapsack of per-layer shardings, under the schedule of `around` or the first."""
    schedule = 0 if around is None else around.schedule
    if schedule >= len(view.schedules) or _leaves_no_memory(view, view.schedules[schedule]):
        raise CapabilityError(f"schedule {schedule} does not exist, or leaves no memory for state")

    # A branch fixes the schedule and the buffer sizes. The ILP has variables for those sizes, so
    # its branch reserves no memory for them.
    branch = initial_branch(schedule, _NO_BUFFERS)

    # For each layer class: its distinct shardings, their options, and their columns in the ILP.
    shardings = []
    distinct_options = []
    classes = []
    for layer in view.layers:
        # Dominated ones are kept, since a constraint that the user adds may make them optimal.
        # An option is a sharding under one framework, with its costs.
        options = class_options(view, layer, prune=False)
        # Several frameworks may run the same sharding, which needs only one column.
        row_of_sharding = {options.sharding(row): row for row in range(len(options))}
        rows = np.array(list(row_of_sharding.values()), dtype=np.int64)

        # Each option's process groups matter only if their number is limited (`communicators`).
        groups = []
        if view.communicators is not None:
            groups = [process_groups(options, row) for row in rows.tolist()]
        shardings.append(list(row_of_sharding))
        distinct_options.append(options.take(rows))
        classes.append(class_columns(view, branch, options, rows, groups))

    time_unit = total_time(view, branch, _average_terms(classes)) or 1.0
    program = build_knapsack(
        view, branch, classes, time_unit, integer=True, buffer_options=distinct_options
    )

    # `program.x[class][sharding]` is the number of the class's layers that take that sharding.
    layer_counts = {}
    for layer, class_shardings, variables in zip(view.layers, shardings, program.x, strict=True):
        for sharding, variable in zip(class_shardings, variables, strict=True):
            layer_counts[layer.name, sharding] = variable

    def decode(_: object) -> MixedPlan:
        shares = []
        for (name, sharding), variable in layer_counts.items():
            count = round(variable.varValue)
            if count:
                shares.append(Share(layer=name, count=count, sharding=sharding))
        return MixedPlan(shares=tuple(shares), schedule=schedule)

    def assignment(plan: ShardingPlan) -> Assignment:
        counts = _layer_counts(view, plan)
        if not counts.keys() <= layer_counts.keys():
            return []
        return [(variable, counts[key]) for key, variable in layer_counts.items()]

    restrictions = _restrictions(view, schedule)
    accuracy: Accuracy = "restriction" if restrictions else "exact"
    if overprices_uniform_plans(view):
        accuracy = "approximation"
        restrictions += "; the time of a plan with a single sharding may be overstated"

    return Formulation(
        library="pulp",
        model=program.problem,
        variables=name_variables({"layers": layer_counts}, _variable_suffix),
        objective=view.objective_name,
        unit="s",
        scale=time_unit,
        accuracy=accuracy,
        scope=f"every per-layer sharding{restrictions}",
        decode=decode,
        _assignment=assignment,
    )


def _layer_counts(view: View, plan: ShardingPlan) -> Counter[tuple[str, Sharding]]:
    """Return how many layers of each class have each sharding."""
    if isinstance(plan, UniformPlan):
        return Counter({(layer.name, plan.sharding): layer.count for layer in view.layers})

    counts = Counter[tuple[str, Sharding]]()
    for share in plan.shares:
        counts[share.layer, share.sharding] += share.count
    return counts


def _average_terms(classes: Sequence[ClassColumns]) -> FloatArray:
    """Return the total times and bytes if every layer had the mean costs of its class.

    A class's `terms` are [option, term]. The terms are the seconds of communication in the forward
    pass, in the backward pass and once per step, and the bytes of state.
    """
    total = np.zeros(TERMS)
    for columns in classes:
        if len(columns.terms):
            total += columns.layers * columns.terms.mean(axis=0)
    return total


def _restrictions(view: View, schedule: int) -> str:
    """Return in words how the knapsack is narrower than the instance; empty if it is not."""
    text = ""
    if len(view.schedules) > 1:
        text += f" with the schedule `{view.schedules[schedule].name}`"

    frameworks = per_layer_frameworks(view)
    allows_every_plan = "any" in view.frameworks
    if not allows_every_plan and len(frameworks) < len(view.frameworks):
        text += f" under {', '.join(frameworks)}"
    return text


def _variable_suffix(key: Any) -> str:
    """Return a sharding as `p8x1_s8x1_g8x1_o8x4`: parameters, secondary, gradients, optimizer."""
    if not isinstance(key, Sharding):
        return str(key)

    states = {"p": key.parameters, "s": key.secondary, "g": key.gradients, "o": key.optimizer}
    words = [letter + "x".join(map(str, shards)) for letter, shards in states.items()]
    if key.keep:  # Gathered parameters are kept for the backward pass.
        words.append("keep")
    if key.bits != Precisions():  # The bit widths are not the default ones.
        words.append("b" + ".".join(map(str, key.bits.model_dump().values())))
    return "_".join(words)


LINEAR = Builder(
    build=_build,
    refuses=_refuses,
    needs_plan=lambda instance: instance.view.mixed and len(instance.view.schedules) > 1,
    takes_plan="fallback",
)
