"""The kinds of stage in the pooled relaxation, and their lowest costs for every range of layers.

A pool is given by the slowest *tier* (class of GPU speed) among the stage's replicas, and by
whether these lie in one *region* (set of well-linked clusters) or span several.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.input.fields import Recompute
from planner.models.heterogeneous_training.view import View

_TINY_BYTES = 1e-30
"""Stands for zero bytes in a denominator."""


class Pool(NamedTuple):
    """The clusters that a stage may use.

    All its replicas are in `members`, and at least one is in `slowest`.
    """

    members: tuple[int, ...]
    slowest: tuple[int, ...]
    """The members in `tier`, which is the slowest tier of any member."""
    tier: int
    spans_regions: bool

    @property
    def rank(self) -> tuple[bool, int]:
        """A key that sorts each pool after the pools whose members it includes."""
        return self.spans_regions, self.tier


class StageKind(NamedTuple):
    """The type of a stage: everything but its layers."""

    pool: Pool
    tensor: int
    recompute: Recompute


class StageTables(NamedTuple):
    """The lowest costs of a stage with the layers from `start` to before `end`.

    All arrays are `[kind, start, end]`. Times are in seconds, and infinite where the stage cannot
    run or does not fit into memory.
    """

    work: FloatArray
    """Both passes of a micro-batch."""
    forward: FloatArray
    backward: FloatArray
    update: FloatArray
    """The step of an optimizer that is not sharded."""
    parameters: FloatArray
    depth: FloatArray
    """The most micro-batches in flight that fit into memory."""


def stage_tables(
    view: View, kinds: list[StageKind], micro_batch: int, state_bytes: float
) -> StageTables:
    """Return the lowest costs of every kind of stage for every range of layers.

    `state_bytes` is the bytes of weight, gradient and optimizer state per parameter.
    """
    size = view.layers + 1
    lowest_costs = np.full((5, len(kinds), size, size), np.inf)  # All fields but `depth`.
    depth = np.zeros((len(kinds), size, size))

    # A stage waits for its replica in `pool.slowest`, at best on the cheapest cluster there.
    for index, kind in enumerate(kinds):
        for cluster in kind.pool.slowest:
            if view.cannot_run(cluster, kind.tensor, micro_batch):
                continue
            costs, in_flight = _costs_on(view, cluster, kind, micro_batch, state_bytes)
            lowest_so_far = lowest_costs[:, index]
            lowest_costs[:, index] = np.minimum(lowest_so_far, costs)
            depth[index] = np.maximum(depth[index], in_flight)

    return StageTables._make([*lowest_costs, depth])


def _costs_on(
    view: View, cluster: int, kind: StageKind, micro_batch: int, state_bytes: float
) -> tuple[FloatArray, FloatArray]:
    """Return the costs of a stage on one cluster, and how many micro-batches fit into memory.

    The costs are `[field, start, end]`, for the fields of `StageTables` before `depth`.
    """
    size = view.layers + 1
    start, end = np.ogrid[:size, :size]

    layers = view.layer_costs(cluster, kind.tensor, micro_batch, kind.recompute)
    work, forward, backward, update, parameters, activations = _range_sums(
        [
            layers.forward + layers.backward,
            layers.forward,
            layers.backward,
            layers.update,
            layers.parameters,
            layers.kept,  # Bytes of activations per micro-batch in flight.
        ]
    )
    if view.sailor_fits:
        # The instance uses the cost model of the planner Sailor, which counts the update of a
        # stage's first layer only. The appended 0 is for the last `start`, which has no layer.
        update = np.broadcast_to(np.append(layers.update, 0)[start], work.shape)

    # The micro-batches whose activations fit beside the state and the buffers that every stage
    # needs (`workspace`); 0 for an empty range.
    usable_memory = view.memory_limit(cluster, kind.tensor) - layers.workspace
    free_memory = usable_memory - parameters * state_bytes
    in_flight = np.where(end > start, free_memory / np.maximum(activations, _TINY_BYTES), 0)

    costs = [work, forward, backward, update, parameters]
    return np.where(in_flight >= 1, costs, np.inf), in_flight


def _range_sums(per_layer: list[FloatArray]) -> FloatArray:
    """Return the sums of some quantities over each range of layers, as `[quantity, start, end]`.

    For layers with the values 2, 3 and 4, the entry for start = 1 and end = 3 is 3 + 4.
    """
    before_layer = np.insert(np.cumsum(per_layer, axis=1), 0, 0, axis=1)
    size = before_layer.shape[1]
    start, end = np.ogrid[:size, :size]
    return np.asarray(before_layer[:, end] - before_layer[:, start])
