"""Brute force: evaluates every plan of a small instance, as a reference for the searches."""

from collections.abc import Iterator, Sequence
from itertools import (
    combinations,
    combinations_with_replacement,
    islice,
    pairwise,
    permutations,
    product,
)
from typing import Any

from planner.models.costs.layout import FSDP
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan, Stage
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import GridPlan
from planner.models.heterogeneous_training.search_space.placements import SCOPE, Placements
from planner.models.heterogeneous_training.view import Configuration, View

SCOPES = (SCOPE, None)
MAX_PLANS = 20_000
_MAX_LAYERS, _MAX_GPUS = 12, 32


def plans_of(view: View, config: Configuration, **further: Any) -> Iterator[PipelinePlan]:
    """Yield all plans of a configuration with a contiguous placement, feasible or not.

    `further` are the fields of the plans that a `Configuration` does not have.
    """
    context = further.get("context", 1)
    count = config.stages
    rules = Placements(view, config.tensors, config.data * context)
    if view.indivisible(config.data, config.micro_batch, config.interleave, count):
        return
    placements = [[state] for state in rules.first(count)]
    for _ in range(count - 1):
        placements = [[*states, new] for states in placements for new in rules.after(states[-1])]
    placements = [
        placement
        for placement in placements
        if not any(replicas % context for y in placement for *_, replicas in y.place.parts)
    ]
    for states, cuts, recomputes, extras in product(
        placements,
        combinations(range(1, view.layers), count - 1),
        product(config.recomputes, repeat=count),
        combinations_with_replacement(range(view.search.extra_warmup, -1, -1), count - 1),
    ):
        stages = tuple(
            Stage(
                hosts=view.hosts(state.place, context),
                layers=end - start,
                tensor=state.place.tensor,
                recompute=recompute,
                extra_warmup=extra,
            )
            for state, (start, end), recompute, extra in zip(
                states, pairwise((0, *cuts, view.layers)), recomputes, (*extras, 0), strict=True
            )
        )
        yield config.plan(stages, **further)


def _plans(instance: HeterogeneousTraining) -> Iterator[PipelinePlan | GridPlan]:
    if (grid := instance.scattered) is None:
        view = instance.view
        for family, stages, more in product(
            view.families(), view.pipelines, _further_degrees(view)
        ):
            sharded = more.get("sharding", "optimizer") != "none" and family.sharded
            yield from plans_of(view, family._replace(stages=stages, sharded=sharded), **more)
        return
    names = [region.name for region in grid.regions for _ in range(region.devices)]
    for pick in permutations(names, grid.stages * grid.replicas):
        yield GridPlan(regions=tuple(pick[at :: grid.stages] for at in range(grid.stages)))


def optimum(instance: HeterogeneousTraining) -> float | None:
    """Return the least time; `None` where there is no plan, there are too many, or for a graph."""
    if instance.graph is not None:
        return None
    if instance.scattered is None and (
        instance.view.layers > _MAX_LAYERS or instance.view.gpus > _MAX_GPUS
    ):
        return None
    plans = list(islice(_plans(instance), MAX_PLANS + 1))
    evaluations = (evaluate(instance, plan) for plan in set(plans) if len(plans) <= MAX_PLANS)
    return min(
        (
            evaluation.objective.value or 0.0
            for evaluation in evaluations
            if not evaluation.violations
        ),
        default=None,
    )


def _further_degrees(view: View) -> list[dict[str, Any]]:
    """Return all values of the plan fields that `View.families` does not enumerate."""
    if not view.costs.prices_layouts:
        return [{}]
    ranges = view.ranges
    values: dict[str, Sequence[Any]] = {
        "context": ranges.contexts,
        "expert": ranges.experts,
        "expert_tensor": ranges.expert_tensors,
        "loss_chunks": ranges.loss_chunks,
    }
    return [
        dict(zip(values, degrees, strict=True), sharding=sharding, shard_group=group)
        for degrees in product(*values.values())
        for sharding in ranges.shardings
        for group in [None, *(ranges.shard_groups if sharding in FSDP else ())]
    ]
