"""Verification of a bound for a layer graph, by dynamic programming over its downsets.

A stage holds the layers between two nested downsets (cuts). All its combinations of layer variants
are enumerated. The program minimises the devices needed if every stage is faster than the claimed
bound; the claim holds if these are more than the graph has. No search code is used.
"""

import math
from collections.abc import Iterator
from itertools import combinations, product

import numpy as np

from planner.models.heterogeneous_training.costs.graph import layer_seconds, sync_seconds
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph
from planner.models.heterogeneous_training.proofs.effort import Effort


def _feasible_data_degrees(
    graph: LayerGraph, names: frozenset[str], tensor: int, value: float, effort: Effort
) -> Iterator[tuple[int, float]]:
    """Yield each data degree that beats `value`, with the most micro-batches in flight."""
    # The least time for each total of weights, activations and fixed memory.
    sums = {(0.0, 0.0, 0.0): 0.0}
    for name in sorted(names):
        before, sums = sums, {}
        for variant in graph.variants.get((name, tensor), {}).values():
            effort.spend(2 + len(before))
            seconds = layer_seconds(graph, name, variant, names)
            for (weights, kept, held), time in before.items():
                key = weights + variant.weights, kept + variant.activations, held + variant.memory
                if key[1] + key[2] <= graph.memory_limit and time + seconds < sums.get(
                    key, math.inf
                ):
                    sums[key] = time + seconds
    if sums:
        total_weights, activations, fixed = np.array(list(sums)).T
        times = np.array(list(sums.values()))
        depths = np.floor((graph.memory_limit - fixed) / np.maximum(activations, 1e-30))
        for data in (data for data in graph.datas if data * tensor <= graph.devices):
            effort.spend(6 + len(sums) // 100)
            feasible_depths = depths[
                (times + sync_seconds(graph, data) * total_weights) / data < value
            ]
            if len(feasible_depths):
                yield data, float(feasible_depths.max())


def has_faster_graph(graph: LayerGraph, value: float, effort: Effort) -> bool:
    """Return whether a plan takes less than `value` per micro-batch."""
    cuts, tensors = graph.cuts(), {tensor for _, tensor in graph.variants}
    size = min(graph.devices, graph.micro_batches) + 1
    # The fewest devices for the layers behind a cut, by the replicas of all their stages.
    fewest = {cut: np.full(size, np.inf) for cut in cuts}
    fewest[cuts[-1]][0] = 0
    for (end, start), tensor in product(combinations(reversed(cuts), 2), tensors):
        if start < end and fewest[end].min() + tensor <= graph.devices:
            for data, depth in _feasible_data_degrees(graph, end - start, tensor, value, effort):
                devices = fewest[start][data : int(min(data * depth + 1, size))]
                np.minimum(devices, fewest[end][: len(devices)] + data * tensor, out=devices)
    return bool(fewest[cuts[0]].min() <= graph.devices)
