"""Lagrangian relaxation of the assignment of pipeline stages to slots of GPUs.

Given a limit on the layers that a stage can hold in each *slot* (GPUs for one stage),
`covers_model` tests whether any assignment of the stages to slots could hold the whole model.

Call the layers that a stage holds its profit. No slot can serve two stages, but this constraint is
relaxed by charging a multiplier u >= 0 for each slot. Every stage then takes the slot with its best
profit less u. A real assignment pays for each slot at most once, so (Geoffrion 1974)

    total profit <= sum over slots of u + sum over stages of max over slots of (profit - u).

For example, take three stages, one slot for 8 layers and five slots for 3. With u = 5 on the first
slot and 0 on the others, the bound is 5 + 3 x 3 = 14 layers, so a model of 15 layers has no plan.

Unless noted, arrays are `[type of slot, cluster, variant, position, configuration]`, or broadcast
to that. Clusters are sorted from fastest to slowest. A *variant* is a stage's TP degree and
recomputation, a *position* is a run of consecutive stages that are treated alike, and a
*configuration* is a choice of parallelism degrees.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from typing import Any, NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray

INNER, EDGE, MIXED_SLOT = range(3)
"""The types of slot. A stage is *pure* if it lies in one cluster, and *mixed* if it spans several.

- `INNER` is for a pure stage whose neighbours may be in the same cluster.
- `EDGE` is for a pure stage next to another cluster. A cluster has at most two edge slots, and none
  if it could hold the whole pipeline.
- `MIXED_SLOT` is for a mixed stage, and consists of GPUs that the pure slots leave over.
"""

_CHOICE_AXES = (0, 1, 2)
"""The axes over which a stage chooses: type of slot, cluster and variant."""
_VARIANT_AXIS, _POSITION_AXIS = 2, 3

_SLACK = 1e-9
"""A tolerance for rounding errors in counts of layers and slots."""
_UNUSABLE = -1e7
"""The profit of a forbidden assignment: below any real one, in layers or seconds."""
_SHORTAGE_PROFIT = _UNUSABLE / 2
"""Stands for the profit of a missing slot, if there are fewer usable slots than stages. It is above
`_UNUSABLE`, so that stages still prefer a usable slot to a forbidden one."""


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

    Where layers differ, counting them is too coarse. If a dense layer weighs 1 and an MoE layer 3,
    say, the stages must be able to hold a total weight of 14 for 2 dense and 4 MoE layers.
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
    layers_work: FloatArray
    """The work of all layers, each on its fastest slot."""

    # This module only carries the remaining fields. The caller derives the limits on each stage's
    # layers from them.
    transfers: FloatArray
    """The part of `fixed_load` for which the stage waits at its boundaries."""
    fixed_closing: FloatArray
    """The gradient synchronisation and optimizer step of a stage without layers."""
    crossing_time: FloatArray
    """Minimum time per iteration of the transfers that leave a cluster's pure stages."""
    sending_time: FloatArray
    """Minimum time until the first stage ends its passes, at the pace of the slowest boundary."""

    min_round_trip: FloatArray
    """A lower bound on the round trip R."""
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
    lead_deficit: FloatArray
    """If some stages have the total load P, equal chunks would take P/v for the first chunk of
    each. Unequal ones take at least `lead_share` P/v, and at least P/v - `lead_deficit`."""
    empty_chunk: FloatArray
    """The time that the model's first chunk saves if it holds only the embedding."""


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

    A cluster with edge slots cannot hold the whole pipeline. So if it has pure stages, one of them
    is next to another cluster, and needs an edge slot that is usable.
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

    1. A stage that holds the weight w adds `excess` w + `fixed_load` to `layers_work`.
    2. The w add up to the model's weight W, so adding reward x (W - sum of w) changes nothing,
       whatever the `reward` is.
    3. Call (reward - excess) w - fixed_load the profit of a stage. Then
       R = layers_work + reward W - total profit, and `_max_profit` bounds the total profit.
    """
    reward = _marginal_excess(relaxation, weighting, limit)

    # A stage takes all the weight that it can if that pays, and otherwise as little as it may.
    min_weight = weighting.min_weight * relaxation.min_layers
    weight = np.where(weighting.excess < reward, limit, min_weight)
    profit = (reward - weighting.excess) * weight - relaxation.fixed_load
    max_profit = _max_profit(relaxation, np.where(limit > _UNUSABLE, profit, _UNUSABLE))
    return np.asarray(relaxation.layers_work + reward * weighting.model_weight - max_profit)


def _marginal_excess(
    relaxation: Relaxation, weighting: LayerWeighting, limit: FloatArray
) -> FloatArray:
    """Return the excess of the last slot needed, if the fastest slots are filled first."""
    # The weight that a slot can hold, and its excess work per unit of weight, at their best over
    # positions and variants. Both become `[type of slot, cluster, configuration]`.
    stage_capacity = np.maximum(limit.max(axis=_POSITION_AXIS), 0)
    slot_capacity = (stage_capacity / relaxation.slots_per_stage).max(axis=_VARIANT_AXIS)
    slot_capacity = _merge_mixed(slot_capacity, np.max)
    slot_excess = _merge_mixed(weighting.excess.min(axis=(_VARIANT_AXIS, _POSITION_AXIS)), np.min)

    order = np.argsort(slot_excess.reshape(-1, len(relaxation.stages)), axis=0)
    cumulative_capacity = _in_order(slot_capacity * relaxation.slots, order).cumsum(axis=0)
    is_enough = cumulative_capacity >= weighting.model_weight - _SLACK
    return _at_marginal_slot(slot_excess, order, is_enough)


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

    Any multipliers give a valid bound. These follow the example at the top of the module:

    1. Give each slot one typical profit for all positions: there 8 or 3.
    2. Take the best slots until every stage has one. The last one sets the *marginal* profit: 3.
    3. A slot's multiplier is its surplus over the marginal profit: 5 or 0.
    """
    # Two kinds of typical profit are tried: the mean over all stages, and the best profit between
    # the first and the last stage.
    mean_profit = _mean_profit(problem, profit)
    middle_profit = profit[:, :, :, 1:-1].max(axis=_POSITION_AXIS, initial=_UNUSABLE)
    middle_profit = np.maximum(middle_profit, mean_profit)

    # If stages take different numbers of slots, step 2 is rough. Then fractions of the marginal
    # profit are tried as well.
    marginal_shares = (1.0, 0.5, 0.0) if sizes_differ else (1.0,)

    for typical_profit in (mean_profit, middle_profit):
        marginal_profit = _marginal_profit(problem, typical_profit)
        for share in marginal_shares:
            surplus = (typical_profit - share * marginal_profit) / problem.slots_per_stage
            yield np.maximum(surplus.max(axis=_VARIANT_AXIS), 0)


def _mean_profit(problem: Relaxation | _Assignment, profit: FloatArray) -> FloatArray:
    """Return the mean profit over the stages, which removes the axis of the positions."""
    # A forbidden position would swamp the mean, so it counts as a low but ordinary profit.
    allowed_profit = np.where(profit > _UNUSABLE, profit, 0)
    low_profit = allowed_profit.min(axis=(*_CHOICE_AXES, _POSITION_AXIS), initial=0)
    position_profit = problem.stage_counts * np.maximum(profit, low_profit)
    mean_profit = position_profit.sum(axis=_POSITION_AXIS) / problem.stages

    # A slot that is forbidden at every position counts as missing, and gets `_SHORTAGE_PROFIT`.
    best_profit = np.maximum(profit.max(axis=_POSITION_AXIS), _SHORTAGE_PROFIT)
    return np.asarray(np.minimum(mean_profit, best_profit))


def _marginal_profit(problem: Relaxation | _Assignment, typical_profit: FloatArray) -> FloatArray:
    """Return the profit of the last slot needed, if the stages take the most profitable slots.

    With too few slots it is `_SHORTAGE_PROFIT`. Each usable slot then gets a huge multiplier. The
    bound adds it once per slot but subtracts it once per stage, and so becomes hugely negative.
    """
    slot_profit = typical_profit.max(axis=_VARIANT_AXIS)
    has_mixed_slots = len(slot_profit) > MIXED_SLOT
    if has_mixed_slots:
        # A mixed stage can take any slot.
        slot_profit = np.maximum(slot_profit, slot_profit[MIXED_SLOT])

    order = np.argsort(-slot_profit.reshape(-1, len(problem.stages)), axis=0)
    is_enough = _in_order(problem.slots, order).cumsum(axis=0) >= problem.stages - _SLACK
    marginal_profit = _at_marginal_slot(slot_profit, order, is_enough)
    has_slot_for_every_stage = is_enough[-1]
    return np.where(has_slot_for_every_stage, marginal_profit, _SHORTAGE_PROFIT)


def _merge_mixed(values: FloatArray, best: Callable[..., FloatArray]) -> FloatArray:
    """Return `values` with a single entry for `MIXED_SLOT`.

    Costs and limits have two entries for a mixed stage: without and with a neighbour in the same
    NVLink domain. Both use the same slots, so only the `best` one counts.
    """
    has_mixed_slots = len(values) > MIXED_SLOT
    if not has_mixed_slots:
        return values
    return np.concatenate([values[:MIXED_SLOT], best(values[MIXED_SLOT:], axis=0, keepdims=True)])


def _supply_value(slots: FloatArray, multiplier: FloatArray) -> FloatArray:
    """Return the term "sum over slots of u": the most that the stages of a pipeline could pay."""
    has_mixed_slots = len(slots) > MIXED_SLOT
    if not has_mixed_slots:
        return np.asarray((slots * multiplier).sum(axis=(0, 1)))

    # A mixed stage pays the `MIXED_SLOT` multiplier of its slowest cluster, whichever slot it
    # takes. So each slot is valued at the most that a stage on it could pay.
    pure_value = _pure_slots_value(slots, multiplier)
    mixed_value = _mixed_slots_value(slots[MIXED_SLOT], multiplier[MIXED_SLOT])
    return np.asarray((pure_value + mixed_value).sum(axis=0))


def _pure_slots_value(slots: FloatArray, multiplier: FloatArray) -> FloatArray:
    """Return the most that is paid for a cluster's pure slots, as `[cluster, configuration]`."""
    inner, edge, mixed = multiplier

    # With several pure stages, two of them take the edge slots. Any stage may take an inner slot.
    with_pure_stages = slots[INNER] * np.maximum(inner, mixed) + slots[EDGE] * edge
    # Without pure stages, mixed ones may take all slots.
    without_pure_stages = (slots[INNER] + slots[EDGE]) * mixed

    # With a single pure stage, the payment is at most the larger of the two.
    return np.asarray(np.maximum(with_pure_stages, without_pure_stages))


def _mixed_slots_value(mixed_slots: FloatArray, multiplier: FloatArray) -> FloatArray:
    """Return the most that is paid for the mixed slots. All arrays are `[cluster, configuration]`.

    The leftover GPUs are collected from the fastest cluster on, and a mixed slot is listed under
    the cluster that completes it. The slowest cluster of a stage on that slot is this one or a
    later one. With the multipliers (1, 4, 2), the slots are thus worth (4, 4, 2) each.
    """
    largest_from_here_on = np.maximum.accumulate(multiplier[::-1], axis=0)[::-1]
    return np.asarray(mixed_slots * largest_from_here_on)


def _in_order(values: FloatArray | IntArray, order: IntArray) -> Any:
    """Return the array whose entry i, c is the value of slot `order[i, c]` in configuration c.

    Slots are numbered by flattening all axes of `values` but the last.
    """
    config_count = order.shape[1]
    return values.take(order * config_count + np.arange(config_count))


def _at_marginal_slot(values: FloatArray, order: IntArray, is_enough: BoolArray) -> FloatArray:
    """Return each configuration's value at the first slot in `order` at which `is_enough` holds."""
    # Find the rank in `order`, then the slot with that rank, and then its value. The first two are
    # `[1, configuration]`, since `_in_order` takes a matrix of indices.
    marginal_rank = is_enough.argmax(axis=0)[None]
    marginal_slot = _in_order(order, marginal_rank)
    return np.asarray(_in_order(values, marginal_slot)[0])
