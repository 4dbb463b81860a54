"""Exhaustive search of the plans with contiguous stage placement, pruned by lower bounds.

For each configuration that the period bound leaves open, placements are enumerated depth first,
then warm-up depths and layer partitions. A partition is simulated only if it fits into memory and
its critical paths beat the cutoff. This both finds and verifies an `ExhaustionCertificate`.

The arguments of `effort.spend` estimate the microseconds of the work beside them.
"""

from collections.abc import Iterator
from itertools import combinations_with_replacement

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.network import Place
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.layouts.partitions import partitions_below
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.pipeline import (
    Candidate,
    PipelineFactory,
    PlacedPipeline,
)
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.view import View

COST_MODEL_STEPS = 500
"""Effort of one call of the cost formulas."""
_CHUNKS_PER_BATCH = 20_000
"""Limits the size of the arrays."""


def faster_layout(view: View, value: float, effort: Effort) -> float | None:
    """Return the seconds of a plan that takes less than `value`, or `None`; raises `SpentError`."""
    table, factory = table_of(view), PipelineFactory(view)
    for degrees in table.degrees(table.open_configurations(value)):
        if faster := fastest_plan(factory, degrees, value, effort):
            return faster.time
    return None


def fastest_plan(
    factory: PipelineFactory, degrees: Degrees, cutoff: float, effort: Effort
) -> Candidate | None:
    """Return the best plan of a configuration below a cutoff, or `None`; raises `SpentError`."""
    best, seen = None, set[bytes]()
    max_extra_warmup = factory.view.search.extra_warmup if degrees.interleave == 1 else 0
    extra_depths = range(max_extra_warmup, -1, -1)  # Non-increasing along the pipeline.
    for places in _placements(factory.view, degrees, effort):
        for extras in combinations_with_replacement(extra_depths, len(places) - 1):
            calls_before = factory.cost_model_calls
            pipeline = factory.build(degrees, places, (*extras, 0))
            calls = factory.cost_model_calls - calls_before
            effort.spend(100 + 15 * len(places) + COST_MODEL_STEPS * calls)
            if pipeline is None:
                break
            # Symmetric placements have identical costs, and only one of them is searched.
            transfers = pipeline.busy, pipeline.delay
            arrays = pipeline.part_costs, pipeline.memory_limit, *transfers, pipeline.depths
            if (signature := b"".join(array.tobytes() for array in arrays)) not in seen:
                seen.add(signature)
                best = _fastest_partition(pipeline, best.time if best else cutoff, effort) or best
    return best


def _placements(view: View, degrees: Degrees, effort: Effort) -> Iterator[list[Place]]:
    """Yield every contiguous stage placement, depth first."""
    rules = Placements(view, degrees.tensors, degrees.data * degrees.context)
    min_stage_gpus = degrees.tensors[0] * rules.data
    stack: list[list[PlacementState]] = [[]]
    while stack:
        states = stack.pop()
        if len(states) == degrees.stages:
            if not (view.search.every_cluster and rules.unused(states[-1].entered)):
                yield [state.place for state in states]
            continue
        for state in rules.after(states[-1]) if states else rules.first(degrees.stages):
            effort.spend(15)
            tensor, parts, _ = state.place
            free_gpus = sum(rules.gpus[cluster] for cluster in rules.unused(state.entered))
            for cluster, first, replicas in parts:
                free_gpus += rules.gpus[cluster] - first - replicas * tensor
            if free_gpus >= min_stage_gpus * (degrees.stages - len(states) - 1):
                stack.append([*states, state])


def _fastest_partition(pipeline: PlacedPipeline, cutoff: float, effort: Effort) -> Candidate | None:
    """Return the best layer partition of a pipeline below a cutoff, or `None`."""
    effort.spend(150 + 20 * pipeline.handoff.size)
    partitions, best = partitions_below(pipeline, cutoff), None
    batch_size = max(_CHUNKS_PER_BATCH // (pipeline.stages * pipeline.chunks), 64)
    for start in range(0, len(partitions), batch_size):
        layers = partitions[start : start + batch_size]
        variants = pipeline.handoff[:, :, 0].size
        effort.spend(300 + layers.size * (3 + pipeline.chunks) * variants // 16)
        costs = pipeline.stage_costs(layers)
        survives = (costs.overflow <= 0).all(axis=0)
        survives &= pipeline.path_bounds(costs).max(axis=0) * (1 - 1e-12) < cutoff
        if survives.any():
            effort.spend(pipeline.simulation_steps(int(survives.sum())))
            times = pipeline.simulate(costs.take(survives), lambda: effort.spend(0))
            if times.min() < cutoff:
                cutoff = float(times.min())
                best = Candidate(cutoff, pipeline, layers[survives][times.argmin()])
    return best
