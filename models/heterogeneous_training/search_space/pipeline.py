"""Vectorised iteration time and memory of one stage placement, over many layer partitions.

A stage's costs are linear in its number of layers of each kind, so one matrix product evaluates a
batch of partitions. `path_bounds` bounds their times by critical paths, and `simulate` runs the
plain or interleaved 1F1B schedule (Narayanan et al. 2021). Units are seconds and bytes.

Axes of the arrays:

- `recomputation`: the choices in `Degrees.recomputes`.
- `cluster`: the clusters that a stage spans. It runs at the pace of the slowest.
- `part`: each kind of layer, then `OVERHEAD`, `EMBEDDING` and `OUTPUT`.
- `metric`: `FORWARD` to `ACTIVATIONS`.
- `turn`: the chunks (virtual stages) of a stage, in the order of the model.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.network import ALONE, Place, Sharing
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT, Rings
from planner.models.heterogeneous_training.costs.recurrence import finish_times, usual_depth
from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage
from planner.models.heterogeneous_training.search_space.checks import misplaced, unsupported
from planner.models.heterogeneous_training.search_space.placements import has_consecutive_ranks
from planner.models.heterogeneous_training.view import View

_METRICS = FORWARD, BACKWARD, SYNC, UPDATE, RESIDENT, ACTIVATIONS = range(6)
"""Four times, the bytes of state and buffers, and the bytes per micro-batch in flight."""
_PASSES = slice(FORWARD, BACKWARD + 1)
OVERHEAD = EMBEDDING - 1
"""A pseudo-part for what every stage has once: workspace and synchronisation latency."""
OUT_OF_MEMORY = 1e9
"""Penalty in seconds on the estimated time of a plan that does not fit into memory."""


class StageCoefficients(NamedTuple):
    """The costs of each part of the model on the GPUs of one stage."""

    parts: FloatArray
    """`[recomputation, cluster of the stage, part, metric]`."""
    handoff: FloatArray
    """Overhead of each pass of a chunk, as `[recomputation, cluster of the stage]`."""
    sent: float
    """Bytes to the next stage, per micro-batch."""
    memory_limit: float


class StageCosts(NamedTuple):
    """The costs of many partitions on one placement, as `[stage, plan]`."""

    forward: FloatArray
    backward: FloatArray
    """Both as `[turn, stage, plan]`, for the chunk that a stage has in each turn."""
    closing: FloatArray
    """Gradient synchronisation and optimizer step, after the last backward pass."""
    overflow: FloatArray
    """Memory over the limit as a share of it; at most 0 where the stage fits."""
    recompute: IntArray
    """Index of the lightest recomputation that fits, which is also the fastest."""

    def take(self, plans: IntArray | BoolArray) -> "StageCosts":
        """Return some of the plans."""
        return StageCosts._make(values[..., plans] for values in self)


def _family(degrees: Degrees) -> Degrees:
    """Return the cache key of costs, which only tell one stage or chunk from several."""
    return degrees._replace(stages=min(degrees.stages, 2), interleave=min(degrees.interleave, 2))


def _windows(prefix_sums: FloatArray) -> FloatArray:
    """Return the distinct kind counts of runs of consecutive layers, as `[length, run, kind]`."""
    if prefix_sums.shape[1] == 1:
        return prefix_sums[:, None]  # Equal layers: all runs of a length are the same.
    windows = [
        np.unique(prefix_sums[size:] - prefix_sums[: len(prefix_sums) - size], axis=0)
        for size in range(len(prefix_sums))
    ]
    padded = np.arange(max(map(len, windows)))
    return np.array([runs.take(padded, axis=0, mode="clip") for runs in windows])


class PipelineFactory:
    """Builds the placed pipelines of an instance, and caches the costs of their stages."""

    def __init__(self, view: View) -> None:
        self.view = view
        kinds = view.prices.kinds
        before = np.cumsum(kinds[:, None] == np.arange(kinds.max() + 1), axis=0)
        self.kind_prefix_sums = np.vstack([0 * before[:1], before]).astype(float)
        """The number of layers of each kind before each layer, as `[layer, kind]`."""
        self.windows = _windows(self.kind_prefix_sums)
        self.cost_model_calls = 0
        self._stage = functools.lru_cache(maxsize=65_536)(self._stage_coefficients)
        self._costs = functools.lru_cache(maxsize=16_384)(self._costs_of)
        self._is_runnable = functools.lru_cache(maxsize=4_096)(self._supported_recomputes)

    def build(
        self, degrees: Degrees, places: Sequence[Place], extra_warmup: Sequence[int] = ()
    ) -> "PlacedPipeline | None":
        """Return the pipeline with a stage on each place, or `None` if it cannot run."""
        if self.view.search.consecutive_ranks and not has_consecutive_ranks(self.view, places):
            return None
        degrees = degrees._replace(stages=len(places))
        family, coefficients = _family(degrees), []
        for place, sharing in zip(places, self.view.shared_rings.sharing(places), strict=True):
            if (stage := self._stage(family, place, sharing)) is None:
                return None
            coefficients.append(stage)
        sends = self.view.sends(places, degrees.interleave)
        boundaries = []
        for send, sender in zip(sends, coefficients, strict=False):
            if send is None:
                return None
            boundaries.append((sender.sent * send.busy, send.latency + sender.sent * send.handling))
        return PlacedPipeline(self, degrees, places, extra_warmup, coefficients, boundaries)

    def stage(self, degrees: Degrees, place: Place) -> StageCoefficients | None:
        """Return the costs of a stage that shares no link, or `None` if it is impossible."""
        return self._stage(_family(degrees), place, ALONE)

    def _supported_recomputes(self, family: Degrees, tensor: int) -> tuple[bool, ...]:
        layouts = (family.layout(self.view.training, tensor, x) for x in family.recomputes)
        return tuple(not any(unsupported(self.view, [layout])) for layout in layouts)

    def _stage_coefficients(
        self, family: Degrees, place: Place, sharing: Sharing
    ) -> StageCoefficients | None:
        view = self.view
        layout = family.layout(view.training, place.tensor, family.recomputes[0])
        if not any(self._is_runnable(family, place.tensor)) or misplaced(view, layout, place):
            return None
        if (rings := view.prices.rings(layout, place, sharing)) is None:
            return None
        clusters = tuple(sorted({part.cluster for part in place.parts}))
        return self._costs(family, place.tensor, clusters, rings)

    def _costs_of(
        self, family: Degrees, tensor: int, clusters: tuple[int, ...], rings: Rings
    ) -> StageCoefficients:
        view = self.view
        shape = len(family.recomputes), len(clusters)
        part_count = self.kind_prefix_sums.shape[1] + len((OVERHEAD, EMBEDDING, OUTPUT))
        parts, handoff = np.zeros((*shape, part_count, len(_METRICS))), np.zeros(shape)
        for choice, member in np.ndindex(shape):
            layout = family.layout(view.training, tensor, family.recomputes[choice])
            costs = view.prices.costs(clusters[member], layout, rings)
            self.cost_model_calls += 1
            rows = [
                (
                    part.forward,
                    part.backward,
                    part.sync,
                    part.update,
                    part.state + part.buffers,
                    part.kept,
                )
                for part in (*costs.layers, costs.embedding, costs.output)
            ]
            is_allowed = self._is_runnable(family, tensor)[choice]
            # An unsupported recomputation is excluded by making it overflow every GPU.
            workspace = costs.workspace if is_allowed else 2 * max(view.memory)
            rows.insert(EMBEDDING, (0, 0, costs.sync_latency, 0, workspace, 0))
            parts[choice, member], handoff[choice, member] = rows, costs.handoff
        memory_limit = min(view.memory_limit(cluster, tensor) for cluster in clusters)
        return StageCoefficients(parts, handoff, float(costs.sent), memory_limit)


class PlacedPipeline:
    """A configuration with the GPUs of each stage. Partitions (`layers`) are `[plan, stage]`."""

    def __init__(
        self,
        factory: PipelineFactory,
        degrees: Degrees,
        places: Sequence[Place],
        extra_warmup: Sequence[int],
        coefficients: Sequence[StageCoefficients],
        boundaries: Sequence[tuple[float, float]],
    ) -> None:
        self.view = factory.view
        self.kind_prefix_sums, self.windows = factory.kind_prefix_sums, factory.windows
        self.degrees, self.places = degrees, tuple(places)
        self.stages, self.chunks = len(places), degrees.interleave
        self.extra_warmup = tuple(extra_warmup) or (0,) * self.stages
        self.batches = self.view.batches(degrees.data, degrees.micro_batch)
        self.blocks_sends = self.view.blocks_sends(self.chunks)
        members = np.arange(max(len(stage.handoff[0]) for stage in coefficients))
        if len(members) > 1:  # Stages in fewer clusters repeat their last.
            coefficients = [
                stage._replace(
                    parts=stage.parts.take(members, axis=1, mode="clip"),
                    handoff=stage.handoff.take(members, axis=1, mode="clip"),
                )
                for stage in coefficients
            ]
        self.part_costs = np.array([stage.parts for stage in coefficients]).transpose(1, 2, 0, 3, 4)
        """`[recomputation, cluster, stage, part, metric]`."""
        if exchange := self.view.prices.embedding_exchange(places):
            waiting = self.view.shared_rings.waiting_for_exchange(places)
            self.part_costs[:, :, waiting, OVERHEAD, SYNC] += exchange
        self.handoff = np.array([stage.handoff for stage in coefficients]).transpose(1, 2, 0)
        self.memory_limit = np.array([stage.memory_limit for stage in coefficients])
        # A transfer occupies its boundary for `busy`, and arrives after a further `delay`.
        self.busy, self.delay = np.array(boundaries).reshape(-1, 2).T
        if self.view.given.measurements:
            self._apply_corrections()
        depths = usual_depth(np.arange(self.stages), self.stages, self.chunks) + self.extra_warmup
        """The chunks in flight on each stage."""
        self.depths = np.minimum(depths, self.batches * self.chunks)
        self.min_layers = np.full(self.stages, self.chunks)
        self.min_layers[[0, -1]] = self.view.costs.least_layers(self.chunks)

    def _apply_corrections(self) -> None:
        corrections = self.view.corrections
        for times in (self.part_costs[..., :RESIDENT], self.handoff, self.busy, self.delay):
            times[...] *= corrections.scaling(self.places).factor(self.degrees)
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
        more_in_flight = min(self.depths[0], self.batches) - 1
        embedding_activations = self.part_costs[:, :, 0, EMBEDDING, ACTIVATIONS]
        fixed[:, :, 0, RESIDENT] += more_in_flight * embedding_activations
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
        turn = np.arange(self.chunks)[:, None, None]
        sizes: IntArray = (layers.T + self.chunks - 1 - turn) // self.chunks
        # Larger chunks come first, but an empty chunk of the first stage is the embedding's.
        sizes[:, 0] = np.where(layers[:, 0] < self.chunks, sizes[::-1, 0], sizes[:, 0])
        return sizes

    def stage_costs(self, layers: IntArray, recompute: IntArray | None = None) -> StageCosts:
        """Return the costs of partitions; `recompute[stage, 1]` fixes each stage's choice."""
        sizes = self.chunk_sizes(layers)
        ends = sizes.reshape(-1, len(layers)).cumsum(axis=0).reshape(sizes.shape)
        before = self.kind_prefix_sums
        kinds = before.take(ends, axis=0) - before.take(ends - sizes, axis=0)
        return self.chunk_costs(kinds, recompute)

    def chunk_costs(self, kinds: FloatArray, recompute: IntArray | None = None) -> StageCosts:
        """Return the costs of plans from their layer counts, as `[turn, stage, plan, kind]`."""
        # `[metric, recomputation, cluster, turn, stage, plan]`, so that plans are contiguous.
        layer_costs = self.part_costs[:, :, None, :, :OVERHEAD]
        chunks = (layer_costs.swapaxes(-1, -2) @ kinds.swapaxes(-1, -2)).transpose(4, 0, 1, 2, 3, 5)
        totals = chunks.sum(axis=3) + self.fixed.transpose(3, 0, 1, 2)[..., None]
        memory = totals[RESIDENT] + self.depths[:, None] * chunks[ACTIVATIONS].max(axis=2)
        overflow = memory.max(axis=1) / self.memory_limit[:, None] - 1
        passes = chunks[_PASSES] + self.handoff[:, :, None, :, None]
        part_passes = self.part_costs.transpose(4, 0, 1, 2, 3)[_PASSES]
        passes[:, :, :, 0, 0] += part_passes[:, :, :, 0, EMBEDDING, None]
        passes[:, :, :, -1, -1] += part_passes[:, :, :, -1, OUTPUT, None]
        passes = passes.max(axis=2)
        closing = totals[SYNC].max(axis=1) + totals[UPDATE].max(axis=1)
        choice = np.maximum(overflow, 0).argmin(axis=0) if recompute is None else recompute
        options = passes[FORWARD], passes[BACKWARD], closing, overflow
        chosen = [each[0] for each in options]
        for other in range(1, len(overflow)):
            chosen = [
                np.where(choice == other, x[other], y) for x, y in zip(options, chosen, strict=True)
            ]
        return StageCosts._make([*chosen, choice])

    def path_bounds(self, costs: StageCosts) -> FloatArray:
        """Return critical-path bounds on the iteration time, as `[bottleneck stage, plan]`.

        A path follows the first micro-batch to a stage, all passes of that stage, and the last
        micro-batch back to a stage's optimizer step. `proofs.layouts.period` has the formulas.
        """
        batches, stages = self.batches, self.stages
        transfer = self._transfers[1:, None]
        inbound_wait = self._transfers[:-1, None] if self.blocks_sends else 0.0
        boundary_wait = self.boundary_wait[:, None]
        forward, backward = costs.forward.sum(axis=0), costs.backward.sum(axis=0)
        round_trip = costs.forward[0] + costs.backward[0] + 2 * transfer
        lead_in = round_trip.cumsum(axis=0) - round_trip - inbound_wait
        end = lead_in + batches * (forward + backward + boundary_wait)
        end_via_last_stage = np.zeros((1, 1))
        if self.chunks == 1:
            # A stage idles while the first micro-batch is downstream, and likewise the last.
            ahead = self.depths[:, None] - 1
            end += ahead * boundary_wait
            behind = round_trip.sum(axis=0) - lead_in - (forward + backward + boundary_wait)
            first_idle = np.maximum(behind - ahead * (forward + boundary_wait), 0)
            last_idle = behind - ahead * (backward + boundary_wait)
            idles_twice = batches > self.depths[:, None]
            end_via_last_stage = end + np.where(idles_twice, first_idle, 0) + last_idle
            end = np.maximum(end + first_idle, end_via_last_stage)
        else:
            # Inequality 3: the last chunk of the model, and the other turns of this stage.
            chunks = costs.forward + costs.backward
            behind = np.arange(stages - 1, 0, -1)[:, None]
            hidden = 2 * behind * (batches // stages - 1) * chunks[:, :-1].max(axis=0)
            other_turns = batches * chunks[:-1, :-1].sum(axis=0) - hidden
            end[:-1] = np.maximum(end[:-1], lead_in[:-1] + batches * chunks[-1, -1] + other_turns)
        if not self.blocks_sends:
            # A boundary carries one transfer at a time, so it may be the bottleneck itself.
            crossings = batches * self.chunks * self.busy[: stages - 1, None]
            end[:-1] = np.maximum(end[:-1], lead_in[:-1] + crossings)
        way_back = costs.backward[0] + transfer
        tail = costs.closing - (way_back.cumsum(axis=0) - way_back - inbound_wait)
        upstream = end + np.maximum.accumulate(tail, axis=0)
        return np.asarray(np.maximum(upstream, end_via_last_stage + tail.max(axis=0)))

    def simulate(self, costs: StageCosts, tick: Callable[[], None] = lambda: None) -> FloatArray:
        """Return the iteration time of each plan, by simulating its schedule."""
        plans = costs.closing.shape[1]
        forward, backward = (each.reshape(-1, plans) for each in (costs.forward, costs.backward))
        busy, delay = (
            np.repeat(np.resize(each, len(forward) - 1)[:, None], plans, axis=1)
            for each in (self.busy, self.delay)
        )
        depths = tuple(self.depths.tolist())
        ends = finish_times(
            forward, backward, busy, delay, depths, self.batches, tick, blocking=self.blocks_sends
        )
        return np.asarray((ends + costs.closing).max(axis=0))

    def simulation_steps(self, plans: int) -> int:
        """Return the effort of `simulate`, in steps of about a microsecond."""
        if self.blocks_sends:
            return int((self.batches + self.stages) * (12 + 0.012 * self.stages * plans))
        passes = 2 * self.batches * self.chunks * self.stages
        return int(passes * (0.5 + 0.4 * plans if plans <= 4 else 2.5 + 0.004 * plans))

    def plan(self, layers: IntArray) -> PipelinePlan:
        """Return the plan of one partition."""
        degrees, clusters = self.degrees, self.view.clusters
        choices = self.stage_costs(layers[None]).recompute[:, 0].tolist()
        stages = tuple(
            Stage(
                hosts=tuple(
                    Host(
                        cluster=clusters[cluster].name,
                        replicas=n // degrees.context,
                        first_gpu=first,
                    )
                    for cluster, first, n in place.parts
                ),
                layers=count,
                tensor=place.tensor,
                recompute=degrees.recomputes[choice],
                extra_warmup=extra,
            )
            for place, count, choice, extra in zip(
                self.places, layers.tolist(), choices, self.extra_warmup, strict=True
            )
        )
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
            stages=stages,
            spread=tuple(clusters[index].name for index in sorted(self.spread_clusters)),
        )

    def costs_by_layer_count(self, mix: FloatArray | None = None) -> tuple[FloatArray, FloatArray]:
        """Return a stage's time per micro-batch and its closing time, as `[stage, layer count]`.

        The former is infinite where the layers do not fit. Each layer is the given `mix` of kinds.
        Without a mix the times are lower bounds: a chunk is the cheapest run of its length.
        """
        kinds = self.part_costs[:, :, :, :OVERHEAD]
        count = np.arange(self.view.layers - self.min_layers.sum() + self.min_layers.max() + 1)
        size, large_chunks = np.divmod(count, self.chunks)
        sizes = np.minimum(np.arange(size[-1] + 2), self.view.layers)
        if mix is None:
            chunk = (self.windows[sizes] @ kinds[:, :, :, None]).min(axis=4)
        else:
            chunk = sizes[:, None] * (mix @ kinds)[:, :, :, None]
        small, large = chunk[:, :, :, size], chunk[:, :, :, np.where(large_chunks, size + 1, size)]
        remainder = large_chunks[:, None] * (large - small)
        totals = self.fixed[:, :, :, None] + self.chunks * small + remainder
        memory = totals[..., RESIDENT] + self.depths[:, None] * large[..., ACTIVATIONS]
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

    @property
    def fits(self) -> bool:
        """Whether every stage fits into memory."""
        return self.time < OUT_OF_MEMORY

    def plan(self) -> PipelinePlan:
        """Return the plan in its public form."""
        return self.pipeline.plan(self.layers)
