"""Upper bounds on the layers that fit into the memory of a pipeline stage.

The pipeline has p stages, m micro-batches, and v chunks (virtual stages) per stage. Earlier stages
hold more chunks in flight, so the bounds depend on the *position*: a run of consecutive stages. To
count unequal layers together, each kind of layer has a *weight*, and the bounds are on the total.

Arrays are `[type of slot, cluster, variant, part or position, configuration]`. The parts are the
kinds of layer, the embedding and the output layer.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import BestCaseCosts
from planner.models.heterogeneous_training.proofs.layouts.slots.cost_arrays import (
    LAYER_PARTS,
    PART_AXIS,
    TINY,
    per_weight,
)
from planner.models.heterogeneous_training.proofs.layouts.slots.positions import (
    Positions,
    end_costs,
)
from planner.models.heterogeneous_training.search_space.families import Configurations

_ROUNDING = 1e-9
"""Keeps a quotient that should be an integer from being rounded down to the one below."""


class Memory(NamedTuple):
    """The memory for layers at each position, and the bytes that each kind of layer needs."""

    available: FloatArray
    """The bytes that are left for layers; negative where a stage cannot run."""
    resident: FloatArray
    """The bytes of a layer's state and buffers."""
    activations: FloatArray
    """The bytes that a layer keeps for one micro-batch."""
    depth: IntArray
    """Chunks in flight, as `[position, configuration]`; each counts as the stage's largest."""


def stage_memory(
    costs: BestCaseCosts, positions: Positions, configs: Configurations, batches: IntArray
) -> Memory:
    """Return the memory that remains for layers, given the chunks in flight at each position."""
    # A stage with d stages after it holds d + 1 chunks in plain 1F1B, and 2 d + (v - 1) p + 1 with
    # interleaving, but never more than the m v of an iteration.
    # `min_downstream` is the smallest d among the stages of a position.
    chunks = configs.interleave
    interleaved_depth = 2 * positions.min_downstream + (chunks - 1) * configs.stages + 1
    depth = np.where(chunks == 1, positions.min_downstream + 1, interleaved_depth)
    depth = np.minimum(depth, batches * chunks)

    # A negative amount rules out the slots on which a stage cannot run.
    free_memory = np.where(costs.is_possible, costs.free_memory, -1)[:, :, :, None]

    # `end_costs` charges the embedding to the first position, and the output layer to the last.
    available = free_memory - end_costs(costs.resident, positions)

    # The embedding keeps activations for each micro-batch in flight, of which there are at most m.
    available -= end_costs(costs.activations, positions, embeddings=np.minimum(depth, batches))
    return Memory(available, costs.resident[LAYER_PARTS], costs.activations[LAYER_PARTS], depth)


def memory_capacity(
    memory: Memory, weights: FloatArray, chunks: IntArray, *, is_integral: bool
) -> FloatArray:
    """Return the most weight of layers that fits; `is_integral` says that weights are 0 or 1."""
    with_even_chunks = _capacity_of_even_chunks(memory, weights, chunks)
    if not is_integral:
        return with_even_chunks
    with_whole_layers = _capacity_of_whole_layers(memory, weights, chunks)
    return np.asarray(np.minimum(with_whole_layers, with_even_chunks))


def _capacity_of_even_chunks(memory: Memory, weights: FloatArray, chunks: IntArray) -> FloatArray:
    """Return the weight that fits if the layers could be divided evenly among the v chunks.

    A layer's activations are then held `depth` / v times.
    """
    # `layer_bytes` is `[..., kind of layer, position, configuration]`.
    activations = memory.activations[..., None, :]
    resident = memory.resident[..., None, :]
    layer_bytes = resident + memory.depth / chunks * activations

    # `per_weight` takes the least ratio of bytes to weight over the kinds of layer (`PART_AXIS`).
    bytes_per_weight = per_weight(layer_bytes, weights[:, None]).squeeze(PART_AXIS)
    return np.asarray(memory.available / np.maximum(bytes_per_weight, TINY))


def _capacity_of_whole_layers(memory: Memory, weights: FloatArray, chunks: IntArray) -> FloatArray:
    """Return how many layers of weight 1 fit, given that a chunk holds whole layers.

    Deal the layers to the v chunks in *rounds*. Each layer needs its resident bytes. Each round,
    even a partial one, adds a layer to the largest chunk, and so `depth` times its activations.

    For example, take v = 2, 10 resident bytes per layer and 30 bytes of activations per round.
    Then 140 bytes hold two full rounds of 50, and a partial round of one layer: 5 layers in all.
    """
    # Every layer counts as the smallest of weight 1. `TINY` avoids a division by zero.
    resident = np.maximum(per_weight(memory.resident, weights), TINY)
    round_activations = memory.depth * per_weight(memory.activations, weights)
    round_bytes = chunks * resident + round_activations
    full_rounds = np.floor(memory.available / round_bytes + _ROUNDING)

    spare_bytes = memory.available - full_rounds * round_bytes - round_activations
    partial_round_layers = np.clip(spare_bytes / resident, 0, chunks - 1)
    return np.asarray(chunks * full_rounds + partial_round_layers)
