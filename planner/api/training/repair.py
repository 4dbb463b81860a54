"""Neighbourhood search for the smallest change that makes the layout of a user's file feasible.

The file is a training script or configuration, and its *layout* is the way it parallelises the job.
The search fixes every choice of the layout to the file's value, except one or two, such as the
micro-batch or the tensor-parallel degree. It does so through the instance's `search`, which lists
the allowed values of each choice.
"""

import math
from contextlib import suppress
from itertools import combinations
from typing import cast

from planner.api.evaluate import evaluate
from planner.api.interrupts import held
from planner.api.training.caution import Caution
from planner.api.training.trials import open_choices
from planner.formats.frameworks.configuration import Configuration
from planner.loading import load_instance
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.result import Result
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed, pinned_fields

_SINGLE_SETTINGS: tuple[tuple[str, ...], ...] = (("micro_batch",), ("recompute",))
_CHOICES: tuple[tuple[str, ...], ...] = (
    *_SINGLE_SETTINGS,
    ("sharding", "shard_group"),
    ("expert", "expert_tensor"),
    ("tensor", "expert_tensor", "data", "shard_group"),
    ("pipeline", "interleave", "data"),
    ("context", "data", "shard_group"),
)
"""The choices that a user would change in one step, as fields of `search`.

The first field is the choice itself, and the others may have to change with it.
"""


def evaluate_widened(instance: HeterogeneousTraining, plan: PipelinePlan) -> Result:
    """Return the result of a plan, on the instance with its `search` widened to allow that plan."""
    view = instance.view
    result = evaluate(instance, plan)
    # The values that the instance allows now, by field of `search`.
    allowed = open_choices(view) | {"tensor": view.tensors, "interleave": view.search.interleave}
    allowed |= {"context": view.ranges.contexts, "expert_tensor": view.ranges.expert_tensors}

    # Add the plan's values to each list that excludes them. `pinned_fields` gives these values as a
    # list for each field of `search`.
    violated = {violation.constraint for violation in result.violations}
    wider: dict[str, object] = {}
    for name, plan_values in pinned_fields(plan).items():
        if f"search.{name}" in violated:
            wider[f"search.{name}"] = list(dict.fromkeys([*allowed.get(name, ()), *plan_values]))
    # A spread stage is placed round-robin on nodes, which needs a switch of its own.
    if plan.spread and not view.search.spread_stages:
        wider["search.spread_stages"] = True

    if not wider:
        return result
    with without_notes():
        return evaluate(instance, plan, overrides=wider)


def find_repair(
    configuration: Configuration,
    instance: HeterogeneousTraining,
    caution: Caution,
    run: Run,
    *,
    may_slow: bool,
) -> Result | None:
    """Return a feasible plan that takes few edits of a file, or `None`.

    In the order of preference, it is the file's own layout, another layout with the same sharding,
    the file's layout with fused kernels, or a layout with another sharding. Each of them has the
    file's `memory_savings`.

    Unless `may_slow`, it must be no worse than the file's plan in any scenario of `caution`.
    """
    file_plan = caution.file_plan
    if configuration.memory_savings:
        savings = {f"job.{name}": value for name, value in configuration.memory_savings.items()}
        with without_notes():
            instance = load_instance(instance, overrides=savings)
        own_layout = evaluate_widened(instance, file_plan)
        if not own_layout.violations:
            return own_layout

    repair = _nearest_feasible(instance, file_plan, run)
    if repair and not may_slow and caution.regret(repair) > 1:
        repair = None
    if repair and cast("PipelinePlan", repair.plan).sharding == file_plan.sharding:
        return repair

    can_fuse_loss = configuration.improvements.get("loss") == "fused"
    if can_fuse_loss:
        with without_notes():
            fused = load_instance(instance, overrides={"job.loss": "fused", "job.kernels": "fused"})
        fused_result = evaluate_widened(fused, file_plan)
        if not fused_result.violations:
            return fused_result
    return repair


def _nearest_feasible(
    instance: HeterogeneousTraining, plan: PipelinePlan, run: Run
) -> Result | None:
    """Return the fastest feasible plan that differs in one of the `_CHOICES`, or else in two."""
    neighbourhoods = [combinations(_CHOICES, count) for count in (1, 2)]
    if instance.view.training.uses_trainer:
        # With Hugging Face's Trainer, a change of sharding takes more edits than changing both the
        # micro-batch and the recomputation, so these two are tried first.
        cheaper = [combinations(_SINGLE_SETTINGS, count) for count in (1, 2)]
        neighbourhoods = cheaper + neighbourhoods

    plan_values = pinned_fields(plan)
    with held(run.stop), suppress(StoppedError):  # Ctrl-C ends only this search.
        for neighbourhood in neighbourhoods:
            fastest_plan = None
            least_seconds = math.inf
            for freed_choices in neighbourhood:
                fixed_names = set(plan_values).difference(*freed_choices)
                fixed = {name: tuple(plan_values[name]) for name in fixed_names}
                # With `steps=0`, the search stops at its first plan.
                search = quick_search(narrowed(instance, fixed), run, steps=0)
                if search.solution and search.objective <= least_seconds:
                    fastest_plan = search.solution
                    least_seconds = search.objective

            if fastest_plan is not None:
                return evaluate_widened(instance, fastest_plan)
    return None
