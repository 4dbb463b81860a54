"""Vectorised iteration time and memory of one stage placement, over many layer partitions.

A `PlacedPipeline` has its parallelism degrees and the GPUs of each stage; the module `factory`
builds it. Only the *partition*, the number of layers on each stage, is then left to choose.
A stage's costs are linear in its number of layers of each kind, so `stage_costs` evaluates a batch
of partitions by one matrix product. `path_bounds` bounds their times by critical paths, and
`simulate` runs the plain or interleaved 1F1B schedule (Narayanan et al. 2021).

A *chunk* is a virtual stage; with interleaving, each stage has several. A stage's *load* is its
time per micro-batch. Its *closing* time is its gradient synchronisation and optimizer step. Sends
*block* if both stages wait for each transfer. Units are seconds and bytes, and the axes of the
arrays are:

- `plan`: the partitions of a batch.
- `recomputation`: the choices in `Degrees.recomputes`.
- `cluster`: the clusters that a stage spans. The stage runs at the pace of the slowest.
- `kind`: the kinds of layer, such as dense and MoE. Layers of one kind have the same costs.
- `part`: each kind of layer, then `OVERHEAD`, `EMBEDDING` and `OUTPUT`.
- `metric`: `FORWARD` to `ACTIVATIONS`.
- `turn`: the chunks of a stage, in the order of the model.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.costs.recurrence import finish_times, usual_depth
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan, Stage
from planner.models.heterogeneous_training.view import View

METRICS = FORWARD, BACKWARD, SYNC, UPDATE, RESIDENT, ACTIVATIONS = range(6)
"""The times of both passes, of gradient synchronisation and of the optimizer step, then the bytes
of state and buffers, and the bytes per micro-batch in flight."""
_PASSES = slice(FORWARD, BACKWARD + 1)
_TIMES = slice(FORWARD, UPDATE + 1)

OVERHEAD = EMBEDDING - 1
"""A pseudo-part for the costs that every stage has once: workspace and synchronisation latency.
Like `EMBEDDING` and `OUTPUT`, it is a negative index, from the end of the `part` axis."""
LAYER_KINDS = slice(0, OVERHEAD)

OUT_OF_MEMORY = 1e9
"""Penalty in seconds on the estimated time of a plan that does not fit into memory."""


class StageCoefficients(NamedTuple):
    """The costs of each part of the model on the GPUs of one stage."""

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
    """Gradient synchronisation and optimizer step, after the last backward pass."""
    overflow: FloatArray
    """Memory over the limit as a share of it; at most 0 where the stage fits."""
    recompute: IntArray
    """Index of the lightest recomputation that fits, which is also the fastest."""

    def take(self, plans: IntArray | BoolArray) -> "StageCosts":
        """Return the costs of the given plans."""
        return StageCosts._make(values[..., plans] for values in self)


def _with_equal_cluster_axes(stages: Sequence[StageCoefficients]) -> Sequence[StageCoefficients]:
    """Pad the `cluster` axes to one length: a stage in fewer clusters repeats its last."""
    max_clusters = max(stage.handoff.shape[1] for stage in stages)
    if max_clusters == 1:
        return stages

    indices = np.arange(max_clusters)
    return [
        stage._replace(
            parts=stage.parts.take(indices, axis=1, mode="clip"),
            handoff=stage.handoff.take(indices, axis=1, mode="clip"),
        )
        for stage in stages
    ]


class PlacedPipeline:
    """A configuration with the GPUs of each stage, which evaluates partitions of the layers.

    An argument `layers` is a batch of partitions: the layer counts as `[plan, stage]`.

    Attributes
    ----------
    kind_prefix_sums
        The number of layers of each kind before each layer, as `[layer, kind]`.
    windows
        The kind counts that a run of consecutive layers can have, as `[length, run, kind]`.
    stages, chunks, batches
        The number of stages, of chunks per stage, and of micro-batches per iteration.
    blocks_sends
        Whether both stages wait for each transfer between them.
    part_costs
        The costs of each part, as `[recomputation, cluster, stage, part, metric]`.
    handoff
        The overhead of each pass of a chunk, as `[recomputation, cluster, stage]`.
    busy, delay
        A transfer occupies the boundary after each stage for `busy`, and arrives after a further
        `delay`. The last stage has a boundary only with interleaving.
    depths
        The number of chunks in flight on each stage.
    memory_limit, min_layers
        The bytes per GPU that each stage may use, and the fewest layers that it may have.
    """

    def __init__(
        self,
        view: View,
        kind_prefix_sums: FloatArray,
        windows: FloatArray,
        degrees: Degrees,
        places: Sequence[Place],
        extra_warmup: Sequence[int],
        coefficients: Sequence[StageCoefficients],
        boundaries: Sequence[tuple[float, float]],
    ) -> None:
        self.view = view
        self.kind_prefix_sums = kind_prefix_sums
        self.windows = windows
        self.degrees = degrees
        self.places = tuple(places)
        self.stages = len(places)
        self.chunks = degrees.interleave
        self.extra_warmup = tuple(extra_warmup) or (0,) * self.stages
        self.batches = self.view.batches(degrees.data, degrees.micro_batch)
        self.blocks_sends = self.view.blocks_sends(self.chunks)

        coefficients = _with_equal_cluster_axes(coefficients)
        self.part_costs = np.array([stage.parts for stage in coefficients]).transpose(1, 2, 0, 3, 4)
        self.handoff = np.array([stage.handoff for stage in coefficients]).transpose(1, 2, 0)
        self.memory_limit = np.array([stage.memory_limit for stage in coefficients])
        self.busy, self.delay = np.array(boundaries).reshape(-1, 2).T

        # The first and the last stage all-reduce the gradient of a tied embedding.
        if exchange_time := self.view.prices.embedding_exchange(places):
            waiting_stages = self.view.shared_rings.waiting_for_exchange(places)
            self.part_costs[:, :, waiting_stages, OVERHEAD, SYNC] += exchange_time

        if self.view.given.measurements:
            self._apply_corrections()

        depths = usual_depth(np.arange(self.stages), self.stages, self.chunks) + self.extra_warmup
        self.depths = np.minimum(depths, self.batches * self.chunks)

        # Each chunk needs a layer, but the embedding and the loss may be chunks of their own.
        self.min_layers = np.full(self.stages, self.chunks)
        self.min_layers[[0, -1]] = self.view.costs.least_layers(self.chunks)

    def _apply_corrections(self) -> None:
        """Scale all times, and lower the memory limits, according to the measured runs."""
        corrections = self.view.corrections
        factor = corrections.scaling(self.places).factor(self.degrees)
        for times in (self.part_costs[..., _TIMES], self.handoff, self.busy, self.delay):
            times[...] *= factor

        limits = [corrections.memory_limit(self.degrees, place) for place in self.places]
        self.memory_limit = np.minimum(self.memory_limit, limits)

    @property
    def spread_clusters(self) -> frozenset[int]:
        """The clusters whose stages are spread over their nodes."""
        return frozenset(place.parts[0].cluster for place in self.places if place.spread)

    @functools.cached_property
    def fixed(self) -> FloatArray:
        """The costs of each stage without layers, as `[recomputation, cluster, stage, metric]`."""
        fixed = self.part_costs[:, :, :, OVERHEAD].copy()
        fixed[:, :, 0] += self.part_costs[:, :, 0, EMBEDDING]
        fixed[:, :, -1] += self.part_costs[:, :, -1, OUTPUT]

        # These activations do not depend on the partition, so they count as resident: the output
        # layer's for one micro-batch, and the embedding's for all micro-batches in flight.
        further_in_flight = min(self.depths[0], self.batches) - 1
        embedding_activations = self.part_costs[:, :, 0, EMBEDDING, ACTIVATIONS]
        fixed[:, :, 0, RESIDENT] += further_in_flight * embedding_activations
        fixed[..., RESIDENT] += fixed[..., ACTIVATIONS]

        fixed[..., _PASSES] += self.chunks * self.handoff[..., None]
        return fixed

    @functools.cached_property
    def boundary_wait(self) -> FloatArray:
        """Seconds per micro-batch that each stage waits for its two boundaries."""
        if not self.blocks_sends:
            return np.zeros(self.stages)
        return self._transfers[1:] + self._transfers[:-1]

    @functools.cached_property
    def _transfers(self) -> FloatArray:
        """Seconds of the transfer at each boundary, and 0 at both ends of the pipeline."""
        return np.concatenate([[0], (self.busy + self.delay)[: self.stages - 1], [0]])

    def chunk_sizes(self, layers: IntArray) -> IntArray:
        """Return the layers of each chunk, as `[turn, stage, plan]`."""
        # A stage divides its layers as evenly as possible, with the larger chunks first.
        turn = np.arange(self.chunks)[:, None, None]
        sizes: IntArray = (layers.T + self.chunks - 1 - turn) // self.chunks

        # If the first stage has an empty chunk, that one comes first and holds the embedding.
        has_empty_chunk = layers[:, 0] < self.chunks
        sizes[:, 0] = np.where(has_empty_chunk, sizes[::-1, 0], sizes[:, 0])
        return sizes

    def stage_costs(self, layers: IntArray, recompute: IntArray | None = None) -> StageCosts:
        """Return the costs of a batch of partitions.

        By default each stage takes the lightest recomputation that fits. `recompute`, of the shape
        `[stage, 1]`, prescribes the index of each stage's choice instead.
        """
        sizes = self.chunk_sizes(layers)

        # Flattening `[turn, stage]` lists the chunks in the order of the model.
        ends = sizes.reshape(-1, len(layers)).cumsum(axis=0).reshape(sizes.shape)
        prefix_sums = self.kind_prefix_sums
        kind_counts = prefix_sums.take(ends, axis=0) - prefix_sums.take(ends - sizes, axis=0)
        return self.chunk_costs(kind_counts, recompute)

    def chunk_costs(self, kind_counts: FloatArray, recompute: IntArray | None = None) -> StageCosts:
        """Return `stage_costs`, given the layers of each chunk as `[turn, stage, plan, kind]`."""
        # The product sums over the kinds, and is `[recomputation, cluster, turn, stage, metric,
        # plan]`. `chunks` has `metric` as its first axis instead.
        layer_costs = self.part_costs[:, :, None, :, LAYER_KINDS]
        product = layer_costs.swapaxes(-1, -2) @ kind_counts.swapaxes(-1, -2)
        chunks = product.transpose(4, 0, 1, 2, 3, 5)

        # The costs of whole stages, as `[metric, recomputation, cluster, stage, plan]`.
        fixed_by_metric = self.fixed.transpose(3, 0, 1, 2)[..., None]
        totals = chunks.sum(axis=3) + fixed_by_metric

        # Each chunk in flight counts as the stage's largest. The worst cluster sets every cost.
        memory = totals[RESIDENT] + self.depths[:, None] * chunks[ACTIVATIONS].max(axis=2)
        overflow = memory.max(axis=1) / self.memory_limit[:, None] - 1
        closing = totals[SYNC].max(axis=1) + totals[UPDATE].max(axis=1)

        # `passes` is `[forward or backward, recomputation, cluster, turn, stage, plan]`, and
        # `part_passes` is `[forward or backward, recomputation, cluster, stage, part]`.
        passes = chunks[_PASSES] + self.handoff[:, :, None, :, None]
        part_passes = self.part_costs.transpose(4, 0, 1, 2, 3)[_PASSES]

        # The model's first chunk, which is the first turn of the first stage, also runs the
        # embedding. Its last chunk, the last turn of the last stage, also runs the output layer.
        passes[..., 0, 0, :] += part_passes[..., 0, EMBEDDING, None]
        passes[..., -1, -1, :] += part_passes[..., -1, OUTPUT, None]
        passes = passes.max(axis=2)  # The slowest cluster.

        # `argmin` finds the first recomputation that fits, or else the one that overflows least.
        choice = np.maximum(overflow, 0).argmin(axis=0) if recompute is None else recompute

        def chosen(by_recomputation: FloatArray) -> FloatArray:
            values: FloatArray = by_recomputation[0]
            for index in range(1, len(by_recomputation)):
                values = np.where(choice == index, by_recomputation[index], values)
            return values

        return StageCosts(
            forward=chosen(passes[FORWARD]),
            backward=chosen(passes[BACKWARD]),
            closing=chosen(closing),
            overflow=chosen(overflow),
            recompute=choice,
        )

    def path_bounds(self, costs: StageCosts) -> FloatArray:
        """Return critical-path bounds on the iteration time, as `[bottleneck stage, plan]`.

        A path follows the first micro-batch to the bottleneck stage, all passes of that stage, and
        the last micro-batch back to some stage's optimizer step. With m micro-batches, it takes

            way to the stage and back + m x load + idle time of the stage + rest of a closing time.
        """
        batches = self.batches
        outbound = self._transfers[1:, None]
        inbound_wait = self._transfers[:-1, None] if self.blocks_sends else 0.0
        boundary_wait = self.boundary_wait[:, None]
        forward = costs.forward.sum(axis=0)
        backward = costs.backward.sum(axis=0)
        load = forward + backward + boundary_wait

        # Each stage adds its first chunk (turn 0) and its outbound transfer to a micro-batch's way
        # there and back. `upstream` sums this over all earlier stages. It leaves out one inbound
        # transfer if the stage's load already includes it. `passes_end` bounds the end of the first
        # stage's last backward pass.
        round_trip_share = costs.forward[0] + costs.backward[0] + 2 * outbound
        upstream = round_trip_share.cumsum(axis=0) - round_trip_share - inbound_wait
        passes_end = upstream + batches * load

        # `end_via_last_stage` is the same for paths on which the last micro-batch visits the last
        # stage. They are tracked only without interleaving.
        end_via_last_stage = np.zeros((1, 1))

        if self.chunks == 1:
            # With blocking sends, one exchange normally carries an activation and a gradient. Those
            # of the `warmup` further micro-batches in flight travel separately, and wait once more.
            warmup = self.depths[:, None] - 1
            passes_end += warmup * boundary_wait

            # `downstream` is the time of a micro-batch from a stage to the last one and back.
            downstream = round_trip_share.sum(axis=0) - upstream - load

            # While the first micro-batch is downstream, the stage has only `warmup` forward passes
            # to run, and then idles. While the last one is, it has as many backward passes.
            first_idle = np.maximum(downstream - warmup * (forward + boundary_wait), 0)
            last_idle = downstream - warmup * (backward + boundary_wait)

            # The two idle times add up only if not all micro-batches are in flight at once.
            idles_twice = batches > self.depths[:, None]
            end_via_last_stage = passes_end + np.where(idles_twice, first_idle, 0) + last_idle
            passes_end = np.maximum(passes_end + first_idle, end_via_last_stage)
        else:
            passes_end[:-1] = np.maximum(passes_end[:-1], self._end_by_loss(costs, upstream))

        if not self.blocks_sends:
            # A boundary carries one transfer at a time, so it may be the bottleneck itself.
            sending_time = batches * self.chunks * self.busy[: self.stages - 1, None]
            passes_end[:-1] = np.maximum(passes_end[:-1], upstream[:-1] + sending_time)

        # A stage starts to close before `passes_end`, while the last micro-batch is still on its
        # way back to the first stage. `tail` is the part of the closing time that remains after it.
        way_back = costs.backward[0] + outbound
        tail = costs.closing - (way_back.cumsum(axis=0) - way_back - inbound_wait)

        # A path can end at the bottleneck or upstream of it; from the last stage, at any stage.
        ending_upstream = passes_end + np.maximum.accumulate(tail, axis=0)
        return np.asarray(np.maximum(ending_upstream, end_via_last_stage + tail.max(axis=0)))

    def _end_by_loss(self, costs: StageCosts, upstream: FloatArray) -> FloatArray:
        """Return a bound on the end of interleaved passes, for each stage but the last.

        The model's last chunk computes the loss, for groups of as many micro-batches as there are
        stages. A stage k places upstream can overlap only 2 k runs of its earlier chunks with
        each group but one. The rest of these chunks adds to the time of all losses. This is
        `_layer_limit_by_loss` in `proofs.layouts.period`.
        """
        batches = self.batches
        later_stages = np.arange(self.stages - 1, 0, -1)[:, None]

        chunk_work = costs.forward + costs.backward  # [turn, stage, plan]
        loss_chunk = chunk_work[-1, -1]
        upstream_chunks = chunk_work[:, :-1]  # Those of all stages but the last.

        overlapping_chunks = 2 * later_stages * (batches // self.stages - 1)
        overlapped = overlapping_chunks * upstream_chunks.max(axis=0)
        earlier_turns = batches * upstream_chunks[:-1].sum(axis=0) - overlapped
        return np.asarray(upstream[:-1] + batches * loss_chunk + earlier_turns)

    def simulate(self, costs: StageCosts, tick: Callable[[], None] = lambda: None) -> FloatArray:
        """Return the iteration time of each plan; `tick` is called often, and may raise to stop."""
        plans = costs.closing.shape[1]
        forward = costs.forward.reshape(-1, plans)
        backward = costs.backward.reshape(-1, plans)

        # The boundaries repeat in every turn, and are the same for all plans.
        busy, delay = (
            np.repeat(np.resize(times, len(forward) - 1)[:, None], plans, axis=1)
            for times in (self.busy, self.delay)
        )

        depths = tuple(self.depths.tolist())
        pass_ends = finish_times(
            forward, backward, busy, delay, depths, self.batches, tick, blocking=self.blocks_sends
        )
        return np.asarray((pass_ends + costs.closing).max(axis=0))

    def simulation_steps(self, plans: int) -> int:
        """Estimate the microseconds that `simulate` takes; the coefficients are tuning values."""
        if self.blocks_sends:
            return int((self.batches + self.stages) * (12 + 0.012 * self.stages * plans))

        passes = 2 * self.batches * self.chunks * self.stages
        if plans <= 4:  # `finish_times` simulates so few plans one by one.
            return int(passes * (0.5 + 0.4 * plans))
        return int(passes * (2.5 + 0.004 * plans))

    def plan(self, layers: IntArray) -> PipelinePlan:
        """Return the plan of one partition; here `layers` has only the axis `stage`."""
        degrees = self.degrees
        recompute_choices = self.stage_costs(layers[None]).recompute[:, 0].tolist()

        stages = []
        for place, layer_count, choice, extra_warmup in zip(
            self.places, layers.tolist(), recompute_choices, self.extra_warmup, strict=True
        ):
            stage = Stage(
                hosts=self.view.hosts(place, degrees.context),
                layers=layer_count,
                tensor=place.tensor,
                recompute=degrees.recomputes[choice],
                extra_warmup=extra_warmup,
            )
            stages.append(stage)

        return PipelinePlan(
            data=degrees.data,
            context=degrees.context,
            expert=degrees.expert,
            expert_tensor=degrees.expert_tensor,
            sharding=degrees.sharding,
            sharded_optimizer=degrees.sharding != "none",
            shard_group=degrees.shard_group,
            loss_chunks=degrees.loss_chunks,
            micro_batch=degrees.micro_batch,
            interleave=degrees.interleave,
            stages=tuple(stages),
            spread=tuple(self.view.clusters[index].name for index in sorted(self.spread_clusters)),
        )

    def costs_by_layer_count(self, mix: FloatArray | None = None) -> tuple[FloatArray, FloatArray]:
        """Return the load and the closing time of each stage, as `[stage, layer count]`.

        The load is infinite where the layers do not fit into memory. `mix` gives the share of each
        kind in an average layer. Without it, every chunk is taken to be the cheapest run of its
        length, so that the times are lower bounds.
        """
        layer_costs = self.part_costs[:, :, :, LAYER_KINDS]

        # A stage has the most layers if all others have their minimum.
        max_layers = self.view.layers - self.min_layers.sum() + self.min_layers.max()

        # For each layer count, chunks have `small_size` layers, and `large_chunks` have one more.
        small_size, large_chunks = np.divmod(np.arange(max_layers + 1), self.chunks)
        large_size = np.where(large_chunks, small_size + 1, small_size)

        # `by_size` is the costs of one chunk, as `[recomputation, cluster, stage, size, metric]`.
        # With `windows`, the product first has an axis for the runs of each size, of which the
        # cheapest counts.
        sizes = np.minimum(np.arange(small_size[-1] + 2), self.view.layers)
        if mix is None:
            by_size = (self.windows[sizes] @ layer_costs[:, :, :, None]).min(axis=4)
        else:
            by_size = sizes[:, None] * (mix @ layer_costs)[:, :, :, None]
        small = by_size[:, :, :, small_size]
        large = by_size[:, :, :, large_size]

        # Count all chunks as small, and add the difference for the large ones. The axis `size` has
        # become the layer count of the stage.
        remainder = large_chunks[:, None] * (large - small)
        totals = self.fixed[:, :, :, None] + self.chunks * small + remainder
        memory = totals[..., RESIDENT] + self.depths[:, None] * large[..., ACTIVATIONS]

        # Take the worst cluster (axis 1), and then the best recomputation (axis 0).
        fits = memory.max(axis=1) <= self.memory_limit[:, None] * (1 + 1e-9)
        work = (totals[..., FORWARD] + totals[..., BACKWARD]).max(axis=1)
        closing = (totals[..., SYNC] + totals[..., UPDATE]).max(axis=1)
        load = np.where(fits, work, np.inf).min(axis=0) + self.boundary_wait[:, None]
        return load, closing.min(axis=0)


class Candidate(NamedTuple):
    """A plan with its iteration time: simulated, or estimated from its critical paths."""

    time: float
    pipeline: PlacedPipeline
    layers: IntArray
    """The number of layers of each stage."""

    @property
    def fits(self) -> bool:
        """Whether every stage fits into memory."""
        return self.time < OUT_OF_MEMORY

    def plan(self) -> PipelinePlan:
        """Return the plan in its public form."""
        return self.pipeline.plan(self.layers)
