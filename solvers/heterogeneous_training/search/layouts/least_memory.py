"""The plan that comes closest to fitting into memory, for the diagnosis of an infeasible job."""

from collections.abc import Iterator
from itertools import islice

import numpy as np

from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.layouts.infeasibility import closest
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.pipeline import PipelineFactory
from planner.models.heterogeneous_training.search_space.placements import Placements, PlacementState
from planner.models.heterogeneous_training.view import View

_PLACEMENTS = 20
"""How many are compared; a single cluster has few."""


def least_memory_plan(view: View) -> PipelinePlan | None:
    """Return a plan with the configuration of the smallest shortfall, or `None` if none is found.

    Each layer goes to the stage that is least full with it, which is exact for equal layers.
    """
    if (nearest := closest(table_of(view))) is None:
        return None
    _, degrees = nearest
    rules = Placements(view, degrees.tensors, degrees.data * degrees.context)

    def completed(*states: PlacementState) -> Iterator[tuple[PlacementState, ...]]:
        """Yield placements depth first, with dead ends, so that their number limits the work."""
        following = list(rules.after(states[-1]) if states else rules.first(degrees.stages))
        if len(states) == degrees.stages or not following:
            yield states
            return
        for state in following:
            yield from completed(*states, state)

    factory, overflows = PipelineFactory(view), {}
    for states in islice(completed(), _PLACEMENTS):
        places = [state.place for state in states]
        if len(places) == degrees.stages and (pipeline := factory.build(degrees, places)):
            layers = pipeline.min_layers.copy()
            for _ in range(view.layers - layers.sum()):
                grown = layers + np.eye(degrees.stages, dtype=int)
                layers = grown[pipeline.stage_costs(grown).overflow.diagonal().argmin()]
            overflows[pipeline.plan(layers)] = pipeline.stage_costs(layers[None]).overflow.max()
    return min(overflows, key=overflows.__getitem__, default=None)
