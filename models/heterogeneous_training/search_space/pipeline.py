"""Vectorised iteration time and memory of one stage placement, over many layer partitions.

A `PlacedPipeline` has its parallelism degrees and the GPUs of each stage; the module `factory`
builds it. Only the *partition*, the number of layers on each stage, is then left to choose.
A stage's costs are linear in its number of layers of each kind, so `stage_costs` evaluates a batch
of partitions by one matrix product. `simulate` then runs the plain or interleaved 1F1B schedule.

Units are seconds and bytes. The array axis `turn` lists the chunks of a stage, and the axis `plan`
the partitions of a batch. `PlacedPipeline` describes the other axes.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT
from planner.models.heterogeneous_training.costs.places import Place
from planner.models.heterogeneous_training.costs.recurrence import finish_times, usual_depth
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan, Stage
from planner.models.heterogeneous_training.search_space.stage_costs import (
    ACTIVATIONS,
    BACKWARD,
    FORWARD,
    LAYER_KINDS,
    OVERHEAD,
    RESIDENT,
    SYNC,
    UPDATE,
    StageCoefficients,
    StageCosts,
)
from planner.models.heterogeneous_training.view import View

_PASSES = slice(FORWARD, BACKWARD + 1)
_TIMES = slice(FORWARD, UPDATE + 1)

OUT_OF_MEMORY = 1e9
"""Penalty in seconds on the estimated time of a plan that does not fit into memory."""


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


def chunk_sizes(layers: IntArray, chunks: int) -> IntArray:
    """Return the layers of each chunk, as `[turn, stage, plan]`, given `[plan, stage]`."""
    # A stage divides its layers evenly, with the larger chunks first: 7 layers become 3, 2, 2.
    turn = np.arange(chunks)[:, None, None]
    sizes: IntArray = (layers.T + chunks - 1 - turn) // chunks

    # If the first stage has an empty chunk, that one comes first and holds the embedding.
    has_empty_chunk = layers[:, 0] < chunks
    sizes[:, 0] = np.where(has_empty_chunk, sizes[::-1, 0], sizes[:, 0])
    return sizes


def layer_ranges(view: View, stages: int, chunks: int) -> tuple[IntArray, IntArray]:
    """Return the fewest and the most layers of each stage."""
    # Each chunk needs a layer, but the embedding and the loss may be chunks of their own.
    fewest = np.full(stages, chunks)
    fewest[[0, -1]] = view.costs.least_layers(chunks)
    if view.rules is None:
        return fewest, np.full(stages, view.layers)

    layers = view.rules.limits[stages].layers
    return np.maximum(fewest, layers.low.astype(int)), layers.high.astype(int)


class PlacedPipeline:
    """A configuration with the GPUs of each stage, which evaluates partitions of the layers.

    An argument `layers` is a batch of partitions: the layer counts as `[plan, stage]`.
    The costs have these further axes:

    - `recomputation`: the allowed kinds of activation recomputation, lightest first.
    - `cluster`: the clusters in which a stage has data-parallel replicas.
    - `part`: each `kind` of layer (such as dense and MoE), then the `OVERHEAD` that every stage has
      once, the `EMBEDDING` and the `OUTPUT` layer.
    - `metric`: the times of the `FORWARD` and `BACKWARD` pass, of the gradient `SYNC` and of the
      optimizer's `UPDATE`; then the `RESIDENT` bytes, and the `ACTIVATIONS` of one micro-batch.

    Attributes
    ----------
    kind_prefix_sums
        The number of layers of each kind before each layer, as `[layer, kind]`.
    windows
        The layers of each kind in the runs of consecutive layers, as `[length, run, kind]`.
        They are only stored here, for the code that bounds a stage's layer count.
    places, extra_warmup
        For each stage, its GPUs, and the forward passes that it adds to the usual warm-up of 1F1B.
    stages, chunks, batches
        The number of stages, of chunks per stage, and of micro-batches per iteration.
    blocks_sends
        Whether both stages wait for each transfer between them.
    part_costs
        The costs of each part, as `[recomputation, cluster, stage, part, metric]`.
    handoff
        The overhead of each pass of a chunk, as `[recomputation, cluster, stage]`.
    link_time, delay
        Those of the boundary after each stage. The last stage has one only with interleaving.
    depths
        The number of chunks in flight on each stage.
    memory_limit, min_layers, max_layers
        The bytes per GPU that each stage may use, and the range of its number of layers.
    limits
        Those of the user's rules, if the view has any.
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
        exchange_time: float,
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
        self.link_time, self.delay = np.array(boundaries).reshape(-1, 2).T

        # The first and the last stage all-reduce the gradient of a tied embedding.
        if exchange_time:
            waiting_stages = self.view.shared_rings.waiting_for_exchange(places)
            self.part_costs[:, :, waiting_stages, OVERHEAD, SYNC] += exchange_time

        # The user may have given the times and memory of real runs, to correct the predictions.
        if self.view.given.measurements:
            self._apply_corrections()

        depths = usual_depth(np.arange(self.stages), self.stages, self.chunks) + self.extra_warmup
        self.depths = np.minimum(depths, self.batches * self.chunks)

        self.min_layers, self.max_layers = layer_ranges(view, self.stages, self.chunks)
        self.limits = view.rules.limits[self.stages] if view.rules else None

    def _apply_corrections(self) -> None:
        """Scale all times, and lower the memory limits, according to the measured runs."""
        corrections = self.view.corrections
        factor = corrections.scaling(self.places).factor(self.degrees)
        for times in (self.part_costs[..., _TIMES], self.handoff, self.link_time, self.delay):
            times[...] *= factor

        limits = [corrections.memory_limit(self.degrees, place) for place in self.places]
        self.memory_limit = np.minimum(self.memory_limit, limits)

    @property
    def spread_clusters(self) -> frozenset[int]:
        """The clusters whose stages are placed round-robin on nodes, not on consecutive GPUs."""
        # `place.parts` lists a stage's GPUs by cluster, and a spread stage has only one cluster.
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
        return self.transfers[1:] + self.transfers[:-1]

    @functools.cached_property
    def transfers(self) -> FloatArray:
        """Seconds of the transfer at each boundary, and 0 at both ends of the pipeline."""
        return np.concatenate([[0], (self.link_time + self.delay)[: self.stages - 1], [0]])

    def stage_costs(self, layers: IntArray, recompute: IntArray | None = None) -> StageCosts:
        """Return the costs of a batch of partitions.

        By default each stage takes the lightest recomputation that fits. `recompute`, of the shape
        `[stage, 1]`, prescribes the index of each stage's choice instead. A partition that breaks a
        rule counts as overflowing memory, so that no search or proof accepts it.
        """
        sizes = chunk_sizes(layers, self.chunks)

        # Flattening `[turn, stage]` lists the chunks in the order of the model.
        ends = sizes.reshape(-1, len(layers)).cumsum(axis=0).reshape(sizes.shape)
        prefix_sums = self.kind_prefix_sums
        kind_counts = prefix_sums.take(ends, axis=0) - prefix_sums.take(ends - sizes, axis=0)
        costs = self.chunk_costs(kind_counts, recompute)
        if self.limits is None:
            return costs

        out_of_range = abs(layers - layers.clip(self.min_layers, self.max_layers))
        broken = out_of_range.T + self.limits.coupled_excess(layers)
        excess = np.where(broken > 0, costs.excess_memory.clip(0) + broken, costs.excess_memory)
        return costs._replace(excess_memory=excess)

    def chunk_costs(self, kind_counts: FloatArray, recompute: IntArray | None = None) -> StageCosts:
        """Return `stage_costs`, given the layers of each chunk as `[turn, stage, plan, kind]`."""
        layer_costs = self._layer_costs_by_chunk(kind_counts)

        # The costs of whole stages, as `[metric, recomputation, cluster, stage, plan]`.
        fixed_by_metric = self.fixed.transpose(3, 0, 1, 2)[..., None]
        totals = layer_costs.sum(axis=3) + fixed_by_metric

        # Each chunk in flight counts as the stage's largest (axis 2 is `turn`). Taking the worst
        # cluster (axis 1) then leaves `[recomputation, stage, plan]`.
        memory = totals[RESIDENT] + self.depths[:, None] * layer_costs[ACTIVATIONS].max(axis=2)
        overflow = memory.max(axis=1) / self.memory_limit[:, None] - 1

        # An iteration closes with the gradient synchronisation and the optimizer step.
        closing = totals[SYNC].max(axis=1) + totals[UPDATE].max(axis=1)
        passes = self._pass_times(layer_costs)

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
            excess_memory=chosen(overflow),
            recompute=choice,
        )

    def _layer_costs_by_chunk(self, kind_counts: FloatArray) -> FloatArray:
        """Return the layers' costs, as `[metric, recomputation, cluster, turn, stage, plan]`."""
        # The last two axes are `[metric, kind]` and `[kind, plan]`, so the product sums over kinds.
        cost_of_kind = self.part_costs[:, :, None, :, LAYER_KINDS].swapaxes(-1, -2)
        product: FloatArray = cost_of_kind @ kind_counts.swapaxes(-1, -2)
        return product.transpose(4, 0, 1, 2, 3, 5)  # Move `metric` to the front.

    def _pass_times(self, layer_costs: FloatArray) -> FloatArray:
        """Return the chunks' times, as `[forward or backward, recomputation, turn, stage, plan]`.

        `layer_costs` is the result of `_layer_costs_by_chunk`.
        """
        passes = layer_costs[_PASSES] + self.handoff[:, :, None, :, None]

        # The model's first chunk also runs the embedding, and its last chunk the output layer.
        # The last axes of `passes` are `[turn, stage, plan]`.
        first = 0
        last = -1
        part_passes = self.part_costs.transpose(4, 0, 1, 2, 3)[_PASSES]  # [..., stage, part]
        passes[..., first, first, :] += part_passes[..., first, EMBEDDING, None]
        passes[..., last, last, :] += part_passes[..., last, OUTPUT, None]
        return np.asarray(passes.max(axis=2))  # The slowest cluster.

    def simulate(self, costs: StageCosts, tick: Callable[[], None] = lambda: None) -> FloatArray:
        """Return the iteration time of each plan; `tick` is called often, and may raise to stop."""
        plans = costs.closing.shape[1]

        # Merge `[turn, stage]` into one axis, which lists the chunks in the order of the model.
        forward = costs.forward.reshape(-1, plans)
        backward = costs.backward.reshape(-1, plans)

        # The boundaries repeat in every turn, and are the same for all plans.
        link_time, delay = (
            np.repeat(np.resize(times, len(forward) - 1)[:, None], plans, axis=1)
            for times in (self.link_time, self.delay)
        )

        depths = tuple(self.depths.tolist())
        blocking = self.blocks_sends
        pass_ends = finish_times(
            forward, backward, link_time, delay, depths, self.batches, tick, blocking=blocking
        )
        return np.asarray((pass_ends + costs.closing).max(axis=0))

    def simulation_steps(self, plans: int) -> int:
        """Estimate the microseconds that `simulate` takes."""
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
