"""Construction of the relaxation behind the period bound: pipeline stages assigned to GPU slots.

The bound refutes an iteration time T by showing that the p stages cannot hold all layers in that
time. The pipeline has m micro-batches, and v chunks (virtual stages) per stage.

Each cluster is divided into *slots* with the GPUs of one stage. The stages are grouped into
*positions*: the first stage, runs of middle stages, and the last stage. For each slot and position,
`build_relaxation` computes the time of a stage without layers, its time per layer, and the layers
that fit into memory. Each value is the best case over all placements.

Unless noted, arrays are `[type of slot, cluster, variant, part or position, configuration]`, in
seconds or bytes. A variant is a stage's choice of TP degree and recomputation. The parts are the
kinds of layer, then the embedding, then the output layer.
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

COARSE, FINE = 2, 24
"""Numbers of middle positions. More give a tighter but slower bound; both are tuning values."""

_TINY = 1e-30
"""Keeps divisors positive."""
_LAYERS = np.s_[:, :, :, :EMBEDDING]
"""Selects the kinds of layer on the `part` axis."""
_PART_AXIS = 3
_ROUNDING = 1e-9
"""Keeps a quotient that should be an integer from being rounded down to the one below."""
_HALF_FORWARD = 0.5
"""The share of a stage's handoffs and transfers that belongs to its forward passes."""


class ConfigurationCosts(NamedTuple):
    """The best-case costs of some configurations, which are the last axis of every array."""

    costs: BestCaseCosts
    boundaries: BoundaryTimes
    block: IntArray
    """A mixed stage has a multiple of this many GPUs in each cluster."""


class _Positions(NamedTuple):
    """Runs of consecutive stages, as `[position, configuration]`."""

    stage_counts: IntArray
    min_downstream: IntArray
    max_downstream: IntArray
    """The range of the number of stages that follow a stage of the run."""
    is_first: BoolArray
    is_last: BoolArray


class _CriticalPath(NamedTuple):
    """The numbers of round trips and of periods in the bound of `_critical_path`."""

    round_trips: FloatArray
    periods: FloatArray


class _FirstChunks(NamedTuple):
    """The result of `_first_chunks`, which explains the fields."""

    share: FloatArray
    deficit: FloatArray
    empty_chunk: FloatArray


class _Memory(NamedTuple):
    """The memory for layers at each position, and the bytes that each kind of layer needs."""

    available: FloatArray
    resident: FloatArray
    """The bytes of a layer's state and buffers."""
    activations: FloatArray
    """The bytes that a layer keeps for one micro-batch."""
    depth: IntArray
    """Chunks in flight at each position; all count as the largest of the stage."""


def build_relaxation(
    best_case: BestCaseModel,
    families: Families,
    configs: Configurations,
    inputs: ConfigurationCosts,
    middle_positions: int,
) -> Relaxation:
    """Return the relaxation of each configuration.

    Parameters
    ----------
    best_case
        The instance, with its clusters sorted by speed.
    families
        The table of parallelism degrees to which `configs.family` refers.
    configs
        The configurations.
    inputs
        The best-case costs of these configurations.
    middle_positions
        The most positions between the first and the last stage, such as `COARSE` or `FINE`.
    """
    view = best_case.view
    degrees = families.take(configs.family)
    stages = configs.stages
    chunks = configs.interleave
    batches = view.batches(degrees.data, degrees.micro_batch)
    sizes_differ = "tensor" in view.search.per_stage  # Each stage chooses its own TP degree.

    # The slots, the positions, and the costs of a stage in each type of slot.
    cost_rows = _cost_rows(best_case)
    slot_types = len(cost_rows)
    slots = _count_slots(best_case, inputs, degrees.stage_gpus, stages)
    positions = _positions(stages, middle_positions)
    costs = BestCaseCosts._make(values[cost_rows] for values in inputs.costs)

    # A stage waits for its transfers only if sends block. Their times are known only between
    # stages of equal size.
    blocks_sends = (chunks == 1) & view.blocks_sends(interleave=1) & (not sizes_differ)
    slot_transfers = _transfers(inputs.boundaries, slots, positions)[:slot_types]
    transfers = np.where(blocks_sends, slot_transfers[:, :, None], 0)  # Equal for all variants.

    # A *handoff* is the fixed overhead of a pass. Each chunk makes two passes per micro-batch.
    handoffs = 2 * chunks * costs.handoff[:, :, :, None]

    # The *load* of a stage is its time per micro-batch: its *work* (the forward and the backward
    # pass), handoffs and transfers. Once per iteration it also *closes*, by its gradient
    # synchronisation and optimizer step. These are the two times of a stage without layers.
    fixed_load = _end_costs(costs.work, positions) + handoffs + transfers
    fixed_closing = _end_costs(costs.closing, positions) + costs.sync_latency[:, :, :, None]

    # The times and the memory that layers add.
    layer_counts = np.bincount(view.prices.kinds)[:, None]
    min_work = _min_over_slots(costs, costs.work)
    memory = _stage_memory(costs, positions, configs, batches)
    weightings = _weightings(
        costs, memory, min_work, layer_counts, batches, chunks, is_fine=middle_positions > COARSE
    )

    # The *round trip* is the sum of the loads of all stages. At best, every part of the model is on
    # its fastest slot.
    all_layers_work = (layer_counts * min_work[:EMBEDDING]).sum(axis=0)
    embedding_and_output_work = min_work[EMBEDDING:].sum(axis=0)
    all_handoffs = stages * _min_over_slots(costs, handoffs)[0]
    all_transfers = _round_trip_transfers(best_case, inputs.boundaries, stages, blocks_sends)
    min_round_trip = all_layers_work + embedding_and_output_work + (all_handoffs + all_transfers)

    # The delays that the order of the passes imposes.
    forward_share, backward_share = _min_pass_shares(costs)
    path = _critical_path(batches, stages + view.search.extra_warmup, forward_share)
    first_chunks = _first_chunks(costs, layer_counts, chunks)

    # The link out of a cluster with edge slots carries m v transfers, one after the other.
    crossing_time = np.where(slots[EDGE] > 0, batches * chunks * inputs.boundaries.outer_busy, 0)

    relaxation = Relaxation(
        stages=stages,
        batches=batches,
        chunks=chunks,
        extra_warmup=np.full_like(stages, view.search.extra_warmup),
        weightings=weightings,
        slots=slots[:slot_types],
        slots_per_stage=np.outer(_variant_sizes(best_case, costs), np.ones(len(stages))),
        stage_counts=positions.stage_counts,
        min_downstream=positions.min_downstream,
        max_downstream=positions.max_downstream,
        min_layers=_min_layers(positions, stages, chunks, view.layers),
        fixed_load=fixed_load,
        transfers=transfers,
        fixed_closing=fixed_closing,
        crossing_time=crossing_time,
        sending_time=np.zeros(len(stages)),  # `crossings` may raise it below.
        layers_work=all_layers_work,
        min_round_trip=min_round_trip,
        round_trips=path.round_trips,
        periods=path.periods,
        forward_share=forward_share,
        backward_share=backward_share,
        embedding_work=_max_over_slots(costs, costs.work[:, :, :, EMBEDDING, None]),
        output_work=min_work[OUTPUT],
        lead_share=first_chunks.share,
        lead_deficit=first_chunks.deficit,
        empty_chunk=first_chunks.empty_chunk,
    )
    if not _can_bound_crossings(best_case, sizes_differ=sizes_differ):
        return relaxation

    # A pipeline that is too long for one NVLink domain must send over NICs somewhere. Add the time
    # of these *crossings*, for the fewest bytes that a whole stage sends per micro-batch.
    sent = costs.sent.min(axis=(0, 1, 2)) * degrees.data * degrees.context
    crossings = least_crossings(best_case, inputs.boundaries, configs, degrees.stage_gpus, sent)
    fastest_layer_work = min_work[:EMBEDDING].min(axis=0)
    return crossings.added_to(relaxation, blocks_sends, fastest_layer_work)


def _can_bound_crossings(best_case: BestCaseModel, *, sizes_differ: bool) -> bool:
    """Return whether the bound on the transfers between NVLink domains is valid."""
    # It assumes that a stage's sends share the NICs, and that all stages have the same size.
    if not best_case.view.training.shared_nics or sizes_differ:
        return False

    # Stages whose replicas are spread over the nodes can all send over NVLink.
    return not best_case.covers_spread


def _round_trip_transfers(
    best_case: BestCaseModel, boundaries: BoundaryTimes, stages: IntArray, blocks_sends: BoolArray
) -> FloatArray:
    """Return the least time for which all stages together wait for one micro-batch's transfers."""
    # The micro-batch crosses each of the p - 1 boundaries forward and backward.
    blocking_sends = np.where(blocks_sends, 2 * (stages - 1), 0)

    # Each counts at the speed of the fastest type of boundary that the instance allows.
    fastest_boundary = boundaries.sharing if best_case.may_mix else boundaries.inner
    return np.asarray(blocking_sends * fastest_boundary.min(axis=0))


def _min_layers(
    positions: _Positions, stages: IntArray, chunks: IntArray, model_layers: int
) -> IntArray:
    """Return the fewest layers of a stage at each position, which is usually one per chunk."""
    # A chunk of an end stage may hold only the embedding or the loss.
    is_end = positions.is_first | positions.is_last
    has_too_few_layers = stages * chunks > model_layers
    may_have_empty_chunk = is_end | has_too_few_layers
    return np.asarray(np.maximum(np.where(may_have_empty_chunk, chunks - 1, chunks), 1))


def _min_pass_shares(costs: BestCaseCosts) -> tuple[FloatArray, FloatArray]:
    """Return the least forward share of a load, and the least backward share of a layer's work.

    The embedding is left out, since the bounds subtract its work separately.
    """
    part_shares = costs.forward / np.maximum(costs.work, _TINY)
    without_embedding = np.delete(part_shares, EMBEDDING, axis=_PART_AXIS)

    # The share of a sum is at least the least share of its terms: work, handoffs and transfers.
    share_of_work = _min_over_slots(costs, without_embedding).min(axis=0)
    forward_share = np.minimum(share_of_work, _HALF_FORWARD)
    backward_share = 1 - _max_over_slots(costs, part_shares[_LAYERS])
    return forward_share, backward_share


def _critical_path(
    batches: IntArray, in_flight: IntArray, forward_share: FloatArray
) -> _CriticalPath:
    """Return a bound on plain 1F1B whose first stage holds at most w = `in_flight` micro-batches.

    Let R be the round trip, and q the *period*, which is the largest load of a stage.

    If m > w, micro-batch w + 1 starts only when the first has made its round trip. The last one
    follows m - w - 1 periods later, and makes a round trip too: T >= 2 R + (m - w - 1) q.

    Otherwise all micro-batches may be in flight at once. The last one still waits for m - 1 forward
    passes of the slowest stage: T >= R + (m - 1) `forward_share` q.
    """
    has_steady_state = batches > in_flight
    periods = np.where(has_steady_state, batches - in_flight - 1, (batches - 1) * forward_share)
    return _CriticalPath(round_trips=np.where(has_steady_state, 2.0, 1.0), periods=periods)


def _first_chunks(costs: BestCaseCosts, layer_counts: IntArray, chunks: IntArray) -> _FirstChunks:
    """Return a bound on the time of the first chunks of some stages, which delay later stages.

    Let the loads of these stages add up to P. The first chunk of a stage has at least 1 / v of its
    layers, so with equal layers the first chunks take at least P / v. Three corrections apply:

    1. Their layers may be of a lighter kind, but they take at least `share` P / v. The share is the
       work of the lightest kind relative to the heaviest.
    2. They also take at least P / v - `deficit`. The deficit is the time that the whole model saves
       by not having only the heaviest kind.
    3. The model's first chunk may hold only the embedding. Both limits are therefore lowered by the
       work of one layer, `empty_chunk`.

    For example, a model with two layers of 3 ms and six of 4 ms has a share of 3/4, a deficit of
    2 ms and an empty chunk of 4 ms.
    """
    layer_work = costs.work[_LAYERS]
    heaviest_work = layer_work.max(axis=_PART_AXIS, keepdims=True)

    share = _min_over_slots(costs, layer_work / heaviest_work).min(axis=0)
    deficit = (layer_counts * (heaviest_work - layer_work)).sum(axis=_PART_AXIS, keepdims=True)

    # With v = 1, the first chunk is the whole stage.
    return _FirstChunks(
        share=np.where(chunks == 1, 1.0, share),
        deficit=_max_over_slots(costs, deficit),
        empty_chunk=np.where(chunks > 1, _max_over_slots(costs, heaviest_work), 0),
    )


def _positions(stages: IntArray, max_middle: int) -> _Positions:
    """Group the stages into the first, at most `max_middle` nearly equal runs, and the last.

    For example, 7 stages with two middle runs give positions of 1, 2, 3 and 1 stages. All
    configurations get equally many positions, so those of a short pipeline may be empty.
    """
    middle = min(max_middle, max(int(stages.max()) - 2, 0))
    middle_stages = np.maximum(stages - 2, 0)
    middle_offsets = middle_stages * np.arange(middle + 1)[:, None] // max(middle, 1)

    # The first stage of each position, followed by the end of the pipeline.
    starts = np.vstack([np.zeros_like(stages), 1 + middle_offsets, stages])
    stage_counts = np.diff(starts, axis=0)
    max_downstream = stages - 1 - starts[:-1]

    is_first = np.zeros(stage_counts.shape, bool)
    is_first[0] = True
    return _Positions(
        stage_counts=stage_counts,
        min_downstream=np.maximum(max_downstream - stage_counts + 1, 0),
        max_downstream=max_downstream,
        is_first=is_first,
        is_last=max_downstream <= 0,
    )


def _cost_rows(best_case: BestCaseModel) -> list[int]:
    """Return the row of `BestCaseCosts` for each type of slot that the instance has.

    A *pure* stage lies in one cluster, and a *mixed* stage has replicas in several. The type of a
    slot decides how fast its stage can send:

    0. An *inner* slot holds a pure stage whose neighbours may be in the same cluster.
    1. An *edge* slot holds a pure stage that must send to another cluster.
    2. A *mixed* slot holds a mixed stage, which sends over NICs.
    3. A *sharing* slot is a mixed one whose stage has a neighbour in the same NVLink domains.
    """
    if len(best_case.clusters) <= 1:
        return [PURE]
    if best_case.may_mix:
        return [PURE, PURE, MIXED, SHARING]
    return [PURE, PURE]


def _variant_sizes(best_case: BestCaseModel, costs: BestCaseCosts) -> FloatArray:
    """Return the slots that a stage of each variant takes; a slot suits the smallest TP degree."""
    view = best_case.view
    variant_count = costs.work.shape[2]
    if "tensor" not in view.search.per_stage:
        return np.ones(variant_count)

    # The variants are ordered by TP degree, the smallest first, and then by recomputation.
    variant_tensors = np.repeat(view.tensors, variant_count // len(view.tensors))
    return np.asarray(variant_tensors / view.tensors[0])


def _count_slots(
    best_case: BestCaseModel, inputs: ConfigurationCosts, stage_gpus: IntArray, stages: IntArray
) -> FloatArray:
    """Return the inner, edge and mixed slots, as `[type of slot, cluster, configuration]`."""
    is_possible = np.asarray(inputs.costs.is_possible.any(axis=2))  # With any variant.
    cluster_gpus = best_case.gpus[:, None]

    if "tensor" in best_case.view.search.per_stage:
        # Stages of several sizes share the GPUs, so all slots count as inner. A mixed stage takes
        # a fraction of a slot from each of its clusters.
        slots = cluster_gpus / stage_gpus if best_case.may_mix else cluster_gpus // stage_gpus
        inner = np.where(is_possible.any(axis=0), slots, 0)
        return np.array([inner, np.zeros_like(inner), np.zeros_like(inner)], float)

    # A pipeline must leave a cluster that is too small for it, at one end or both.
    pure = np.where(is_possible[PURE], cluster_gpus // stage_gpus, 0)
    edges = np.where(pure < stages, np.minimum(pure, 2), 0)

    # Mixed stages take the GPUs that the pure slots leave over, in whole blocks.
    can_mix = is_possible[MIXED:].any(axis=0)
    gpus_in_blocks = cluster_gpus // inputs.block * inputs.block
    left_over = np.where(can_mix, gpus_in_blocks - pure * stage_gpus, 0)
    return np.array([pure - edges, edges, _mixed_slots(left_over, stage_gpus)], float)


def _mixed_slots(left_over: IntArray, stage_gpus: IntArray) -> IntArray:
    """Return the slots formed from the GPUs `left_over`, both as `[cluster, configuration]`.

    The GPUs are accumulated from the fastest cluster on, and each slot is credited to the cluster
    that completes it. If a stage has 4 GPUs and three clusters leave 2 each, that gives (0, 1, 0).
    """
    completed_slots = left_over.cumsum(axis=0) // stage_gpus
    return np.asarray(np.diff(completed_slots, axis=0, prepend=0))


def _transfers(boundaries: BoundaryTimes, slots: FloatArray, positions: _Positions) -> FloatArray:
    """Return the total time of a stage's boundaries; the result has no `variant` axis."""
    # An edge slot has a neighbour in another cluster, behind an `outer` boundary. Its other
    # neighbour can be in the same cluster only if that has a second pure slot.
    is_only_slot = slots[INNER] + slots[EDGE] < 2
    other_side_of_edge = np.where(is_only_slot, boundaries.outer, boundaries.inner)

    # The two boundaries of a stage in an inner, an edge, a mixed and a sharing slot.
    faster = np.array([boundaries.inner, other_side_of_edge, boundaries.mixed, boundaries.sharing])
    slower = np.array([boundaries.inner, boundaries.outer, boundaries.mixed, boundaries.sharing])

    # A middle stage has both boundaries. An end stage has only one, which at best is the faster.
    has_neighbour = ~(positions.is_first & positions.is_last)
    has_two_neighbours = ~(positions.is_first | positions.is_last)
    first_boundary = np.where(has_neighbour, faster[:, :, None], 0)
    second_boundary = np.where(has_two_neighbours, slower[:, :, None], 0)
    return np.asarray(first_boundary + second_boundary)


def _stage_memory(
    costs: BestCaseCosts, positions: _Positions, configs: Configurations, batches: IntArray
) -> _Memory:
    """Return the memory that remains for layers, given the chunks in flight at each position."""
    # A stage with d stages after it holds d + 1 chunks in plain 1F1B, and 2 d + (v - 1) p + 1 with
    # interleaving, but never more than the m v of an iteration.
    chunks = configs.interleave
    interleaved_depth = 2 * positions.min_downstream + (chunks - 1) * configs.stages + 1
    depth = np.where(chunks == 1, positions.min_downstream + 1, interleaved_depth)
    depth = np.minimum(depth, batches * chunks)

    # A negative amount rules out the slots on which a stage cannot run.
    free_memory = np.where(costs.is_possible, costs.free_memory, -1)[:, :, :, None]
    available = free_memory - _end_costs(costs.resident, positions)

    # The embedding keeps activations for each micro-batch in flight, of which there are at most m.
    available -= _end_costs(costs.activations, positions, embeddings=np.minimum(depth, batches))
    return _Memory(available, costs.resident[_LAYERS], costs.activations[_LAYERS], depth)


def _memory_capacity(
    memory: _Memory, weights: FloatArray, chunks: IntArray, *, is_integral: bool
) -> FloatArray:
    """Return the most weight of layers that fits; `is_integral` says that weights are 0 or 1."""
    with_even_chunks = _capacity_of_even_chunks(memory, weights, chunks)
    if not is_integral:
        return with_even_chunks
    with_whole_layers = _capacity_of_whole_layers(memory, weights, chunks)
    return np.asarray(np.minimum(with_whole_layers, with_even_chunks))


def _capacity_of_even_chunks(memory: _Memory, weights: FloatArray, chunks: IntArray) -> FloatArray:
    """Return the weight that fits if the layers could be divided evenly among the v chunks.

    A layer's activations are then held `depth` / v times.
    """
    # Insert an axis for the position after that for the kind of layer, which is then removed.
    activations = memory.activations[..., None, :]
    resident = memory.resident[..., None, :]
    layer_bytes = resident + memory.depth / chunks * activations
    bytes_per_weight = _per_weight(layer_bytes, weights[:, None]).squeeze(_PART_AXIS)
    return np.asarray(memory.available / np.maximum(bytes_per_weight, _TINY))


def _capacity_of_whole_layers(memory: _Memory, weights: FloatArray, chunks: IntArray) -> FloatArray:
    """Return how many layers of weight 1 fit, given that a chunk holds whole layers.

    Deal the layers to the v chunks in *rounds*. Each layer needs its resident bytes. Each round,
    even a partial one, adds a layer to the largest chunk, and so `depth` times its activations.

    For example, take v = 2, 10 resident bytes per layer and 30 bytes of activations per round.
    Then 140 bytes hold two full rounds of 50, and a partial round of one layer: 5 layers in all.
    """
    resident = np.maximum(_per_weight(memory.resident, weights), _TINY)
    round_activations = memory.depth * _per_weight(memory.activations, weights)
    round_bytes = chunks * resident + round_activations
    full_rounds = np.floor(memory.available / round_bytes + _ROUNDING)

    spare_bytes = memory.available - full_rounds * round_bytes - round_activations
    partial_round_layers = np.clip(spare_bytes / resident, 0, chunks - 1)
    return np.asarray(chunks * full_rounds + partial_round_layers)


def _weightings(
    costs: BestCaseCosts,
    memory: _Memory,
    min_work: FloatArray,
    layer_counts: IntArray,
    batches: IntArray,
    chunks: IntArray,
    *,
    is_fine: bool,
) -> tuple[LayerWeighting, ...]:
    """Return the weightings of the kinds of layer, each with its costs per unit of weight.

    A *weighting* gives each kind of layer a weight, so that unequal layers can be counted together.
    Any weights give a valid bound, since the stages must hold the model's total weight.

    `min_work` is the work of each part on its fastest slot, and `layer_counts` is the number of
    layers of each kind. With `is_fine`, there are more weightings.
    """
    work = costs.work[_LAYERS]
    closing = costs.closing[_LAYERS]
    total_time = batches * work + closing
    min_layer_work = min_work[:EMBEDDING]

    # These costs only choose the weights, so the mean depth over the positions will do.
    mean_in_flight = memory.depth.mean(axis=0) / chunks
    typical_bytes = _min_over_slots(costs, memory.resident + mean_in_flight * memory.activations)
    min_total_time = _min_over_slots(costs, total_time)
    all_weights = _layer_weights(min_layer_work, min_total_time, typical_bytes, is_fine=is_fine)

    return tuple(
        LayerWeighting(
            model_weight=(layer_counts * weights).sum(axis=0),
            is_integral=np.full(len(batches), is_integral),
            min_weight=weights.min(axis=0),
            work=np.maximum(_per_weight(work, weights), _TINY),
            closing=np.maximum(_per_weight(closing, weights), _TINY),
            total_time=np.maximum(_per_weight(total_time, weights), _TINY),
            excess=np.maximum(_per_weight(work - min_layer_work, weights), 0),
            memory_capacity=_memory_capacity(memory, weights, chunks, is_integral=is_integral),
        )
        for weights, is_integral in all_weights
    )


def _layer_weights(
    work: FloatArray, total_time: FloatArray, memory: FloatArray, *, is_fine: bool
) -> Iterator[tuple[FloatArray, bool]]:
    """Yield weights as `[kind of layer, configuration]`, and whether they are all 0 or 1."""
    # Count all layers.
    yield np.ones_like(work), True
    if len(work) == 1:
        return

    # Count only the layers that have at least some amount of work.
    sorted_work = np.sort(work, axis=0)
    thresholds = sorted_work[1:] if is_fine else sorted_work[-1:]
    for threshold in thresholds:
        yield np.where(work >= threshold, 1.0, 0.0), True

    # Weigh the layers in proportion to one of their costs.
    yield memory / memory.max(axis=0), False
    yield total_time / total_time.max(axis=0), False
    if is_fine:
        yield work / work.max(axis=0), False


def _end_costs(
    values: FloatArray, positions: _Positions, embeddings: IntArray | int = 1
) -> FloatArray:
    """Return the cost of the embedding at the first position, and of the output at the last.

    `values` is a cost of each part. That of the embedding counts `embeddings` times.
    """
    embedding = values[:, :, :, EMBEDDING, None] * np.where(positions.is_first, embeddings, 0)
    output = np.where(positions.is_last, values[:, :, :, OUTPUT, None], 0)
    return np.asarray(embedding + output)


def _min_over_slots(costs: BestCaseCosts, values: FloatArray) -> FloatArray:
    """Return the minimum over all possible slots and variants, as `[part, configuration]`."""
    possible_values = np.where(costs.is_possible[:, :, :, None], values, NEVER)
    return np.asarray(possible_values.min(axis=(0, 1, 2)))


def _max_over_slots(costs: BestCaseCosts, values: FloatArray) -> FloatArray:
    """Return for each configuration the maximum over all possible slots, variants and parts."""
    possible_values = np.where(costs.is_possible[:, :, :, None], values, 0)
    return np.asarray(possible_values.max(axis=(0, 1, 2, 3)))


def _per_weight(values: FloatArray, weights: FloatArray) -> FloatArray:
    """Return the minimum value per unit weight over the kinds of layer, keeping that axis."""
    ratios = np.where(weights > 0, values / np.maximum(weights, _TINY), np.inf)
    return np.asarray(ratios.min(axis=_PART_AXIS, keepdims=True))
