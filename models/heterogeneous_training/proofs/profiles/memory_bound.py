"""Bounds from the memory that the stages need to hold all layers, for per-layer costs.

`MemoryBounds` is a quick test, which counts every layer as the smallest. `memory_shortfalls` uses
the real layers, and says how many bytes are lacking. Both are valid for every placement.
"""

import functools

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.proofs.profiles.families import (
    Runners,
    runners_of,
    without_dp,
)
from planner.models.heterogeneous_training.view import Configuration, View

_TINY_BYTES = 1e-30
"""A lower limit on divisors, which avoids a division by zero."""
_LAYER_COUNT_TOLERANCE = 1e-9
"""Added before a number of layers is rounded down, so that rounding errors lose no layer."""


class MemoryBounds:
    """The layers that fit into memory, with a cache that families of different DP degrees share."""

    def __init__(self, view: View) -> None:
        self.view = view
        self._cached_layer_memory = functools.cache(self._layer_memory)

    def max_layers(self, family: Configuration, runners: Runners, stages: int) -> FloatArray:
        """Return how many of the smallest layers 1, 2, ..., `stages` stages can hold in memory."""
        view = self.view
        parameters, activations, free_memory = self._cached_layer_memory(
            runners, without_dp(family)
        )

        # The k-th stage from the end holds k micro-batches in flight.
        batches = view.batches(family.data, family.micro_batch)
        in_flight = np.minimum(np.arange(1, stages + 1), batches)

        state = parameters * view.state_bytes(family.data, family.sharded)
        layer_bytes = np.maximum(state + in_flight * activations, _TINY_BYTES)  # [option, k]

        # Each stage takes the runner and the recomputation (axis 0) with which it holds most.
        layers_by_option = np.floor(free_memory / layer_bytes + _LAYER_COUNT_TOLERANCE)
        stage_layers = layers_by_option.max(axis=0, initial=0)

        # Every stage needs a layer.
        total_layers: FloatArray = np.where(stage_layers > 0, stage_layers.cumsum(), 0)
        return total_layers

    def _layer_memory(self, runners: Runners, family: Configuration) -> FloatArray:
        """Return the smallest layer's parameters, its activation bytes, and the free memory.

        Each of the three is `[option, 1]`, where an option is a runner with a recomputation.
        """
        view = self.view

        options = []
        for cluster, tensor in runners:
            for recompute in family.recomputes:
                costs = view.layer_costs(cluster, tensor, family.micro_batch, recompute)
                parameters = costs.parameters.min()
                min_activations = costs.kept.min()
                free_memory = view.memory_limit(cluster, tensor) - costs.workspace
                options.append((parameters, min_activations, free_memory))
        return np.array(options).T[..., None]


def memory_shortfalls(view: View, family: Configuration, stages: int) -> FloatArray:
    """Return for 1, 2, ..., `stages` stages a lower bound on the bytes that the fullest GPU lacks.

    This is a min-max partition of the layers by dynamic programming, in which every stage may take
    the runner and the recomputation that suit it best. A negative value proves nothing.
    """
    batches = view.batches(family.data, family.micro_batch)
    state_bytes = view.state_bytes(family.data, family.sharded)
    start, end = np.ogrid[: view.layers + 1, : view.layers + 1]

    # For each option and each range of layers `[start, end]`: the bytes over the limit without
    # activations, and the activations of one micro-batch.
    options = []
    for cluster, tensor in runners_of(view, family):
        for recompute in family.recomputes:
            costs = view.layer_costs(cluster, tensor, family.micro_batch, recompute)
            resident_sums = np.cumsum([0, *(costs.parameters * state_bytes)])
            activation_sums = np.cumsum([0, *costs.kept])

            resident = resident_sums[end] - resident_sums[start] + costs.workspace
            excess = resident - view.memory_limit(cluster, tensor)
            excess = np.where(end > start, excess, np.inf)
            options.append((excess, activation_sums[end] - activation_sums[start]))

    # `suffix_excess[layer]` is the smallest possible excess of the fullest stage, if the last
    # `stage_count` stages hold the layers from this one on. Zero stages must hold no layers.
    suffix_excess = np.full(view.layers + 1, np.inf)
    suffix_excess[-1] = -np.inf

    shortfalls = []
    for stage_count in range(1, stages + 1):
        in_flight = min(stage_count, batches)
        by_option = [excess + in_flight * activations for excess, activations in options]
        stage_excess = np.min(by_option, axis=0)  # [start, end]

        # The new stage ends where the later ones start, at the best such layer.
        suffix_excess = np.maximum(stage_excess, suffix_excess).min(axis=1)
        shortfalls.append(suffix_excess[0])
    return np.array(shortfalls)
