"""Brute force: evaluates every plan of a small instance, as a reference for the searches.

A *configuration* fixes the data-parallel degree, the micro-batch size, and the numbers of stages
and of chunks per stage. It also lists the tensor-parallel degrees and recomputations from which
each stage chooses.

An instance with `scattered` devices instead assigns these to a grid of stages and replicas.
"""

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
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan, Stage
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import GridPlan
from planner.models.heterogeneous_training.search_space.placements import SCOPE, Placements
from planner.models.heterogeneous_training.view import Configuration, View

SCOPES = (SCOPE, None)
"""The classes of plans that the enumeration covers: stages on consecutive GPUs (`SCOPE`), and plans
that belong to no special class (`None`)."""
MAX_PLANS = 20_000
_MAX_LAYERS = 12
_MAX_GPUS = 32


def plans_of(view: View, config: Configuration, **further: Any) -> Iterator[PipelinePlan]:
    """Yield all plans of a configuration whose stages are on consecutive GPUs, feasible or not.

    `further` are the fields of the plans that a `Configuration` does not have, such as `context`,
    the context-parallel degree.
    """
    context = further.get("context", 1)
    count = config.stages
    rules = Placements(view, config.tensors, config.data * context)
    # There is no plan if these degrees do not divide the batch or the layers.
    if view.indivisible(config.data, config.micro_batch, config.interleave, count):
        return

    placements = [[state] for state in rules.first(count)]
    for _ in range(count - 1):
        placements = [[*states, new] for states in placements for new in rules.after(states[-1])]

    # A context-parallel group must not be split between two clusters. A place has one of its
    # `parts` in each cluster that it uses.
    placements = [
        states
        for states in placements
        if all(part.replicas % context == 0 for state in states for part in state.place.parts)
    ]

    # A stage's extra warm-up is the micro-batches that it holds in flight beyond those of 1F1B. It
    # never increases along the pipeline, and the last stage has none.
    extra_warmups = range(view.search.extra_warmup, -1, -1)
    for states, cuts, recomputes, extras in product(
        placements,
        combinations(range(1, view.layers), count - 1),
        product(config.recomputes, repeat=count),
        combinations_with_replacement(extra_warmups, count - 1),
    ):
        layers = [end - start for start, end in pairwise((0, *cuts, view.layers))]
        stages = [
            Stage(
                hosts=view.hosts(state.place, context),
                layers=layers[index],
                tensor=state.place.tensor,
                recompute=recomputes[index],
                extra_warmup=(*extras, 0)[index],
            )
            for index, state in enumerate(states)
        ]
        yield config.plan(stages, **further)


def _pipeline_plans(view: View) -> Iterator[PipelinePlan]:
    configurations = product(view.families(), view.stage_counts, _further_degrees(view))
    for family, stages, further in configurations:
        # A sharded optimizer contradicts `sharding: none`, and the evaluator would reject the plan.
        sharded = family.sharded and further.get("sharding") != "none"
        yield from plans_of(view, family._replace(stages=stages, sharded=sharded), **further)


def _grid_plans(grid: Scattered) -> Iterator[GridPlan]:
    """Yield every assignment of devices to the grid of stages and replicas."""
    # A plan names only the region of each device. `chosen` lists them pipeline by pipeline.
    device_regions = [region.name for region in grid.regions for _ in range(region.devices)]
    for chosen in permutations(device_regions, grid.stages * grid.replicas):
        yield GridPlan(regions=tuple(chosen[stage :: grid.stages] for stage in range(grid.stages)))


def optimum(instance: HeterogeneousTraining) -> float | None:
    """Return the least time; `None` where there is no plan, there are too many, or for a graph."""
    if instance.graph is not None:
        return None

    candidates: Iterator[PipelinePlan | GridPlan]
    if instance.scattered is not None:
        candidates = _grid_plans(instance.scattered)
    elif instance.view.layers > _MAX_LAYERS or instance.view.gpus > _MAX_GPUS:
        return None
    else:
        candidates = _pipeline_plans(instance.view)

    plans: list[PipelinePlan | GridPlan] = list(islice(candidates, MAX_PLANS + 1))
    if len(plans) > MAX_PLANS:
        return None

    evaluations = (evaluate(instance, plan) for plan in set(plans))
    times = [each.objective.value or 0.0 for each in evaluations if not each.violations]
    return min(times, default=None)


def _further_degrees(view: View) -> list[dict[str, Any]]:
    """Return all values of the plan fields that `View.families` does not enumerate."""
    if not view.costs.prices_layouts:  # The simpler cost models support none of these fields.
        return [{}]
    ranges = view.ranges
    values: dict[str, Sequence[Any]] = {
        "context": ranges.contexts,
        "expert": ranges.experts,
        "expert_tensor": ranges.expert_tensors,
        "loss_chunks": ranges.loss_chunks,
    }

    choices = []
    for degrees, sharding in product(product(*values.values()), ranges.shardings):
        fields: dict[str, Any] = dict(zip(values, degrees, strict=True), sharding=sharding)

        # `None` shards over all replicas. FSDP may also shard over a smaller group.
        choices.append(fields | {"shard_group": None})
        if sharding in FSDP:
            choices += [fields | {"shard_group": group} for group in ranges.shard_groups]
    return choices
