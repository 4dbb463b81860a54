"""Verification of a bound for a layer graph, by dynamic programming over its downsets.

The model is Piper's (Tarnawski et al. 2021): the slowest stage sets the time per micro-batch. Each
stage has its own data and tensor degree, and each layer runs in one of several *variants*, which
trade time against memory.

A downset, or *cut*, is a set of layers that contains the inputs of all its members. A stage holds
the layers between two nested cuts. The program computes the fewest devices with which every stage
is faster than the claimed bound. The claim holds if the graph has fewer devices than that. No code
of the search is used.

A stage holds a micro-batch in flight for each replica of itself and of the later stages. The
program therefore builds the pipeline from its end, and tracks the sum r of these data degrees.
"""

import math
from collections.abc import Iterator
from itertools import combinations

import numpy as np

from planner.models.heterogeneous_training.costs.graph import layer_seconds, sync_seconds
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph
from planner.models.heterogeneous_training.proofs.effort import Effort


def has_faster_graph(graph: LayerGraph, value: float, effort: Effort) -> bool:
    """Return whether a plan takes less than `value` seconds per micro-batch."""
    cuts = graph.cuts()  # Every cut comes after its subsets.
    tensors = {tensor for _, tensor in graph.variants}  # Its keys are (layer, tensor degree).

    # Every replica needs a device, and the first stage holds r micro-batches of the step's total.
    max_replicas = min(graph.devices, graph.micro_batches)

    # `min_devices[cut][r]` is the fewest devices for the layers after a cut, if the data degrees
    # of their stages add up to r. The last cut contains all layers, and the first cut none.
    min_devices = {cut: np.full(max_replicas + 1, np.inf) for cut in cuts}
    min_devices[cuts[-1]][0] = 0

    # Prepend the stage with the layers `end - start` to the best stages after `end`.
    for end, start in combinations(reversed(cuts), 2):
        if not start < end:  # Cuts are sets, so this tests for a proper subset.
            continue

        for tensor in tensors:
            if min_devices[end].min() + tensor > graph.devices:
                continue

            for data, max_in_flight in _data_degrees(graph, end - start, tensor, value, effort):
                # Each replica holds ceil(r / data) micro-batches, so its memory requires
                # r <= data * max_in_flight. For each such r from `data` on, entry r of `start`
                # becomes at most entry r - data of `end`, plus the devices of this stage.
                stop = int(min(data * max_in_flight + 1, max_replicas + 1))
                best = min_devices[start][data:stop]  # A view, which is updated in place.
                with_stage = min_devices[end][: len(best)] + data * tensor
                np.minimum(best, with_stage, out=best)

    return bool(min_devices[cuts[0]].min() <= graph.devices)


def _data_degrees(
    graph: LayerGraph, layers: frozenset[str], tensor: int, value: float, effort: Effort
) -> Iterator[tuple[int, float]]:
    """Yield each data degree at which a stage with these layers is faster than `value`.

    Each comes with the most micro-batches that a replica can then hold in flight.
    """
    time_by_memory = _variant_combinations(graph, layers, tensor, effort)
    if not time_by_memory:
        return

    # These arrays have one entry for each combination of variants.
    weights, activations, fixed_memory = np.array(list(time_by_memory)).T
    times = np.array(list(time_by_memory.values()))

    # A replica needs fixed_memory + in_flight * activations bytes. 1e-30 avoids dividing by zero.
    in_flight = np.floor((graph.memory_limit - fixed_memory) / np.maximum(activations, 1e-30))

    for data in graph.datas:  # The data degrees that divide the number of micro-batches.
        if data * tensor > graph.devices:
            continue

        effort.spend(6 + len(time_by_memory) // 100)  # In steps of about a microsecond.

        # `sync_seconds` is the all-reduce time per byte of weights and micro-batch. The replicas
        # take micro-batches in turn, which divides the stage's time by `data`.
        is_fast_enough = (times + sync_seconds(graph, data) * weights) / data < value
        feasible_in_flight = in_flight[is_fast_enough]
        if len(feasible_in_flight):
            yield data, float(feasible_in_flight.max())


def _variant_combinations(
    graph: LayerGraph, layers: frozenset[str], tensor: int, effort: Effort
) -> dict[tuple[float, float, float], float]:
    """Return the shortest time of a stage, by its bytes of weights, activations and fixed memory.

    This covers all combinations of the layers' variants that leave memory for one micro-batch.
    """
    time_by_memory = {(0.0, 0.0, 0.0): 0.0}
    for layer in sorted(layers):
        without_layer = time_by_memory
        time_by_memory = {}

        for variant in graph.variants.get((layer, tensor), {}).values():
            effort.spend(2 + len(without_layer))

            # This includes the layer's transfers to and from layers outside the stage.
            layer_time = layer_seconds(graph, layer, variant, layers)

            for (weights, activations, fixed_memory), time in without_layer.items():
                activations += variant.activations
                fixed_memory += variant.memory
                if activations + fixed_memory > graph.memory_limit:
                    continue

                key = weights + variant.weights, activations, fixed_memory
                if time + layer_time < time_by_memory.get(key, math.inf):
                    time_by_memory[key] = time + layer_time
    return time_by_memory
