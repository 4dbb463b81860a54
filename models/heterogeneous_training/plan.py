"""Plan schemas: a pipeline over clusters, a grid of scattered devices, or the stages of a graph.

`PipelinePlan` is defined in `input/pipeline_plan.py`, because an instance's `measurements` hold
such plans.
"""

from typing import Literal

from pydantic import Field

from planner.models.base.artefacts import Plan
from planner.models.base.record import Name, Record
from planner.models.heterogeneous_training.input.machines import Degree
from planner.models.heterogeneous_training.input.pipeline_plan import (
    PipelinePlan,
)


class GridPlan(Plan):
    """The region of the device for each stage (row) and replica (column)."""

    kind: Literal["grid"] = "grid"
    regions: tuple[tuple[Name, ...], ...]


class GraphStage(Record):
    """Layers of a graph on `data` times `tensor` devices."""

    tensor: Degree = 1
    data: Degree = 1
    layers: dict[Name, Name] = Field(min_length=1)
    """The chosen variant of each layer."""


class GraphPlan(Plan):
    """Stages in the order of the forward pass, each with its own degrees."""

    kind: Literal["graph"] = "graph"
    stages: tuple[GraphStage, ...] = Field(min_length=1, max_length=512)


PLANS = (PipelinePlan, GridPlan, GraphPlan)
AnyPlan = PipelinePlan | GridPlan | GraphPlan


def chunk_layers(plan: PipelinePlan) -> list[int]:
    """Return the layers of every chunk in the order of the model; chunk c is on stage c mod p."""
    # A stage's layers are divided evenly among its chunks, and the first ones take the remainder.
    chunks = plan.interleave
    counts = [
        (stage.layers + chunks - 1 - turn) // chunks
        for turn in range(chunks)
        for stage in plan.stages
    ]

    # If the first stage has an empty chunk, that must be its first, which holds the embedding.
    if plan.stages[0].layers < chunks:
        of_first_stage = slice(None, None, len(plan.stages))
        counts[of_first_stage] = counts[of_first_stage][::-1]
    return counts
