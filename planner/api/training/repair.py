"""Neighbourhood search for the smallest change that makes the layout of a file feasible."""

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

_CHOICES = (
    ("micro_batch",),
    ("recompute",),
    ("sharding", "shard_group"),
    ("expert", "expert_tensor"),
    ("tensor", "expert_tensor", "data", "shard_group"),
    ("pipeline", "interleave", "data"),
    ("context", "data", "shard_group"),
)
"""What a user would change in one step, each with the fields of `search` that follow from it."""


def admitted(instance: HeterogeneousTraining, plan: PipelinePlan) -> Result:
    """Return the result of a plan on an open search, which is widened where it lacks the plan."""
    view, result = instance.view, evaluate(instance, plan)
    allowed = open_choices(view) | {"tensor": view.tensors, "interleave": view.search.interleave}
    allowed |= {"context": view.ranges.contexts, "expert_tensor": view.ranges.expert_tensors}
    wider: dict[str, object] = {
        f"search.{name}": list(dict.fromkeys([*allowed.get(name, ()), *values]))
        for name, values in pinned_fields(plan).items()
        if any(each.constraint == f"search.{name}" for each in result.violations)
    }
    if plan.spread and not view.search.spread_stages:
        wider["search.spread_stages"] = True
    with without_notes():
        return evaluate(instance, plan, overrides=wider) if wider else result


def find_repair(
    found: Configuration, job: HeterogeneousTraining, caution: Caution, run: Run, *, may_slow: bool
) -> Result | None:
    """Return a small change that fits: batch or checkpointing, else a fused loss, else sharding."""
    repair = _smallest_repair(job, caution.plan, run)
    if repair and not may_slow and caution.regret(repair) > 1:
        repair = None
    is_simple = repair and cast("PipelinePlan", repair.plan).sharding == caution.plan.sharding
    if is_simple or found.improvements.get("loss") != "fused":
        return repair
    with without_notes():
        job = load_instance(job, overrides={"job.loss": "fused", "job.kernels": "fused"})
    fused = admitted(job, caution.plan)
    return repair if fused.violations else fused


def _smallest_repair(
    instance: HeterogeneousTraining, plan: PipelinePlan, run: Run
) -> Result | None:
    """Return the fastest feasible plan that differs in one of the `_CHOICES`, or else in two."""
    pinned = pinned_fields(plan)
    rounds = [combinations(_CHOICES, count) for count in (1, 2)]
    if instance.view.training.uses_trainer:  # Sharding takes more edits than both other choices.
        rounds[:0] = [combinations(_CHOICES[:2], count) for count in (1, 2)]
    with held(run.stop), suppress(StoppedError):
        for alternatives in rounds:
            found = []
            for choices in alternatives:
                kept = {name: tuple(pinned[name]) for name in set(pinned).difference(*choices)}
                found.append(quick_search(narrowed(instance, kept), run, steps=0))
            if feasible := {each.objective: each.solution for each in found if each.solution}:
                return admitted(instance, feasible[min(feasible)])
    return None
