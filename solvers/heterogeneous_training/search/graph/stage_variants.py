"""The fastest variants of a pipeline stage's layers within memory: a multiple-choice knapsack.

Each layer of the graph has *variants* that trade time for memory. A stage has the layers `names`,
the tensor degree `tensor` and `data` replicas. Its memory is the fixed bytes (`memory`) of its
variants, plus their `activations` for each micro-batch *in flight*, that is, awaiting its backward
pass. `graph.variants[layer, tensor]` maps names to variants; the key is missing if a layer cannot
run at that degree.

The knapsack is solved by Pareto fronts (Nemhauser and Ullmann 1969).
"""

import functools
import math
from operator import itemgetter

from planner.models.heterogeneous_training.costs.graph import layer_seconds, sync_seconds
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph, Variant
from planner.solvers.contract import Run

Names = tuple[str, ...]
"""The names of a stage's layers, or of the variant that is chosen for each."""
TimedVariants = list[tuple[float, Variant]]
"""The variants of a layer as (seconds per micro-batch, variant), the fastest first."""

_MAX_FRONT = 2_000
"""Most entries of a Pareto front. A larger one is thinned, which may lose the optimum."""


class StageVariants:
    """Chooses the variants of stages.

    Each of `max_in_flight`, `layer_variants`, `stage_variants` and `fastest_variants` is a cached
    form of the private method of that name.
    """

    def __init__(self, graph: LayerGraph, run: Run) -> None:
        self.graph = graph
        self.run = run
        self.has_thinned = False
        """Whether a knapsack's Pareto front has been thinned, which may have lost a plan."""

        self.min_bytes = {
            key: (
                min(variant.memory for variant in variants.values()),
                min(variant.activations for variant in variants.values()),
            )
            for key, variants in graph.variants.items()
        }
        """By layer and tensor degree: the least fixed bytes, and activations per micro-batch."""

        self.max_in_flight = functools.lru_cache(200_000)(self._max_in_flight)
        self.layer_variants = functools.lru_cache(20_000)(self._layer_variants)
        self.stage_variants = functools.lru_cache(20_000)(self._stage_variants)
        self.fastest_variants = functools.lru_cache(200_000)(self._fastest_variants)

    def _max_in_flight(self, names: Names, tensor: int) -> float:
        """Return a number of micro-batches in flight above which a stage cannot fit."""
        if any((name, tensor) not in self.min_bytes for name in names):
            return 0.0

        fixed, activations = zip(*(self.min_bytes[name, tensor] for name in names), strict=True)
        free_bytes = self.graph.memory_limit - sum(fixed)
        bytes_per_batch = max(sum(activations), 1e-30)  # This avoids a division by zero.
        return float(free_bytes / bytes_per_batch)

    def _stage_variants(self, names: Names, tensor: int) -> tuple[float, list[TimedVariants]]:
        """Return the seconds of a stage with its fastest variants, and all variants by layer."""
        stage = frozenset(names)
        neighbours = self.graph.neighbours
        by_layer = [
            self.layer_variants(name, tensor, stage.intersection(neighbours[name]))
            for name in names
        ]
        min_seconds = sum(variants[0][0] if variants else math.inf for variants in by_layer)
        return min_seconds, by_layer

    def _layer_variants(self, name: str, tensor: int, same_stage: frozenset[str]) -> TimedVariants:
        """Return a layer's variants; edges to the neighbours in `same_stage` need no transfer."""
        variants = self.graph.variants.get((name, tensor), {}).values()
        timed = [
            (layer_seconds(self.graph, name, variant, same_stage), variant) for variant in variants
        ]
        return sorted(timed, key=itemgetter(0))

    def _fastest_variants(
        self, names: Names, tensor: int, data: int, in_flight: int
    ) -> tuple[float, Names]:
        """Return the least seconds per micro-batch of a stage that fits, and each layer's variant.

        The replicas share the micro-batches, so the seconds are those of one replica divided by
        `data`. They are infinite if no choice of variants fits into memory.
        """
        # The gradient all-reduce, spread over the micro-batches, per byte of a variant's `weights`.
        sync_per_byte = sync_seconds(self.graph, data)
        _, variants_by_layer = self.stage_variants(names, tensor)

        # An option is a variant as (seconds, bytes, name).
        options_by_layer = [
            [
                (
                    time + sync_per_byte * variant.weights,
                    variant.memory + in_flight * variant.activations,
                    variant.name,
                )
                for time, variant in variants
            ]
            for variants in variants_by_layer
        ]

        # No knapsack is needed if the fastest variants of all layers fit together.
        fastest_options = [min(options) for options in options_by_layer]
        times, sizes, variant_names = zip(*fastest_options, strict=True)
        if sum(sizes) <= self.graph.memory_limit:
            return sum(times) / data, variant_names

        seconds, chosen = self._knapsack(options_by_layer)
        return seconds / data, chosen

    def _knapsack(
        self, options_by_layer: list[list[tuple[float, float, str]]]
    ) -> tuple[float, Names]:
        """Choose one (seconds, bytes, name) per layer, for the least total seconds within memory.

        Returns those seconds and the names; infinity and no names if nothing fits.
        """
        # Bytes are counted above each layer's smallest option, so that a partial choice is
        # rejected as soon as the later layers cannot fit.
        min_sizes = [min(size for _, size, _ in options) for options in options_by_layer]
        capacity = self.graph.memory_limit - sum(min_sizes)

        # Undominated (seconds, bytes, names) of the layers so far: seconds rise as bytes fall.
        front: list[tuple[float, float, Names]] = [(0.0, 0.0, ())]
        for options, min_size in zip(options_by_layer, min_sizes, strict=True):
            self.run.check()  # Raises an exception if the search must stop.
            extended = [
                (seconds + time, used + (size - min_size), (*chosen, name))
                for time, size, name in options
                for seconds, used, chosen in front
            ]

            # In ascending order of seconds, a choice is undominated if it needs fewer bytes than
            # all before it.
            front = []
            min_used = math.inf
            for seconds, used, chosen in sorted(extended, key=itemgetter(0, 1)):
                if used <= capacity and used < min_used:
                    front.append((seconds, used, chosen))
                    min_used = used
            if not front:
                return math.inf, ()

            # Keep every second entry, counted from the last, which is the smallest in bytes.
            while len(front) > _MAX_FRONT:
                first_kept = (len(front) - 1) % 2
                front = front[first_kept::2]
                self.has_thinned = True

        seconds, _, chosen = front[0]
        return seconds, chosen
