"""Exhaustive search of the plans with contiguous stage placement, pruned by lower bounds.

For each configuration that tabulated lower bounds cannot rule out, three choices are enumerated,
one inside the other:

1. The placement: the GPUs of each stage, taken consecutively from one cluster after another.
2. The extra warm-up: the forward passes that each stage adds before its first backward pass.
3. The partition: the number of layers of each stage.

A partition is simulated only if it fits into memory, and if the lower bounds from the critical
paths of its schedule are below the *cutoff*, the iteration time to beat.

The arguments of `effort.spend` estimate the microseconds of the work beside them. The search raises
`SpentError` when the effort is used up.
"""

from collections.abc import Iterator
from itertools import combinations_with_replacement

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.layouts.partitions import partitions_below
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.critical_paths import path_bounds
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.pipeline import Candidate, PlacedPipeline
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.view import View

COST_MODEL_STEPS = 500
"""Effort of one call of the cost formulas."""
_CHUNKS_PER_BATCH = 20_000
"""Partitions are evaluated in batches with about this many chunks, to keep the arrays small."""
_MIN_BATCH_SIZE = 64
_ROUNDING = 1 - 1e-12
"""Lowers a bound, so that rounding errors cannot prune the best plan."""


def faster_layout(view: View, value: float, effort: Effort) -> float | None:
    """Return the seconds of some plan that takes less than `value`, or `None` if there is none."""
    table = table_of(view)
    factory = PipelineFactory(view)

    # The open configurations are those whose lower bounds leave room for a plan below `value`.
    for degrees in table.degrees(table.open_configurations(value)):
        faster = fastest_plan(factory, degrees, value, effort)
        if faster is not None:
            return faster.time
    return None


def fastest_plan(
    factory: PipelineFactory, degrees: Degrees, cutoff: float, effort: Effort
) -> Candidate | None:
    """Return the best plan of a configuration if it takes less than `cutoff`, or else `None`."""
    best = None
    searched_costs: set[bytes] = set()

    # The extra warm-up never rises along the pipeline. The last stage has none, and neither has an
    # interleaved pipeline, in which each stage holds several chunks of layers.
    max_extra_warmup = factory.view.search.extra_warmup if degrees.interleave == 1 else 0
    descending_warmups = range(max_extra_warmup, -1, -1)

    for places in _placements(factory.view, degrees, effort):
        for warmups in combinations_with_replacement(descending_warmups, len(places) - 1):
            calls_before = factory.cost_model_calls
            pipeline = factory.build(degrees, places, (*warmups, 0))
            calls = factory.cost_model_calls - calls_before
            effort.spend(100 + 15 * len(places) + COST_MODEL_STEPS * calls)
            if pipeline is None:
                break  # The placement cannot run with any warm-up.

            # Symmetric placements have identical costs, and only one of them is searched.
            signature = _cost_signature(pipeline)
            if signature in searched_costs:
                continue
            searched_costs.add(signature)

            faster = _fastest_partition(pipeline, cutoff, effort)
            if faster is not None:
                best = faster
                cutoff = faster.time
    return best


def _cost_signature(pipeline: PlacedPipeline) -> bytes:
    """Return a key that is equal for pipelines with the same costs."""
    transfers = pipeline.link_time, pipeline.delay
    arrays = pipeline.part_costs, pipeline.memory_limit, *transfers, pipeline.depths
    return b"".join(array.tobytes() for array in arrays)


def _placements(view: View, degrees: Degrees, effort: Effort) -> Iterator[list[Place]]:
    """Yield every contiguous stage placement; under quotas, some of them twice."""
    for gpus in reversed(view.supplies):
        yield from _fillings(view, degrees, gpus, effort)


def _fillings(
    view: View, degrees: Degrees, gpus: list[int], effort: Effort
) -> Iterator[list[Place]]:
    """Yield the contiguous placements on `gpus`, by depth-first search over their first stages."""
    # Each context-parallel rank counts as a replica here. `tensors` has the smallest degree first.
    rules = Placements(view, degrees.tensors, degrees.data * degrees.context, gpus=gpus)
    limits = view.rules.limits[degrees.stages] if view.rules else None
    min_stage_gpus = degrees.tensors[0] * rules.data

    stack: list[list[PlacementState]] = [[]]
    while stack:
        placed = stack.pop()
        if len(placed) == degrees.stages:
            entered_mask = placed[-1].entered_mask
            omits_required_cluster = view.search.every_cluster and rules.unused(entered_mask)
            if not omits_required_cluster:
                yield [state.place for state in placed]
            continue

        next_states = rules.after(placed[-1]) if placed else rules.first(degrees.stages)
        later_stages = degrees.stages - len(placed) - 1
        for state in next_states:
            effort.spend(15)
            if limits:
                parts = ((part.cluster, part.replicas) for part in state.place.parts)
                if not limits.allows_stage(len(placed), state.place.tensor, parts):
                    continue

            # Later stages can use the clusters not yet entered, and the GPUs that follow this
            # stage in each cluster where it has a part.
            free_gpus = sum(rules.gpus[cluster] for cluster in rules.unused(state.entered_mask))
            for cluster, first_gpu, replicas in state.place.parts:
                free_gpus += rules.gpus[cluster] - first_gpu - replicas * state.place.tensor

            if free_gpus >= min_stage_gpus * later_stages:
                stack.append([*placed, state])


def _fastest_partition(pipeline: PlacedPipeline, cutoff: float, effort: Effort) -> Candidate | None:
    """Return the best layer partition of a pipeline if it is below `cutoff`, or else `None`."""
    # The effort grows with the cost tables, which are `[recomputation, cluster, stage]`.
    cost_table = pipeline.handoff
    effort.spend(150 + 20 * cost_table.size)
    partitions = partitions_below(pipeline, cutoff)

    batch_size = max(_CHUNKS_PER_BATCH // (pipeline.stages * pipeline.chunks), _MIN_BATCH_SIZE)
    recomputations, clusters, _ = cost_table.shape
    best = None

    for start in range(0, len(partitions), batch_size):
        layers = partitions[start : start + batch_size]  # [partition, stage]
        effort.spend(300 + layers.size * (3 + pipeline.chunks) * recomputations * clusters // 16)

        # The excess memory and the bounds have the partitions as last axis.
        costs = pipeline.stage_costs(layers)
        fits_memory = (costs.excess_memory <= 0).all(axis=0)
        may_be_faster = path_bounds(pipeline, costs).max(axis=0) * _ROUNDING < cutoff
        survives = fits_memory & may_be_faster
        if not survives.any():
            continue

        effort.spend(pipeline.simulation_steps(int(survives.sum())))
        times = pipeline.simulate(costs.take(survives), tick=lambda: effort.spend(0))
        if times.min() < cutoff:
            cutoff = float(times.min())
            best = Candidate(cutoff, pipeline, layers[survives][times.argmin()])
    return best
