"""Lagrangian relaxation of the assignment of pipeline stages to slots of GPUs.

`period` limits the number of layers that a stage can hold within a given time. This module decides
whether any assignment of the stages to GPUs could then hold all layers of the model.

The GPUs of each cluster are divided into *slots*, each large enough for one stage. A stage earns a
profit, such as the number of layers that it can hold. The profit depends on the stage's slot, on
its *variant* (TP degree and recomputation), and on where it lies in the pipeline. To keep the
arrays small, a run of consecutive stages is treated alike, as one *position*.

No slot can serve two stages. This constraint is relaxed by charging any multiplier u >= 0 for each
slot. Every stage then takes the slot with its best profit less u, whatever the others take. A real
assignment pays for each slot at most once, so (Geoffrion 1974)

    total profit <= sum over slots of u + sum over stages of max over slots of (profit - u).

For example, take three stages, one slot for 8 layers and five slots for 3. With u = 5 on the first
slot and 0 on the others, the bound is 5 + 3 x 3 = 14 layers. If the bound is less than the model's
layers, the configuration has no plan.

A stage is *pure* if it lies in one cluster, and *mixed* if its replicas span several. There are
three types of slot:

- `INNER`: for a pure stage whose neighbours may be in the same cluster.
- `EDGE`: for a pure stage next to another cluster. A cluster has at most two edge slots, and none
  if it could hold the whole pipeline.
- `MIXED_SLOT`: for a mixed stage, from the GPUs that the pure slots leave over. Arrays of costs
  have two entries for it: without and with a neighbour in the same NVLink domain.

Many configurations are treated at once. Unless noted, arrays are `[type of slot, cluster, variant,
position, configuration]`, or broadcast to that. The clusters are sorted from fastest to slowest.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from typing import Any, NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray

INNER, EDGE, MIXED_SLOT = range(3)
"""The types of slot."""

_CHOICE_AXES = (0, 1, 2)
"""The axes over which a stage chooses: type of slot, cluster and variant."""
_VARIANT_AXIS, _POSITION_AXIS = 2, 3

_SLACK = 1e-9
"""A tolerance for rounding errors in counts of layers and slots."""
_UNUSABLE = -1e7
"""The profit of a forbidden assignment: below any real one, in layers or seconds."""
_SHORTAGE_PROFIT = _UNUSABLE / 2
"""The marginal profit if there are too few usable slots. Each usable slot then gets a huge
multiplier, which makes the bound hugely negative. The half keeps the profit of such a slot, less
its multiplier, above `_UNUSABLE`."""


@dataclass(frozen=True)
class _Arrays:
    """A record of arrays whose last axis is the configuration, or of tuples of such records."""

    def take(self, configs: IntArray | BoolArray) -> Self:
        """Return the record for the given configurations only."""
        indices = np.flatnonzero(configs) if configs.dtype == bool else configs

        selected: dict[str, Any] = {}
        for field in fields(self):
            value = getattr(self, field.name)
            if isinstance(value, tuple):
                selected[field.name] = tuple(record.take(indices) for record in value)
            else:
                selected[field.name] = value.take(indices, axis=-1)
        return replace(self, **selected)


@dataclass(frozen=True)
class LayerWeighting(_Arrays):
    """A weight for each kind of layer, and the minimum costs per unit of weight.

    Each weighting gives a surrogate constraint: the stages must hold the model's total weight.
    """

    model_weight: FloatArray
    """The total weight of the model's layers."""
    is_integral: BoolArray
    """Whether all weights are 0 or 1, so that limits can be rounded down."""
    min_weight: FloatArray
    """The weight of the lightest kind of layer."""
    work: FloatArray
    """Forward and backward time of one micro-batch."""
    closing: FloatArray
    """The time of gradient synchronisation and optimizer step."""
    total_time: FloatArray
    """`work` for all micro-batches, plus `closing`."""
    excess: FloatArray
    """Work beyond that of the same layers on the fastest slot."""
    memory_capacity: FloatArray
    """The weight that fits into memory; negative where the slot cannot be used."""


@dataclass(frozen=True)
class Relaxation(_Arrays):
    """The slots, the positions and the best-case times in seconds of each configuration.

    Types of slot that an instance cannot have are left out. A stage's *load* is its time per
    micro-batch, and its *work* is the forward and backward part of that. The *round trip* R is the
    sum of all loads.

    This module uses the weightings, the slots, `stage_counts`, `min_layers`, `fixed_load` and
    `layers_work`. The other times are coefficients with which `period` limits each stage's layers.
    """

    stages: IntArray
    batches: IntArray
    chunks: IntArray
    """The number of stages p, of micro-batches m, and of chunks per stage v."""
    extra_warmup: IntArray
    """The most forward passes that a stage may add to its warm-up."""
    weightings: tuple[LayerWeighting, ...]
    """The first weighting gives every layer the weight 1."""

    slots: FloatArray
    """The number of slots, as `[type of slot, cluster, configuration]`."""
    slots_per_stage: FloatArray
    """The slots that a stage of each variant takes, as `[variant, configuration]`."""
    stage_counts: IntArray
    """The number of stages at each position. The first stage is a position of its own."""
    min_downstream: IntArray
    max_downstream: IntArray
    """The range of the number of stages that follow a stage at each position."""
    min_layers: IntArray
    """The fewest layers that a stage at each position may have."""

    fixed_load: FloatArray
    """The load of a stage without layers."""
    transfers: FloatArray
    """The part of `fixed_load` for which the stage waits at its boundaries."""
    fixed_closing: FloatArray
    """The gradient synchronisation and optimizer step of a stage without layers."""
    crossing_time: FloatArray
    """Minimum time per iteration of the transfers that leave a cluster's pure stages."""
    sending_time: FloatArray
    """Minimum time until the first stage ends its passes, at the pace of the slowest boundary."""

    layers_work: FloatArray
    """The work of all layers, each on its fastest slot."""
    min_round_trip: FloatArray
    """A lower bound on the round trip R, which is the sum of all loads."""
    round_trips: FloatArray
    periods: FloatArray
    """Plain 1F1B takes at least `round_trips` times R plus `periods` times the largest load."""
    forward_share: FloatArray
    """Minimum share of the forward pass in any load, apart from the embedding's."""
    backward_share: FloatArray
    """Minimum share of the backward pass in the work of any layer."""
    embedding_work: FloatArray
    """Maximum work of the embedding."""
    output_work: FloatArray
    """Minimum work of the output layer and the loss."""
    lead_share: FloatArray
    """The first chunks of stages whose loads add up to P take at least this share of P/v."""
    lead_deficit: FloatArray
    """They also take at least P/v less this time. Both limits allow for unequal layers."""
    empty_chunk: FloatArray
    """The further time that they save if the model's first chunk holds only the embedding."""


class _Assignment(NamedTuple):
    """The fields of a `Relaxation` that constrain the assignment, whatever its profits."""

    stages: IntArray
    slots: FloatArray
    slots_per_stage: FloatArray
    stage_counts: IntArray


def usable_limits(
    relaxation: Relaxation, limits: Iterator[FloatArray], can_leave: BoolArray | np.bool_
) -> Iterator[FloatArray]:
    """Round down the weight that a stage can hold, and mark impossible stages as `_UNUSABLE`.

    `limits` and the result have one array for each weighting. `can_leave` says whether a pipeline
    has the time to send out of each cluster, as `[cluster, configuration]`.
    """
    is_usable = None
    for weighting, limit in zip(relaxation.weightings, limits, strict=True):
        limit = np.minimum(limit + _SLACK, weighting.model_weight)
        limit = np.where(weighting.is_integral, np.floor(limit), limit)

        # The first weighting counts layers, and decides for all which stages are possible.
        if is_usable is None:
            is_usable = limit >= relaxation.min_layers
            has_edge_slots = len(limit) > EDGE
            if has_edge_slots:
                _forbid_clusters_without_exit(is_usable, relaxation.slots, can_leave)

        yield np.where(is_usable, limit, _UNUSABLE)


def _forbid_clusters_without_exit(
    is_usable: BoolArray, slots: FloatArray, can_leave: BoolArray | np.bool_
) -> None:
    """Clear `is_usable` for the pure stages of each cluster that a pipeline could not leave.

    If a cluster with edge slots has any pure stage, one of them is on an edge. So an edge must be
    usable with some variant and at some position.
    """
    # These arrays are `[cluster, configuration]`.
    has_usable_edge = is_usable[EDGE].any(axis=(1, 2))
    needs_no_edge = slots[EDGE] == 0
    allows_pure_stages = (has_usable_edge | needs_no_edge) & can_leave

    pure_slot_types = slice(INNER, EDGE + 1)
    is_usable[pure_slot_types] &= allows_pure_stages[:, None, None]


def covers_model(relaxation: Relaxation, limits: list[FloatArray]) -> BoolArray:
    """Return for each configuration whether its stages may hold the model within `limits`.

    `limits` is the result of `usable_limits`. The test must pass under every weighting.
    """
    # One call bounds all weightings, as if they were further configurations.
    repeated: dict[str, Any] = {
        name: np.concatenate([getattr(relaxation, name)] * len(limits), axis=-1)
        for name in _Assignment._fields
    }
    max_weight = _max_profit(_Assignment(**repeated), np.concatenate(limits, axis=-1))

    model_weight = np.array([weighting.model_weight for weighting in relaxation.weightings])
    is_enough = max_weight.reshape(model_weight.shape) >= model_weight * (1 - _SLACK)
    return np.asarray(np.all(is_enough, axis=0))


def round_trip_bound(
    relaxation: Relaxation, weighting: LayerWeighting, limit: FloatArray
) -> FloatArray:
    """Return a lower bound on the round trip R, if no stage holds more weight than `limit`.

    A stage that holds the weight w adds `excess` w + `fixed_load` to `layers_work`. The w add up to
    the model's weight W. Dualising that constraint with any `reward` per unit of weight gives

        R >= layers_work + reward W - max of the sum over stages of (reward - excess) w - fixed_load

    The maximum is over the assignments of stages to slots, and `_max_profit` bounds it.
    """
    # The weight that a slot can hold, and its excess work per unit of weight, at their best over
    # positions and variants. Both become `[type of slot, cluster, configuration]`.
    stage_capacity = np.maximum(limit.max(axis=_POSITION_AXIS), 0)
    slot_capacity = (stage_capacity / relaxation.slots_per_stage).max(axis=_VARIANT_AXIS)
    slot_capacity = _merge_mixed(slot_capacity, np.max)
    slot_excess = _merge_mixed(weighting.excess.min(axis=(_VARIANT_AXIS, _POSITION_AXIS)), np.min)

    # To choose the reward, fill the slots in ascending order of excess until they hold the model.
    # The reward is the excess of the last slot that this takes.
    order = np.argsort(slot_excess.reshape(-1, len(relaxation.stages)), axis=0)
    cumulative_capacity = _in_order(slot_capacity * relaxation.slots, order).cumsum(axis=0)
    is_enough = cumulative_capacity >= weighting.model_weight - _SLACK
    reward = _at_marginal_slot(slot_excess, order, is_enough)

    # A stage takes all the weight that it can if that pays, and otherwise as little as it may.
    min_weight = weighting.min_weight * relaxation.min_layers
    weight = np.where(weighting.excess < reward, limit, min_weight)
    profit = (reward - weighting.excess) * weight - relaxation.fixed_load
    max_profit = _max_profit(relaxation, np.where(limit > _UNUSABLE, profit, _UNUSABLE))
    return np.asarray(relaxation.layers_work + reward * weighting.model_weight - max_profit)


def _max_profit(problem: Relaxation | _Assignment, profit: FloatArray) -> FloatArray:
    """Return a Lagrangian upper bound on the total profit of assigning all stages to slots."""
    profit = _merge_mixed(profit, np.max)
    has_slot = np.array(problem.slots > 0)
    has_slot[MIXED_SLOT:] = True  # A mixed stage can also take a pure slot.
    profit = np.where(has_slot[:, :, None, None], profit, _UNUSABLE)

    def best_total(stage_profit: FloatArray) -> FloatArray:
        """Return the total if every stage takes its best slot and variant, whatever the supply."""
        by_position = stage_profit.max(axis=_CHOICE_AXES)
        return np.asarray((problem.stage_counts * by_position).sum(axis=0))

    sizes_differ = problem.slots_per_stage.max() > 1

    # With one type of slot and one cluster, stages of equal size do not compete for better slots,
    # so multipliers are not needed.
    slots_are_alike = profit.shape[:2] == (1, 1)
    if slots_are_alike and not sizes_differ:
        return best_total(profit)

    upper_bound = np.full(len(problem.stages), np.inf)
    for multiplier in _multipliers(problem, profit, sizes_differ):
        # `slot_cost` is `[type of slot, cluster, variant, configuration]`, at any position.
        slot_cost = multiplier[:, :, None] * problem.slots_per_stage
        reduced_profit = profit - slot_cost[:, :, :, None]
        dual_value = best_total(reduced_profit) + _supply_value(problem.slots, multiplier)
        upper_bound = np.minimum(upper_bound, dual_value)
    return upper_bound


def _multipliers(
    problem: Relaxation | _Assignment, profit: FloatArray, sizes_differ: bool
) -> Iterator[FloatArray]:
    """Yield heuristic multipliers, as `[type of slot, cluster, configuration]`.

    Any multipliers give a valid bound. These come from a greedy assignment, which takes slots in
    descending order of a typical profit until every stage has one. The multiplier of a slot is
    the amount by which its typical profit exceeds that of the *marginal* slot, the last one taken.
    """
    # The first typical profit is the mean over the stages. A forbidden position would swamp that
    # mean, so it counts as the lowest real profit, or as 0 if that is lower. A slot on which all
    # positions are forbidden gets `_SHORTAGE_PROFIT`.
    best_profit = np.maximum(profit.max(axis=_POSITION_AXIS), _SHORTAGE_PROFIT)
    real_profit = np.where(profit > _UNUSABLE, profit, 0)
    lowest_profit = real_profit.min(axis=(*_CHOICE_AXES, _POSITION_AXIS), initial=0)
    position_profit = problem.stage_counts * np.maximum(profit, lowest_profit)
    mean_profit = np.minimum(position_profit.sum(axis=_POSITION_AXIS) / problem.stages, best_profit)

    # The second is the best profit over the positions between the first and the last stage.
    middle_profit = profit[:, :, :, 1:-1].max(axis=_POSITION_AXIS, initial=_UNUSABLE)
    middle_profit = np.maximum(middle_profit, mean_profit)

    # If stages take different numbers of slots, the greedy order is rough. Then fractions of the
    # marginal profit are tried as well.
    marginal_shares = (1.0, 0.5, 0.0) if sizes_differ else (1.0,)

    for typical_profit in (mean_profit, middle_profit):
        slot_profit = typical_profit.max(axis=_VARIANT_AXIS)
        has_mixed_slots = len(slot_profit) > MIXED_SLOT
        if has_mixed_slots:
            # A mixed stage can take any slot.
            slot_profit = np.maximum(slot_profit, slot_profit[MIXED_SLOT])

        order = np.argsort(-slot_profit.reshape(-1, len(problem.stages)), axis=0)
        is_enough = _in_order(problem.slots, order).cumsum(axis=0) >= problem.stages - _SLACK
        marginal_profit = _at_marginal_slot(slot_profit, order, is_enough)
        has_slot_for_every_stage = is_enough[-1]
        marginal_profit = np.where(has_slot_for_every_stage, marginal_profit, _SHORTAGE_PROFIT)

        for share in marginal_shares:
            surplus = (typical_profit - share * marginal_profit) / problem.slots_per_stage
            yield np.maximum(surplus.max(axis=_VARIANT_AXIS), 0)


def _merge_mixed(values: FloatArray, best: Callable[..., FloatArray]) -> FloatArray:
    """Reduce the two entries for mixed stages to the `best` one, since they use the same slots."""
    has_mixed_slots = len(values) > MIXED_SLOT
    if not has_mixed_slots:
        return values
    return np.concatenate([values[:MIXED_SLOT], best(values[MIXED_SLOT:], axis=0, keepdims=True)])


def _supply_value(slots: FloatArray, multiplier: FloatArray) -> FloatArray:
    """Return the maximum sum of multipliers over the slots that one pipeline can occupy.

    This is the term "sum over slots of u" of the bound. Without mixed stages, it is that plain sum.
    A mixed stage counts under the slowest of its clusters, and pays that cluster's multiplier for
    `MIXED_SLOT`. But its GPUs may come from the mixed slots, or from pure slots that no pure stage
    takes. So each slot is valued at the most that a stage on it could pay.
    """
    has_mixed_slots = len(slots) > MIXED_SLOT
    if not has_mixed_slots:
        return np.asarray((slots * multiplier).sum(axis=(0, 1)))

    # If a cluster has several pure stages, the first and the last of them take its edge slots, and
    # each inner slot goes to a pure or a mixed stage. If it has none, mixed stages may take all its
    # slots. With one pure stage, the value is at most the larger of these two cases.
    inner, edge, mixed = multiplier
    with_pure_stages = slots[INNER] * np.maximum(inner, mixed) + slots[EDGE] * edge
    without_pure_stages = (slots[INNER] + slots[EDGE]) * mixed
    pure_slot_value = np.maximum(with_pure_stages, without_pure_stages)

    # The leftover GPUs are collected from the fastest cluster on, and each mixed slot is listed
    # under the cluster that completes it. A stage on that slot reaches this cluster or a slower
    # one. So the slot gets the largest multiplier from its own cluster to the last.
    mixed_slot_value = np.maximum.accumulate(mixed[::-1], axis=0)[::-1]
    return np.asarray((pure_slot_value + slots[MIXED_SLOT] * mixed_slot_value).sum(axis=0))


def _in_order(values: FloatArray | IntArray, order: IntArray) -> Any:
    """Return the array whose entry i, c is the value of slot `order[i, c]` in configuration c.

    Slots are numbered by flattening all axes of `values` but the last.
    """
    config_count = order.shape[1]
    return values.take(order * config_count + np.arange(config_count))


def _at_marginal_slot(values: FloatArray, order: IntArray, is_enough: BoolArray) -> Any:
    """Return each configuration's value at the first slot in `order` at which `is_enough` holds."""
    # Find the rank in `order`, then the slot with that rank, and then its value. The first two are
    # `[1, configuration]`, since `_in_order` takes a matrix of indices.
    marginal_rank = is_enough.argmax(axis=0)[None]
    marginal_slot = _in_order(order, marginal_rank)
    return _in_order(values, marginal_slot)[0]
