"""A plan on its GPUs, before it is priced: the input and the output of a stage's cost model."""

import math
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import NamedTuple

from planner.models.costs.parts import Memory, Moment
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.layers import LayerCosts
from planner.models.heterogeneous_training.costs.network import Ring
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.plan import chunk_layers
from planner.models.heterogeneous_training.view import View


class Pass(NamedTuple):
    """A forward or backward pass of a chunk, and when its result leaves and arrives; seconds."""

    chunk: int
    batch: int
    is_forward: bool
    start: float
    end: float
    sent: float
    arrival: float


@dataclass
class StageCosts:
    """Seconds and bytes of one stage; `forward` and `backward` per chunk and micro-batch."""

    forward: list[float]
    backward: list[float]
    collectives: float
    update: float
    output: list[float]
    """Bytes that a tensor group sends after each chunk."""
    depth: int
    """Forward passes before the first backward pass, whose activations are held at once."""
    state: float
    activations: float
    memory: float
    memory_limit: float
    sync: float = math.inf
    ring: Ring | None = None
    breakdown: Memory | None = None
    """Of `memory`, under cost model 2."""
    peak_moment: Moment | None = None
    """`None` where `memory` is the sum of all terms."""
    headroom: float = 0.0
    """What the expert load would add to `memory`; `Iteration` takes it off `memory_limit`."""
    whole_limit: float = math.inf
    """`memory_limit` before that."""
    passes: list[Pass] = field(default_factory=list)

    @property
    def work(self) -> float:
        """Seconds per micro-batch."""
        return sum(self.forward) + sum(self.backward)


class PlacedPlan:
    """The GPUs, layers and layout of each stage of a well-formed plan."""

    def __init__(self, view: View, plan: PipelinePlan) -> None:
        self.view, self.plan, self.places = view, plan, view.places(plan)
        self.batches = view.batches(plan.data, plan.micro_batch)
        self.spans = list(pairwise(accumulate(chunk_layers(plan), initial=0)))
        """The range of layers of each chunk."""
        self.scaling = view.corrections.scaling(self.places)
        self.degrees = Degrees.of(plan)
        self.trials = self.scaling.trials_of(plan)
        training = view.uncorrected.training if self.trials else view.training
        self.layouts = [
            self.degrees.layout(training, stage.tensor, stage.recompute) for stage in plan.stages
        ]
        self.sharing = view.shared_rings.sharing(self.places)
        """How many stages share the trunks and NICs that the gradients of each stage cross."""

    def depth(self, index: int) -> int:
        """Return the forward passes of a stage before its first backward pass."""
        plan = self.plan
        depth = usual_depth(index, len(plan.stages), plan.interleave)
        depth += plan.stages[index].extra_warmup
        return int(depth if self.view.sailor_fits else min(depth, self.batches * plan.interleave))

    def layers_of(self, index: int) -> list[int]:
        """Return the layers of all chunks of a stage."""
        return [layer for span in self.spans[index :: len(self.places)] for layer in range(*span)]

    def replica_costs(self, index: int) -> list[LayerCosts]:
        """Return the per-layer costs on each cluster of a stage."""
        place, plan = self.places[index], self.plan
        choices = place.tensor, plan.micro_batch, plan.stages[index].recompute
        return [self.view.layer_costs(part.cluster, *choices) for part in place.parts]
