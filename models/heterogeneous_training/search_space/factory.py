"""Construction of placed pipelines, with cached cost coefficients for their stages.

`PipelineFactory.build` takes the parallelism degrees and the GPUs (the `Place`) of each stage. It
checks that each stage can run, prices the stages and the sends between them, and returns a
`PlacedPipeline`. Searches try many placements with the same stages, so a stage's costs are cached.

The costs of a stage are a table `[recomputation, cluster, part, metric]`, in seconds and bytes. It
covers each choice of recomputation on each cluster that the stage spans.
"""

import functools
import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.costs.parts import PartCosts
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.interconnect.rings import ALONE, Sharing
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT, Rings
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.search_space.checks import misplaced, unsupported
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline, layer_ranges
from planner.models.heterogeneous_training.search_space.placements import has_consecutive_ranks
from planner.models.heterogeneous_training.search_space.stage_costs import (
    LAYER_KINDS,
    METRICS,
    OVERHEAD,
    RESIDENT,
    SYNC,
    StageCoefficients,
)
from planner.models.heterogeneous_training.view import View


def _family(view: View, degrees: Degrees) -> Degrees:
    """Return the *family* of some degrees, which is the cache key of a stage's costs.

    The costs depend on whether there are several stages, and several virtual stages (`interleave`),
    but not on how many. So both numbers are capped at 2. The exception is a pipeline that overlaps
    expert exchanges, where they decide how many passes have a partner.
    """
    if view.training.overlap_experts and degrees.expert > 1 and degrees.interleave > 1:
        return degrees
    return degrees._replace(stages=min(degrees.stages, 2), interleave=min(degrees.interleave, 2))


def _metrics(part: PartCosts) -> tuple[float, ...]:
    """Return the costs of a part in the order of the `metric` axis.

    They are the seconds of both passes, of gradient synchronisation and of the optimizer step, then
    the resident bytes, and the bytes of activations for each micro-batch in flight.
    """
    resident = part.state + part.buffers
    return part.forward, part.backward, part.sync, part.update, resident, part.kept


def _windows(prefix_sums: FloatArray) -> FloatArray:
    """Return the distinct kind counts of runs of consecutive layers, as `[length, run, kind]`.

    `prefix_sums` is `[layers before, kind]`. For the layers dense, MoE, MoE, the runs of length 2
    have the counts (0, 2) and (1, 1).
    """
    if prefix_sums.shape[1] == 1:
        return prefix_sums[:, None]  # With one kind of layer, all runs of a length are the same.

    runs_by_length = [
        np.unique(prefix_sums[length:] - prefix_sums[: len(prefix_sums) - length], axis=0)
        for length in range(len(prefix_sums))
    ]

    # Lengths with fewer distinct runs repeat their last one, so that the array is rectangular.
    run_indices = np.arange(max(map(len, runs_by_length)))
    return np.array([runs.take(run_indices, axis=0, mode="clip") for runs in runs_by_length])


class PipelineFactory:
    """Builds the placed pipelines of an instance, and caches the costs of their stages.

    Attributes
    ----------
    kind_prefix_sums
        The number of layers of each kind before each layer, as `[layer, kind]`.
    windows
        The kind counts that a run of consecutive layers can have, as `[length, run, kind]`.
    cost_model_calls
        How often the cost formulas have been evaluated; searches count this as effort.
    """

    def __init__(self, view: View) -> None:
        self.view = view

        kinds = view.prices.kind_of_layer
        is_of_kind = kinds[:, None] == np.arange(kinds.max() + 1)
        counts = np.cumsum(is_of_kind, axis=0)
        self.kind_prefix_sums = np.vstack([np.zeros_like(counts[:1]), counts]).astype(float)
        self.windows = _windows(self.kind_prefix_sums)

        self.cost_model_calls = 0
        self._cached_stage = functools.lru_cache(maxsize=65_536)(self._stage)
        self._cached_coefficients = functools.lru_cache(maxsize=16_384)(self._coefficients)
        self._cached_support = functools.lru_cache(maxsize=4_096)(self._supported_recomputes)

    def build(
        self, degrees: Degrees, places: Sequence[Place], extra_warmup: Sequence[int] = ()
    ) -> PlacedPipeline | None:
        """Return the pipeline with a stage on each place, or `None` if it cannot run.

        `extra_warmup` gives each stage's forward passes beyond the usual warm-up; by default none.
        """
        # The input may exclude placements whose ranks leave a node and return to it.
        if self.view.search.consecutive_ranks and not has_consecutive_ranks(self.view, places):
            return None

        if self.view.rules and not self._is_within_rules(degrees, places):
            return None

        degrees = degrees._replace(stages=len(places))
        family = _family(self.view, degrees)

        coefficients = []
        for place, sharing in zip(places, self.view.shared_rings.sharing(places), strict=True):
            stage = self._cached_stage(family, place, sharing)
            if stage is None:
                return None
            coefficients.append(stage)

        # Without interleaving, the last stage sends to no other, so there is one send fewer.
        sends = self.view.sends(places, degrees.interleave)
        boundaries = []
        for send, sender in zip(sends, coefficients, strict=False):
            if send is None:  # The two stages have no fabric in common.
                return None
            link_time = sender.sent * send.per_byte
            delay = send.latency + sender.sent * send.overhead_per_byte
            boundaries.append((link_time, delay))

        exchange_time = self.view.prices.embedding_exchange(places)
        if math.isinf(exchange_time):  # The first and the last stage have no fabric in common.
            return None

        return PlacedPipeline(
            self.view,
            self.kind_prefix_sums,
            self.windows,
            degrees,
            places,
            extra_warmup,
            coefficients,
            boundaries,
            exchange_time,
        )

    def _is_within_rules(self, degrees: Degrees, places: Sequence[Place]) -> bool:
        """Return whether a placement meets the rules, and their limits leave it a partition."""
        assert self.view.rules is not None
        limits = self.view.rules.limits.get(len(places))
        if limits is None or not limits.allows_places(places):
            return False

        fewest, most = layer_ranges(self.view, len(places), degrees.interleave)
        return bool((fewest <= most).all() and fewest.sum() <= self.view.layers <= most.sum())

    def stage(self, degrees: Degrees, place: Place) -> StageCoefficients | None:
        """Return the costs of a stage that shares no link, or `None` if it cannot run."""
        return self._cached_stage(_family(self.view, degrees), place, ALONE)

    def _supported_recomputes(self, family: Degrees, tensor: int) -> tuple[bool, ...]:
        """Return for each of `family.recomputes` whether the framework can run it."""
        layouts = (family.layout(self.view.training, tensor, mode) for mode in family.recomputes)
        return tuple(not any(unsupported(self.view, [layout])) for layout in layouts)

    def _stage(self, family: Degrees, place: Place, sharing: Sharing) -> StageCoefficients | None:
        """Return the costs of a stage on the GPUs `place`, or `None` if it cannot run there."""
        view = self.view
        if view.rules and any(place.tensor > view.rules.max_tensor[x.cluster] for x in place.parts):
            return None

        # The first recomputation stands for all in the check of the place and in the rings.
        layout = family.layout(view.training, place.tensor, family.recomputes[0])
        if not any(self._cached_support(family, place.tensor)) or misplaced(view, layout, place):
            return None

        rings = view.prices.rings(layout, place, sharing)  # These reduce the gradients.
        if rings is None:  # The replicas have no fabric in common.
            return None

        # Places with the same clusters and gradient rings have the same costs.
        clusters = tuple(sorted({replica_group.cluster for replica_group in place.parts}))
        return self._cached_coefficients(family, place.tensor, clusters, rings)

    def _coefficients(
        self, family: Degrees, tensor: int, clusters: tuple[int, ...], rings: Rings
    ) -> StageCoefficients:
        """Evaluate the cost formulas for each recomputation on each of `clusters`."""
        view = self.view
        shape = len(family.recomputes), len(clusters)
        part_count = self.kind_prefix_sums.shape[1] + len((OVERHEAD, EMBEDDING, OUTPUT))
        parts = np.zeros((*shape, part_count, len(METRICS)))
        handoff = np.zeros(shape)  # The seconds that each pass takes beside those of its parts.

        for choice, member in np.ndindex(shape):
            layout = family.layout(view.training, tensor, family.recomputes[choice])
            costs = view.prices.costs(clusters[member], layout, rings)
            self.cost_model_calls += 1

            # An unsupported recomputation is excluded by making it overflow every GPU.
            is_supported = self._cached_support(family, tensor)[choice]
            workspace = costs.workspace if is_supported else 2 * max(view.memory)

            table = parts[choice, member]
            table[LAYER_KINDS] = [_metrics(layer) for layer in costs.layers]
            table[OVERHEAD, SYNC] = costs.sync_latency
            table[OVERHEAD, RESIDENT] = workspace
            table[EMBEDDING] = _metrics(costs.embedding)
            table[OUTPUT] = _metrics(costs.output)
            handoff[choice, member] = costs.handoff

        # The bytes sent to the next stage are taken from the last `costs`; they are equal in all.
        memory_limit = min(view.memory_limit(cluster, tensor) for cluster in clusters)
        return StageCoefficients(parts, handoff, float(costs.sent), memory_limit)
