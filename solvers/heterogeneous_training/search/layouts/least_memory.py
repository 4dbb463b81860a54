"""The plan that comes closest to fitting into memory, for the diagnosis of an infeasible job.

It takes the parallelism degrees with the smallest lower bound on the missing memory, tries a few
placements of their stages on GPUs, and divides the layers greedily on each.
"""

from collections.abc import Iterator
from itertools import islice

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.layouts.infeasibility import closest
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.factory import PipelineFactory
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.view import View

_MAX_PLACEMENTS = 20
"""How many placements are compared. A single cluster has few."""


def least_memory_plan(view: View) -> PipelinePlan | None:
    """Return the plan found whose fullest GPU overflows least, or `None` if none can run."""
    # The table lists all choices of degrees, and `closest` picks the one that lacks least memory.
    nearest = closest(table_of(view))
    if nearest is None:
        return None

    _, degrees = nearest
    replicas_per_stage = degrees.data * degrees.context
    rules = Placements(view, degrees.tensors, replicas_per_stage)
    factory = PipelineFactory(view)

    overflows = {}
    for states in islice(_placements(rules, degrees.stages), _MAX_PLACEMENTS):
        if len(states) < degrees.stages:
            continue
        pipeline = factory.build(degrees, [state.place for state in states])
        if pipeline is not None:
            layers = _partition_by_memory(pipeline)
            # `stage_costs` takes a batch of partitions, with the shape [partition, stage].
            excess = pipeline.stage_costs(layers[None]).excess_memory
            overflows[pipeline.plan(layers)] = excess.max()

    return min(overflows, key=overflows.__getitem__, default=None)


def _placements(
    rules: Placements, stages: int, prefix: tuple[PlacementState, ...] = ()
) -> Iterator[tuple[PlacementState, ...]]:
    """Yield the placements that extend a prefix of stages, depth first.

    Dead ends with too few stages are yielded too, so that a limit on the count limits the work.
    """
    following = list(rules.after(prefix[-1]) if prefix else rules.first(stages))
    if len(prefix) == stages or not following:
        yield prefix
        return

    for state in following:
        yield from _placements(rules, stages, (*prefix, state))


def _partition_by_memory(pipeline: PlacedPipeline) -> IntArray:
    """Give each layer to the stage that is least full with it, which is exact for equal layers."""
    layers: IntArray = pipeline.min_layers.copy()
    for _ in range(pipeline.view.layers - layers.sum()):
        grown = layers + np.eye(pipeline.stages, dtype=int)  # Row s has one more layer on stage s.
        overflow_of_grown_stage = pipeline.stage_costs(grown).excess_memory.diagonal()
        layers = grown[overflow_of_grown_stage.argmin()]
    return layers
