"""Builds the relaxation behind the period bound: pipeline stages assigned to slots of GPUs.

Each cluster is divided into *slots* with the GPUs of one stage, and the stages are grouped into
*positions*: the first, runs of middle stages, and the last. For each slot and position,
`build_relaxation` computes the best-case fixed time of a stage, its time per layer, and the layers
that fit into memory. Where layers differ, it does so under several weightings of their kinds.

Arrays are `[type of slot, cluster, variant, part or position, configuration]`. `relaxation`
describes the resulting fields, and `period` the inequalities that use them.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT
from planner.models.heterogeneous_training.proofs.layouts.best_case import (
    MIXED,
    NEVER,
    PURE,
    SHARING,
    BestCaseCosts,
    BestCaseModel,
    BoundaryTimes,
)
from planner.models.heterogeneous_training.proofs.layouts.crossings import least_crossings
from planner.models.heterogeneous_training.proofs.layouts.relaxation import (
    EDGE,
    INNER,
    LayerWeighting,
    Relaxation,
)
from planner.models.heterogeneous_training.search_space.families import Configurations, Families

_TINY = 1e-30
_LAYERS = np.s_[:, :, :, :EMBEDDING]
"""Selects the kinds of layer on the `part` axis."""
COARSE, FINE = 2, 24
"""Numbers of middle positions: more give a tighter but slower bound."""


class ConfigurationCosts(NamedTuple):
    """The best-case costs of some configurations, which are the last axis."""

    costs: BestCaseCosts
    boundaries: BoundaryTimes
    block: IntArray
    """A mixed stage has a multiple of this many GPUs in each cluster."""


class _Positions(NamedTuple):
    """Runs of stages as `[position, configuration]`: the first, the middle ones, the last."""

    stages: IntArray
    min_downstream: IntArray
    max_downstream: IntArray
    is_first: BoolArray
    is_last: BoolArray


def _positions(stages: IntArray, middle: int) -> _Positions:
    """Return at most `middle` runs between the ends, and no more than there are stages."""
    middle = min(middle, max(int(stages.max()) - 2, 0))
    between = np.maximum(stages - 2, 0) * np.arange(middle + 1)[:, None] // max(middle, 1)
    starts = np.vstack([0 * stages, 1 + between, stages])
    max_downstream = stages - 1 - starts[:-1]
    counts = np.diff(starts, axis=0)
    is_first = np.arange(len(counts))[:, None] == 0 * stages
    min_downstream = np.maximum(max_downstream - counts + 1, 0)
    return _Positions(counts, min_downstream, max_downstream, is_first, max_downstream <= 0)


def _stage_kinds(best_case: BestCaseModel) -> list[int]:
    """Return the kind of stage in each type of slot that the instance has: inner, edge, mixed."""
    if len(best_case.clusters) <= 1:
        return [PURE]
    return [PURE, PURE, MIXED, SHARING] if best_case.may_mix else [PURE, PURE]


def _count_slots(
    best_case: BestCaseModel, inputs: ConfigurationCosts, gpus: IntArray, stages: IntArray
) -> FloatArray:
    """Return the inner, edge and mixed slots of each cluster, for stages of `gpus` GPUs."""
    is_possible = np.asarray(inputs.costs.is_possible.any(axis=2))
    available = best_case.gpus[:, None]
    if "tensor" in best_case.view.search.per_stage:
        # Stages of several sizes share the GPUs, and a mixed one counts by its parts.
        stage_count = available / gpus if best_case.may_mix else available // gpus
        inner = np.where(is_possible.any(axis=0), stage_count, 0)
        return np.array([inner, 0 * inner, 0 * inner], float)
    pure = np.where(is_possible[PURE], available // gpus, 0)
    edges = np.where(pure < stages, np.minimum(pure, 2), 0)
    can_mix = is_possible[MIXED:].any(axis=0)
    left_over = np.where(can_mix, available // inputs.block * inputs.block - pure * gpus, 0)
    mixed = np.diff(left_over.cumsum(axis=0) // gpus, axis=0, prepend=0)
    return np.array([pure - edges, edges, mixed], float)


def _transfers(boundaries: BoundaryTimes, slots: FloatArray, position: _Positions) -> FloatArray:
    """Return the seconds of a stage's two boundaries, as `[type of slot, cluster, position, _]`."""
    is_alone = slots[INNER] + slots[EDGE] < 2
    mixed = boundaries.mixed, boundaries.sharing
    near_of_edge = np.where(is_alone, boundaries.outer, boundaries.inner)
    near = np.array([boundaries.inner, near_of_edge, *mixed])[:, :, None]
    far = np.array([boundaries.inner, boundaries.outer, *mixed])[:, :, None]
    has_neighbour = ~(position.is_first & position.is_last)
    has_two = ~(position.is_first | position.is_last)
    return np.asarray(np.where(has_neighbour, near, 0) + np.where(has_two, far, 0))


def _layer_weights(
    work: FloatArray, total_time: FloatArray, memory: FloatArray, *, is_thorough: bool
) -> Iterator[tuple[FloatArray, bool]]:
    """Yield weights as `[kind of layer, configuration]`, and whether they are all 0 or 1.

    Each is a surrogate constraint: the stages must hold the model's total weight. The first counts
    layers, the next count only the slower kinds, and the last are proportional to memory and time.
    """
    yield np.ones_like(work), True
    if len(work) == 1:
        return
    for threshold in np.sort(work, axis=0)[1 if is_thorough else -1 :]:
        yield (work >= threshold).astype(float), True
    for values in (memory, total_time, work) if is_thorough else (memory, total_time):
        yield values / values.max(axis=0), False


def build_relaxation(
    best_case: BestCaseModel,
    families: Families,
    configs: Configurations,
    inputs: ConfigurationCosts,
    positions: int,
) -> Relaxation:
    """Return the relaxation of each configuration, with at most `positions` middle positions."""
    view, selected = best_case.view, families.take(configs.family)
    stages, chunks = configs.stages, configs.interleave
    batches = view.batches(selected.data, selected.micro_batch)
    sizes_differ = "tensor" in view.search.per_stage
    types = _stage_kinds(best_case)
    slots = _count_slots(best_case, inputs, selected.stage_gpus, stages)
    position = _positions(stages, positions)
    blocks_sends = (chunks == 1) & view.blocks_sends(1) & (not sizes_differ)
    transfers = _transfers(inputs.boundaries, slots, position)[: len(types), :, None]
    transfers = np.where(blocks_sends, transfers, 0)
    costs = BestCaseCosts._make(values[types] for values in inputs.costs)
    is_possible = costs.is_possible

    def min_over_slots(values: FloatArray) -> FloatArray:
        """Return the minimum over all possible slots and variants, as `[part, configuration]`."""
        return np.asarray(np.where(is_possible[:, :, :, None], values, NEVER).min(axis=(0, 1, 2)))

    def max_over_slots(values: FloatArray) -> FloatArray:
        return np.asarray(np.where(is_possible[:, :, :, None], values, 0).max(axis=(0, 1, 2, 3)))

    def end_costs(values: FloatArray, embeddings: IntArray | int = 1) -> FloatArray:
        """Return what the embedding and the output add at each position."""
        first = values[:, :, :, EMBEDDING, None] * np.where(position.is_first, embeddings, 0)
        return np.asarray(first + np.where(position.is_last, values[:, :, :, OUTPUT, None], 0))

    # Memory for layers, given the micro-batches in flight at each position.
    interleaved_depth = 2 * position.min_downstream + (chunks - 1) * stages + 1
    depth = np.where(chunks == 1, position.min_downstream + 1, interleaved_depth)
    depth = np.minimum(depth, batches * chunks)
    free = np.where(is_possible, costs.free, -1)[:, :, :, None] - end_costs(costs.resident)
    free -= end_costs(costs.activations, np.minimum(depth, batches))

    # Costs per unit of each weighting.
    layers = np.bincount(view.prices.kinds)[:, None]
    work = costs.work[_LAYERS]
    fastest = min_over_slots(costs.work)
    memory = _Memory(free, costs.resident[_LAYERS], costs.activations[_LAYERS], depth)
    weightings = []
    total_time = batches * work + costs.closing[_LAYERS]
    mean_in_flight = depth.mean(axis=0) / chunks
    typical_bytes = min_over_slots(memory.resident + mean_in_flight * memory.activations)
    layer_costs = fastest[:EMBEDDING], min_over_slots(total_time), typical_bytes
    for weights, is_integral in _layer_weights(*layer_costs, is_thorough=positions > COARSE):
        weightings.append(
            LayerWeighting(
                model_weight=(layers * weights).sum(axis=0),
                is_integral=np.full(len(stages), is_integral),
                min_weight=weights.min(axis=0),
                work=np.maximum(_per_weight(work, weights), _TINY),
                closing=np.maximum(_per_weight(costs.closing[_LAYERS], weights), _TINY),
                total_time=np.maximum(_per_weight(total_time, weights), _TINY),
                excess=np.maximum(_per_weight(work - fastest[:EMBEDDING], weights), 0),
                memory_capacity=memory.capacity(weights, chunks, is_integral=is_integral),
            )
        )

    # Coefficients of the schedule's inequalities.
    handoffs = 2 * chunks * costs.handoff[:, :, :, None]
    boundary = inputs.boundaries.sharing if best_case.may_mix else inputs.boundaries.inner
    layers_work = (layers * fastest[:EMBEDDING]).sum(axis=0)
    min_round_trip = layers_work + fastest[EMBEDDING:].sum(axis=0)
    blocking_sends = np.where(blocks_sends, 2 * (stages - 1), 0)
    min_round_trip += stages * min_over_slots(handoffs)[0] + blocking_sends * boundary.min(axis=0)
    shares = np.delete(costs.forward / np.maximum(costs.work, _TINY), EMBEDDING, axis=3)
    forward_share = np.minimum(min_over_slots(shares).min(axis=0), 0.5)
    in_flight = stages + view.search.extra_warmup
    slowest = work.max(axis=3, keepdims=True)
    sizes = np.repeat(view.tensors, work.shape[2] // len(view.tensors)) / view.tensors[0]
    may_have_empty_chunk = position.is_first | position.is_last | (stages * chunks > view.layers)
    relaxation = Relaxation(
        stages=stages,
        batches=batches,
        chunks=chunks,
        extra_warmup=np.full_like(stages, view.search.extra_warmup),
        weightings=tuple(weightings),
        slots=slots[: len(types)],
        size=np.outer(sizes if sizes_differ else np.ones(work.shape[2]), np.ones(len(stages))),
        positions=position.stages,
        min_downstream=position.min_downstream,
        max_downstream=position.max_downstream,
        min_layers=np.maximum(np.where(may_have_empty_chunk, chunks - 1, chunks), 1),
        fixed_load=end_costs(costs.work) + handoffs + transfers,
        transfers=transfers,
        fixed_closing=end_costs(costs.closing) + costs.sync_latency[:, :, :, None],
        crossing_time=np.where(slots[EDGE] > 0, batches * chunks * inputs.boundaries.outer_busy, 0),
        sending_time=np.zeros(len(stages)),
        layers_work=layers_work,
        min_round_trip=min_round_trip,
        round_trips=np.where(batches > in_flight, 2.0, 1.0),
        periods=np.where(
            batches > in_flight, batches - in_flight - 1, (batches - 1) * forward_share
        ),
        forward_share=forward_share,
        backward_share=1 - max_over_slots(shares[:, :, :, :OUTPUT]),
        embedding=max_over_slots(costs.work[:, :, :, EMBEDDING, None]),
        output=fastest[OUTPUT],
        lead_share=np.where(chunks == 1, 1.0, min_over_slots(work / slowest).min(axis=0)),
        lead_deficit=max_over_slots((layers * (slowest - work)).sum(axis=3, keepdims=True)),
        empty_chunk=np.where(chunks > 1, max_over_slots(slowest), 0),
    )
    # Spread stages can all send over NVLink, however long the pipeline is.
    if not view.training.shared_nics or sizes_differ or best_case.covers_spread:
        return relaxation
    sent = costs.sent.min(axis=(0, 1, 2)) * selected.data * selected.context
    crossings = least_crossings(best_case, inputs.boundaries, configs, selected.stage_gpus, sent)
    return crossings.added_to(relaxation, blocks_sends, fastest[:EMBEDDING].min(axis=0))


def _per_weight(values: FloatArray, weights: FloatArray) -> FloatArray:
    """Return the minimum value per unit weight over the kinds of layer, keeping that axis."""
    shares = np.where(weights > 0, values / np.maximum(weights, _TINY), np.inf)
    return np.asarray(shares.min(axis=3, keepdims=True))


class _Memory(NamedTuple):
    """Bytes that are `free` at each position, and that each kind of layer needs."""

    free: FloatArray
    resident: FloatArray
    activations: FloatArray
    depth: IntArray
    """Chunks in flight at each position; all count as the largest of the stage."""

    def capacity(self, weights: FloatArray, chunks: IntArray, *, is_integral: bool) -> FloatArray:
        """Return the maximum weight of layers that fits at each position."""
        mean_activations = self.depth / chunks * self.activations[:, :, :, :, None]
        spread = self.resident[:, :, :, :, None] + mean_activations
        bytes_per_weight = _per_weight(spread, weights[:, None])[:, :, :, 0]
        if_even = self.free / np.maximum(bytes_per_weight, _TINY)
        if not is_integral:
            return np.asarray(if_even)
        resident = np.maximum(_per_weight(self.resident, weights), _TINY)
        in_flight = self.depth * _per_weight(self.activations, weights)
        one_round = chunks * resident + in_flight  # one more layer in every chunk
        rounds = np.floor(self.free / one_round + 1e-9)
        rest = self.free - rounds * one_round - in_flight
        partial_round = np.clip(rest / resident, 0, chunks - 1)
        return np.asarray(np.minimum(chunks * rounds + partial_round, if_even))
