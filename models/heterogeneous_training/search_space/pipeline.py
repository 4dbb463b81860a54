"""Vectorised iteration time and memory of one stage placement, over many layer partitions.

A `PlacedPipeline` has its parallelism degrees and the GPUs of each stage; the module `factory`
builds it. Only the *partition*, the number of layers on each stage, is then left to choose.
A stage's costs are linear in its number of layers of each kind, so `stage_costs` evaluates a batch
of partitions by one matrix product. `path_bounds` bounds their times by critical paths, and
`simulate` runs the plain or interleaved 1F1B schedule (Narayanan et al. 2021).

Units are seconds and bytes. A *chunk* is a virtual stage; with interleaving, each stage has
several. The array axis `turn` lists the chunks of a stage, and the axis `plan` the partitions of a
batch. A stage's *load* is its time per micro-batch.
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


def _sum_over_earlier_stages(times: FloatArray) -> FloatArray:
    """Return the exclusive prefix sums of `[stage, plan]`: the times 1, 2, 3 give 0, 1, 3."""
    return np.asarray(times.cumsum(axis=0) - times)


class PlacedPipeline:
    """A configuration with the GPUs of each stage, which evaluates partitions of the layers.

    An argument `layers` is a batch of partitions: the layer counts as `[plan, stage]`.

    Attributes
    ----------
    kind_prefix_sums
        The number of layers of each kind before each layer, as `[layer, kind]`.
    windows
        The layers of each kind in the runs of consecutive layers, as `[length, run, kind]`.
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
        # A stage divides its layers evenly, with the larger chunks first: 7 layers become 3, 2, 2.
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
        chunks = self._layer_costs_by_chunk(kind_counts)

        # The costs of whole stages, as `[metric, recomputation, cluster, stage, plan]`.
        fixed_by_metric = self.fixed.transpose(3, 0, 1, 2)[..., None]
        totals = chunks.sum(axis=3) + fixed_by_metric

        # Each chunk in flight counts as the stage's largest. The worst cluster sets every cost.
        memory = totals[RESIDENT] + self.depths[:, None] * chunks[ACTIVATIONS].max(axis=2)
        overflow = memory.max(axis=1) / self.memory_limit[:, None] - 1
        closing = totals[SYNC].max(axis=1) + totals[UPDATE].max(axis=1)
        passes = self._pass_times(chunks)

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

    def _layer_costs_by_chunk(self, kind_counts: FloatArray) -> FloatArray:
        """Return the layers' costs, as `[metric, recomputation, cluster, turn, stage, plan]`."""
        # The last two axes are `[metric, kind]` and `[kind, plan]`, so the product sums over kinds.
        cost_of_kind = self.part_costs[:, :, None, :, LAYER_KINDS].swapaxes(-1, -2)
        product: FloatArray = cost_of_kind @ kind_counts.swapaxes(-1, -2)
        return product.transpose(4, 0, 1, 2, 3, 5)  # Move `metric` to the front.

    def _pass_times(self, chunks: FloatArray) -> FloatArray:
        """Return the chunks' times, as `[forward or backward, recomputation, turn, stage, plan]`.

        `chunks` is the result of `_layer_costs_by_chunk`.
        """
        passes = chunks[_PASSES] + self.handoff[:, :, None, :, None]

        # The model's first chunk also runs the embedding, and its last chunk the output layer.
        # The last axes of `passes` are `[turn, stage, plan]`.
        first = 0
        last = -1
        part_passes = self.part_costs.transpose(4, 0, 1, 2, 3)[_PASSES]  # [..., stage, part]
        passes[..., first, first, :] += part_passes[..., first, EMBEDDING, None]
        passes[..., last, last, :] += part_passes[..., last, OUTPUT, None]
        return np.asarray(passes.max(axis=2))  # The slowest cluster.

    def path_bounds(self, costs: StageCosts) -> FloatArray:
        """Return critical-path bounds on the iteration time, as `[bottleneck stage, plan]`.

        Each stage is taken in turn as the bottleneck of a path:

        1. The first micro-batch travels to the stage.
        2. The stage runs the passes of all micro-batches, and may have to idle between them.
        3. The last micro-batch travels back to the first stage. The time is then `passes_end`.
        4. Some stage finishes closing.
        """
        outbound = self._transfers[1:, None]
        inbound_wait = self._transfers[:-1, None] if self.blocks_sends else 0.0
        forward = costs.forward.sum(axis=0)
        backward = costs.backward.sum(axis=0)
        load = forward + backward + self.boundary_wait[:, None]

        # Steps 1 and 3 pass through the first chunk and the outbound boundary of each earlier
        # stage. `inbound_wait` is subtracted because the load includes it already.
        there_and_back = costs.forward[0] + costs.backward[0] + 2 * outbound
        upstream = _sum_over_earlier_stages(there_and_back) - inbound_wait
        passes_end = upstream + self.batches * load

        # The idle time of step 2 depends on the schedule.
        if self.chunks == 1:
            downstream = there_and_back.sum(axis=0) - upstream - load
            passes_end, end_via_last_stage = self._plain_ends(
                passes_end, downstream, forward, backward
            )
        else:
            passes_end[:-1] = np.maximum(passes_end[:-1], self._end_by_loss(costs, upstream))
            end_via_last_stage = np.zeros((1, 1))  # Such paths are not tracked.

        if not self.blocks_sends:
            # A boundary carries one transfer at a time, so it may be the bottleneck itself.
            sending_time = self.batches * self.chunks * self.busy[: self.stages - 1, None]
            passes_end[:-1] = np.maximum(passes_end[:-1], upstream[:-1] + sending_time)

        # Step 4. A stage starts to close once the last micro-batch has left it, and so has a head
        # start on `passes_end`.
        head_start = _sum_over_earlier_stages(costs.backward[0] + outbound) - inbound_wait
        closing_left = costs.closing - head_start

        # A path can end at any stage that the last micro-batch passes on its way back: the
        # bottleneck and those before it, or all stages if it comes from the last one.
        ending_upstream = passes_end + np.maximum.accumulate(closing_left, axis=0)
        ending_anywhere = end_via_last_stage + closing_left.max(axis=0)
        return np.asarray(np.maximum(ending_upstream, ending_anywhere))

    def _plain_ends(
        self,
        end_without_idling: FloatArray,
        downstream: FloatArray,
        forward: FloatArray,
        backward: FloatArray,
    ) -> tuple[FloatArray, FloatArray]:
        """Return `passes_end` with the idle time of plain 1F1B, as `[bottleneck stage, plan]`.

        The first result is over all paths. The second is over those on which the last micro-batch
        visits the last stage. `downstream` is the time from a stage to the last one and back.
        """
        boundary_wait = self.boundary_wait[:, None]
        warmup = self.depths[:, None] - 1  # The further micro-batches in flight.

        # With blocking sends, one exchange normally carries an activation and a gradient. Those of
        # the warm-up travel separately, and so wait once more.
        busy_end = end_without_idling + warmup * boundary_wait

        # While the first micro-batch is downstream, the stage has only `warmup` forward passes to
        # run, and then idles. While the last one is, it has as many backward passes.
        first_idle = np.maximum(downstream - warmup * (forward + boundary_wait), 0)
        last_idle = downstream - warmup * (backward + boundary_wait)

        # If all micro-batches are in flight at once, the idle times overlap, so only one counts.
        idles_twice = self.batches > self.depths[:, None]
        end_via_last_stage = busy_end + np.where(idles_twice, first_idle, 0) + last_idle
        return np.maximum(busy_end + first_idle, end_via_last_stage), end_via_last_stage

    def _end_by_loss(self, costs: StageCosts, upstream: FloatArray) -> FloatArray:
        """Return a bound on `passes_end` with interleaving, for each stage but the last.

        1. The model's last chunk computes the loss of each micro-batch. With p stages, it does so
           for groups of p micro-batches in a row.
        2. During a group, a stage that has k later stages can run its own last chunk, but only
           2 k runs of its earlier chunks. That overlap occurs in every group but one.
        3. The other runs of its earlier chunks are exposed: they add to the time of the losses.
        """
        batches = self.batches
        chunk_work = costs.forward + costs.backward  # [turn, stage, plan]
        loss_time = batches * chunk_work[-1, -1]

        work = chunk_work[:, :-1]  # Without the last stage.
        later_stages = np.arange(self.stages - 1, 0, -1)[:, None]
        groups = batches // self.stages
        overlapping_runs = 2 * later_stages * (groups - 1)
        overlapped_time = overlapping_runs * work.max(axis=0)

        earlier_chunks_time = batches * work[:-1].sum(axis=0)
        exposed_time = earlier_chunks_time - overlapped_time
        return np.asarray(upstream[:-1] + loss_time + exposed_time)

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
        # A stage has the most layers if all others have their minimum.
        max_layers = self.view.layers - self.min_layers.sum() + self.min_layers.max()

        # The chunks of a stage differ by at most one layer. For example, 7 layers in 3 chunks have
        # a `small_size` of 2, and one large chunk of 3.
        small_size, large_count = np.divmod(np.arange(max_layers + 1), self.chunks)
        large_size = np.where(large_count, small_size + 1, small_size)

        # From here on, the last two axes are `[layer count, metric]`.
        by_size = self._costs_by_chunk_size(small_size[-1] + 1, mix)
        small = by_size[:, :, :, small_size]
        large = by_size[:, :, :, large_size]

        # Count all chunks as small, and add the difference for the large ones.
        remainder = large_count[:, None] * (large - small)
        totals = self.fixed[:, :, :, None] + self.chunks * small + remainder
        memory = totals[..., RESIDENT] + self.depths[:, None] * large[..., ACTIVATIONS]

        # Take the worst cluster (axis 1), and then the best recomputation (axis 0).
        fits = memory.max(axis=1) <= self.memory_limit[:, None] * (1 + 1e-9)
        work = (totals[..., FORWARD] + totals[..., BACKWARD]).max(axis=1)
        closing = (totals[..., SYNC] + totals[..., UPDATE]).max(axis=1)
        load = np.where(fits, work, np.inf).min(axis=0) + self.boundary_wait[:, None]
        return load, closing.min(axis=0)

    def _costs_by_chunk_size(self, max_size: int, mix: FloatArray | None) -> FloatArray:
        """Return the costs of one chunk, as `[recomputation, cluster, stage, size, metric]`."""
        layer_costs = self.part_costs[:, :, :, LAYER_KINDS]
        sizes = np.minimum(np.arange(max_size + 1), self.view.layers)
        if mix is not None:
            average_layer = mix @ layer_costs
            return np.asarray(sizes[:, None] * average_layer[:, :, :, None])

        by_run = self.windows[sizes] @ layer_costs[:, :, :, None]  # [..., size, run, metric]
        return np.asarray(by_run.min(axis=4))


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
