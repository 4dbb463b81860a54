"""Lagrangian relaxation of the assignment of pipeline stages to slots of GPUs.

A *slot* is the GPUs for one stage, and a *position* is a run of consecutive stages. A stage earns a
profit, such as the layers that it can hold, that depends on its slot, its position and its
*variant* (TP degree and recomputation). With any multipliers u >= 0 on the supply of slots,

    total profit <= sum over slots of u + sum over stages of max over slots of (profit - u)

(Geoffrion 1974). If that is less than the model's layers, the configuration has no plan. Arrays are
`[type of slot, cluster, variant, position, configuration]`, or broadcast to that.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, fields, replace
from typing import Any, NamedTuple, Self

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray

_SLACK = 1e-9
"""Layers by which a limit is rounded up."""
_UNUSABLE = -1e7
"""The profit of a forbidden assignment: below any real one, in layers or seconds."""
INNER, EDGE, MIXED_SLOT = range(3)
"""The types of slot. A cluster has two edges, whose stages have a neighbour elsewhere."""


@dataclass(frozen=True)
class _Arrays:
    """Arrays whose last axis is the configuration."""

    def take(self, which: IntArray | BoolArray) -> Self:
        """Return the arrays of some configurations."""
        index = np.flatnonzero(which) if which.dtype == bool else which

        def taken(value: Any) -> Any:
            if isinstance(value, tuple):
                return tuple(each.take(index) for each in value)
            return value.take(index, axis=-1)

        return replace(self, **{x.name: taken(getattr(self, x.name)) for x in fields(self)})


@dataclass(frozen=True)
class LayerWeighting(_Arrays):
    """A weight for each kind of layer, and the minimum costs per unit of weight."""

    model_weight: FloatArray
    """The total weight of the model's layers."""
    is_integral: BoolArray
    """Whether all weights are 0 or 1, so that limits can be rounded down."""
    min_weight: FloatArray
    work: FloatArray
    """Forward and backward time of one micro-batch."""
    closing: FloatArray
    """Gradient synchronisation and optimizer step."""
    total_time: FloatArray
    """`work` for all micro-batches, plus `closing`."""
    excess: FloatArray
    """Work beyond that of the same layers on the fastest slot."""
    memory_capacity: FloatArray
    """The weight that fits into memory; negative where the slot cannot be used."""


@dataclass(frozen=True)
class Relaxation(_Arrays):
    """The slots, positions and best-case seconds of each configuration; symbols as in `period`.

    Types of slot that an instance cannot have are left out.
    """

    stages: IntArray
    batches: IntArray
    chunks: IntArray
    extra_warmup: IntArray
    weightings: tuple[LayerWeighting, ...]
    """The first gives every layer the weight 1."""
    slots: FloatArray
    """The number of slots, as `[type of slot, cluster, configuration]`."""
    size: FloatArray
    """The slots that a stage of each variant takes, as `[variant, configuration]`."""
    positions: IntArray
    """The number of stages at each position. The first stage is a position of its own."""
    min_downstream: IntArray
    max_downstream: IntArray
    """Range of the number of stages that follow a stage at each position."""
    min_layers: IntArray
    fixed_load: FloatArray
    """Time per micro-batch of a stage without layers."""
    transfers: FloatArray
    """The part of that for which it waits at its boundaries."""
    fixed_closing: FloatArray
    crossing_time: FloatArray
    """Minimum time per iteration of the transfers that leave a cluster's pure stages."""
    sending_time: FloatArray
    """Minimum time until the first stage ends its passes, at the pace of the slowest boundary."""
    layers_work: FloatArray
    """The work of all layers, each on its fastest slot."""
    min_round_trip: FloatArray
    round_trips: FloatArray
    periods: FloatArray
    """For plain 1F1B, E is `round_trips` R + `periods` q."""
    forward_share: FloatArray
    """Minimum share of the forward pass in any load, the embedding apart."""
    backward_share: FloatArray
    """Minimum share of the backward pass in the work of any layer."""
    embedding: FloatArray
    """Maximum work of the embedding."""
    output: FloatArray
    """Minimum work of the output layer and the loss."""
    lead_share: FloatArray
    lead_deficit: FloatArray
    empty_chunk: FloatArray
    """The first chunks upstream take at least max(`lead_share` P/v, P/v - `lead_deficit`), minus
    `empty_chunk` if the embedding is a chunk of its own."""


class _Assignment(NamedTuple):
    """The fields of a `Relaxation` that constrain the assignment, whatever its profits."""

    stages: IntArray
    slots: FloatArray
    size: FloatArray
    positions: IntArray


def usable_limits(
    relaxation: Relaxation, limits: Iterator[FloatArray], can_leave: BoolArray | np.bool_
) -> Iterator[FloatArray]:
    """Yield the limits of each weighting, rounded down; `_UNUSABLE` where no stage is possible."""
    is_usable = None
    for weighting, limit in zip(relaxation.weightings, limits, strict=True):
        limit = np.minimum(limit + _SLACK, weighting.model_weight)
        limit = np.where(weighting.is_integral, np.floor(limit), limit)
        if is_usable is None:
            is_usable = limit >= relaxation.min_layers
            if len(limit) > EDGE:
                # Pure stages with a neighbour elsewhere need an edge that holds a layer.
                has_edge = is_usable[EDGE].any(axis=(1, 2)) | (relaxation.slots[EDGE] == 0)
                is_usable[: EDGE + 1] &= (has_edge & can_leave)[:, None, None]
        yield np.where(is_usable, limit, _UNUSABLE)


def covers_model(relaxation: Relaxation, limits: list[FloatArray]) -> BoolArray:
    """Return whether the stages may hold the model's weight under every weighting."""
    # One call bounds all weightings, as if they were further configurations.
    repeated: dict[str, Any] = {
        name: np.concatenate([getattr(relaxation, name)] * len(limits), axis=-1)
        for name in _Assignment._fields
    }
    held = _max_profit(_Assignment(**repeated), np.concatenate(limits, axis=-1))
    needed = np.array([weighting.model_weight for weighting in relaxation.weightings])
    return np.asarray(np.all(held.reshape(needed.shape) >= needed * (1 - _SLACK), axis=0))


def _max_profit(relaxation: Relaxation | _Assignment, profit: FloatArray) -> FloatArray:
    """Return a Lagrangian upper bound on the total profit of assigning all stages to slots."""
    profit = _merge_mixed(profit, np.max)
    can_exist = np.array(relaxation.slots > 0)
    can_exist[MIXED_SLOT:] = True
    profit = np.where(can_exist[:, :, None, None], profit, _UNUSABLE)
    sizes_differ = relaxation.size.max() > 1
    if profit.shape[:2] == (1, 1) and not sizes_differ:
        return np.asarray((relaxation.positions * profit.max(axis=(0, 1, 2))).sum(axis=0))
    upper_bound = np.full(len(relaxation.stages), np.inf)
    for multiplier in _multipliers(relaxation, profit, sizes_differ):
        reduced_profit = profit - (multiplier[:, :, None] * relaxation.size)[:, :, :, None]
        stage_total = (relaxation.positions * reduced_profit.max(axis=(0, 1, 2))).sum(axis=0)
        dual_value = stage_total + _supply(relaxation.slots, multiplier)
        upper_bound = np.minimum(upper_bound, dual_value)
    return upper_bound


def _multipliers(
    relaxation: Relaxation | _Assignment, profit: FloatArray, sizes_differ: bool
) -> Iterator[FloatArray]:
    """Yield heuristic multipliers, as `[type of slot, cluster, configuration]`; all are valid.

    A slot's typical profit is its mean over the positions, or its best at a middle position. Its
    multiplier is the excess of that over the marginal slot of a greedy assignment.
    """
    at_best = np.maximum(profit.max(axis=3), _UNUSABLE / 2)
    lowest = np.where(profit > _UNUSABLE, profit, 0).min(axis=(0, 1, 2, 3), initial=0)
    mean = (relaxation.positions * np.maximum(profit, lowest)).sum(axis=3) / relaxation.stages
    mean = np.minimum(mean, at_best)
    at_best_between = np.maximum(profit[:, :, :, 1:-1].max(axis=3, initial=_UNUSABLE), mean)
    for typical in (mean, at_best_between):
        slot_profit = typical.max(axis=2)
        if len(slot_profit) > MIXED_SLOT:
            # A mixed stage can take any slot.
            slot_profit = np.maximum(slot_profit, slot_profit[MIXED_SLOT])
        order = np.argsort(-slot_profit.reshape(-1, len(relaxation.stages)), axis=0)
        reached = _in_order(relaxation.slots, order).cumsum(axis=0) >= relaxation.stages - _SLACK
        marginal = _in_order(slot_profit, _in_order(order, reached.argmax(axis=0)[None]))[0]
        marginal = np.where(reached[-1], marginal, _UNUSABLE / 2)
        for share in (1.0, 0.5, 0.0) if sizes_differ else (1.0,):
            yield np.maximum(((typical - share * marginal) / relaxation.size).max(axis=2), 0)


def _merge_mixed(values: FloatArray, best: Callable[..., FloatArray]) -> FloatArray:
    """Reduce the two kinds of mixed stage to one entry, since they use the same slots."""
    if len(values) <= MIXED_SLOT:
        return values
    return np.concatenate([values[:MIXED_SLOT], best(values[MIXED_SLOT:], axis=0, keepdims=True)])


def _supply(slots: FloatArray, multiplier: FloatArray) -> FloatArray:
    """Return the maximum sum of multipliers over the slots that one pipeline can occupy.

    A mixed stage takes a free pure slot of one of its clusters if there is one, but no edge that a
    pure stage needs. The others use GPUs that pure slots leave over: each takes a mixed slot of its
    slowest cluster or of a faster one.
    """
    if len(slots) <= MIXED_SLOT:
        return np.asarray((slots * multiplier).sum(axis=(0, 1)))
    inner, edge, mixed = multiplier
    with_pure_stages = slots[INNER] * np.maximum(inner, mixed) + slots[EDGE] * edge
    without = (slots[INNER] + slots[EDGE]) * mixed
    of_slower = np.maximum.accumulate(mixed[::-1], axis=0)[::-1]
    per_cluster = np.maximum(with_pure_stages, without) + slots[MIXED_SLOT] * of_slower
    return np.asarray(per_cluster.sum(axis=0))


def _in_order(values: FloatArray | IntArray, order: IntArray) -> Any:
    """Return the values of each configuration's slots in an order, as `[slot, configuration]`."""
    return values.take(order * order.shape[1] + np.arange(order.shape[1]))


def round_trip_bound(
    relaxation: Relaxation, weighting: LayerWeighting, limit: FloatArray
) -> FloatArray:
    """Return a lower bound on the round trip R, by dualising the need to hold all layers.

    The multiplier, `reward`, is the excess work on the marginal slot when the fastest fill first.
    """
    layers = _merge_mixed((np.maximum(limit.max(axis=3), 0) / relaxation.size).max(axis=2), np.max)
    excess = _merge_mixed(weighting.excess.min(axis=(2, 3)), np.min)
    order = np.argsort(excess.reshape(-1, len(relaxation.stages)), axis=0)
    filled = _in_order(layers * relaxation.slots, order).cumsum(axis=0)
    reached = filled >= weighting.model_weight - _SLACK
    reward = _in_order(excess, _in_order(order, reached.argmax(axis=0)[None]))[0]
    held = np.where(weighting.excess < reward, limit, weighting.min_weight * relaxation.min_layers)
    gain = (reward - weighting.excess) * held - relaxation.fixed_load
    max_gain = _max_profit(relaxation, np.where(limit > _UNUSABLE, gain, _UNUSABLE))
    return np.asarray(relaxation.layers_work + reward * weighting.model_weight - max_gain)
