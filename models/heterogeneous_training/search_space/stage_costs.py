"""The array layouts of the costs of pipeline stages, in seconds and bytes.

`StageCoefficients` has the costs of each part of the model on the GPUs of one stage. From these, a
`PlacedPipeline` computes the `StageCosts` of many *partitions*, which say how many layers each
stage has. The array axis `turn` lists the chunks of a stage, and the axis `plan` the partitions.
"""

from typing import NamedTuple

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING

METRICS = FORWARD, BACKWARD, SYNC, UPDATE, RESIDENT, ACTIVATIONS = range(6)
"""The times of both passes, of gradient synchronisation and of the optimizer step, then the bytes
of state and buffers, and the bytes per micro-batch in flight."""

OVERHEAD = EMBEDDING - 1
"""A pseudo-part for the costs that every stage has once: workspace and synchronisation latency.
Like `EMBEDDING` and `OUTPUT`, it is a negative index, from the end of the `part` axis."""
LAYER_KINDS = slice(0, OVERHEAD)


class StageCoefficients(NamedTuple):
    """The costs of each part of the model on the GPUs of one stage.

    The axes of the arrays are:

    - `recomputation`: the choices in `Degrees.recomputes`.
    - `cluster`: the clusters that the stage spans. It runs at the pace of the slowest.
    - `part`: each `kind` of layer (such as dense and MoE), then `OVERHEAD`, `EMBEDDING`, `OUTPUT`.
    - `metric`: the `METRICS`.
    """

    parts: FloatArray
    """`[recomputation, cluster, part, metric]`."""
    handoff: FloatArray
    """Overhead of each pass of a chunk, as `[recomputation, cluster]`."""
    sent: float
    """Bytes to the next stage, per micro-batch."""
    memory_limit: float


class StageCosts(NamedTuple):
    """The costs of many partitions on one placement, as `[stage, plan]` unless noted."""

    forward: FloatArray
    backward: FloatArray
    """The time of a micro-batch's passes through each chunk, as `[turn, stage, plan]`."""
    closing: FloatArray
    """The time to *close* an iteration: gradient synchronisation and optimizer step."""
    excess_memory: FloatArray
    """Memory over the limit as a share of it; at most 0 where the stage fits."""
    recompute: IntArray
    """Index of the lightest recomputation that fits, which is also the fastest."""

    def take(self, plans: IntArray | BoolArray) -> "StageCosts":
        """Return the costs of the given plans."""
        return StageCosts._make(values[..., plans] for values in self)
