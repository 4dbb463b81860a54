"""Online expert rebalancing: the next expert map, from recent loads and the current map.

A placement [L, G, c] holds one of E experts in each of c slots of G GPUs in L layers. An *expert
map* [L, G c] is the same with the GPUs in one row. A *move* is a replica that a GPU has to fetch.

`rebalance` takes these steps:

1. Fit a Gaussian model of the experts' loads to the recorded steps.
2. Assign the expert groups to nodes, if the nodes divide them.
3. Apportion the redundant slots among the experts.
4. Descend on a bound on the expected peak GPU load, within the budget of moves.
5. Accept a new layer if it lowers the peaks of the recorded steps, or if it gathers a group that
   was spread over several nodes.

The constants are tuning values.
"""

from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import DRIFT, Forecast
from planner.solvers.rebalancing.groups import group_counts, group_mask, reassign_groups
from planner.solvers.rebalancing.neighbourhood import Constraints, Neighbourhood
from planner.solvers.rebalancing.replicas import apportion, even_shares, holds, occurrences
from planner.solvers.rebalancing.search import Effort, descend, swap_in_teams

MIN_GAIN = 0.01
"""Relative gain in the summed peak loads below which the current map is kept.

It holds for the default `DRIFT`, and is scaled with the square root of the actual drift.
"""
MOVE_PRICE = 7e-5
"""Minimum gain of a move, relative to the mean load of a GPU in a layer."""
REGROUPING_SHARE = 0.75
"""Share of `max_moves` that may go to moving groups between nodes."""
APPORTIONING_SHARE = 0.25
"""Share of the remaining moves that new replica counts may take."""
FEW_MOVES = 16
"""With up to this many moves per layer, the descent also tries other replica counts."""
SMALL_LAYER = 48
"""With up to this many slots per layer, the descent also tries other replica counts."""
HYSTERESIS = 0.01
"""Minimum gain of a change in the replica counts, relative to the mean load of a GPU."""
LIMITED_HYSTERESIS = 0.05
"""Replaces `HYSTERESIS` if the total moves are limited."""
SMALL_REPLICA = 0.5
"""A replica up to this share of a GPU's mean load is not split, because swaps can balance it.

More replicas would cost moves, and engines that prefer a nearby replica split tokens unevenly.
"""
GPUS_PER_EXTRA_PATIENCE = 8
"""Under a limit on moves, the descent tolerates one more failure for every so many GPUs."""

# The forecast and the search are kept small, because the engine waits for the result.
RANK = 8
"""Rank of the forecast's model of the covariance between the experts' loads."""
EFFORT = Effort(patience=2, partners=288, replaces=False)


def rebalance(
    loads: ArrayLike,
    current: ArrayLike,
    gpus: int,
    nodes: int = 1,
    groups: int = 1,
    max_moves: int | None = None,
    max_moves_per_gpu: int | None = None,
) -> IntArray:
    """Return the expert map [layers, slots] for coming steps, with few moves from `current`.

    Replicas are assumed to share their expert's tokens equally, and those that stay on their GPU
    keep their slot. Equal arguments give equal maps, so every rank can call it for itself.
    The current map is returned if there are no tokens, or if the peak loads of the recorded steps
    would fall by less than 1 % although `max_moves` is not used up.

    Parameters
    ----------
    loads
        Tokens [steps, layers, experts] or [layers, experts]. A step may be a batch or a window.
    current
        The expert in each slot [layers, slots], GPU by GPU.
    gpus, nodes
        Size of the expert-parallel group.
    groups
        Expert groups of the model. If the nodes divide them, each stays on one node, as in EPLB;
        a limit on moves may leave spread groups to later calls. `nodes=1` lets them spread.
    max_moves
        Replicas that GPUs may have to fetch, in all layers together.
    max_moves_per_gpu
        The same for one GPU in one layer.

    Raises
    ------
    ValueError
        If the arguments do not fit one another.

    """
    steps = _as_array(loads)
    current_map = _as_array(current)
    if steps.ndim == 2:
        steps = steps[None]
    return next_map(steps, current_map, gpus, nodes, groups, max_moves, max_moves_per_gpu, DRIFT)


def next_map(
    steps: FloatArray,
    current: IntArray,
    gpus: int,
    nodes: int,
    groups: int,
    max_moves: int | None,
    max_moves_per_gpu: int | None,
    drift: float,
) -> IntArray:
    """Return the result of `rebalance` for the tokens `steps` [steps, L, E] and a known `drift`.

    `drift` is the standard deviation of the unforeseen change in an expert's load, relative to its
    mean. The lower it is, the smaller are the gains that justify a change.
    """
    _check_arguments(steps, current, gpus, nodes, groups, (max_moves, max_moves_per_gpu))

    # Layers without tokens keep their experts.
    result = current.astype(np.int64)
    layers = np.flatnonzero(steps.max(axis=0, initial=0).any(axis=1))
    if not len(layers):
        return result
    old = result[layers].reshape(len(layers), gpus, -1)
    forecast = Forecast.fitted([steps[:, layer] for layer in layers], groups, drift, RANK)

    # Groups are kept on nodes only if every node can have equally many. Otherwise all GPUs count
    # as one node, and all experts as one group, so that any expert may go anywhere.
    if nodes > 1 and groups % nodes == 0:
        regrouped = _regroup_within_limits(
            forecast, old, nodes, groups, max_moves, max_moves_per_gpu
        )
    else:
        regrouped = old
        nodes = groups = 1

    rules = Constraints(
        speed=np.ones(gpus),
        allowed=group_mask(regrouped, nodes, groups),
        is_move=~holds(old, steps.shape[2]),
        nodes=nodes,
        moves_per_gpu=max_moves_per_gpu,
    )
    new = preserve_slots(_search(forecast, rules, regrouped, max_moves, drift), old)

    # The search minimised a bound for the forecast, so its result is checked on the recorded steps.
    old_peaks = peak_sums(steps, layers, old)
    new_peaks = peak_sums(steps, layers, new)
    is_accepted = new_peaks < old_peaks * (1 - 1e-9)

    # A small total gain is not worth the moves, unless the limit on moves kept it small. In that
    # case, the gains of many calls add up.
    total_gain = (old_peaks - new_peaks)[is_accepted].sum()
    min_gain = MIN_GAIN * np.sqrt(drift / DRIFT) * old_peaks.sum()
    if total_gain < min_gain and not _uses_up_moves(old, new, max_moves):
        is_accepted[:] = False

    # Gathering a group on one node saves traffic between nodes, even if the peaks rise.
    is_regrouped = (regrouped != old).any(axis=(1, 2))
    gathers_group = _has_spread_group(old, nodes, groups) & is_regrouped
    is_accepted |= gathers_group

    result[layers[is_accepted]] = new[is_accepted].reshape(-1, current.shape[1])
    return result


def _uses_up_moves(old: IntArray, new: IntArray, max_moves: int | None) -> bool:
    """Return whether `max_moves` leaves too few moves for another swap, which takes two."""
    if max_moves is None:
        return False
    return bool(move_counts(old, new).sum() >= max_moves - 1)


def _search(
    forecast: Forecast, rules: Constraints, start: IntArray, max_moves: int | None, drift: float
) -> IntArray:
    """Return `start` [L, G, c] after apportionment and the descent."""
    layers, gpus, slots_per_gpu = start.shape

    # Limits that allow every slot to change are treated as no limits.
    total_limit = np.inf
    if max_moves is not None and max_moves < start.size:
        total_limit = max_moves
    gpu_limit = slots_per_gpu if rules.moves_per_gpu is None else rules.moves_per_gpu

    start = _apportion_within_limits(forecast, rules, start, total_limit, gpu_limit, drift)
    if slots_per_gpu == 1:
        return start  # A swap would only exchange the loads of two GPUs.

    state = Neighbourhood(forecast, rules, start)
    price = MOVE_PRICE * forecast.mean.sum(axis=1).mean() / gpus

    has_few_moves = total_limit <= FEW_MOVES * layers or gpu_limit == 1
    is_small_layer = gpus * slots_per_gpu <= SMALL_LAYER
    may_change_replica_counts = has_few_moves or is_small_layer
    effort = EFFORT._replace(replaces=may_change_replica_counts)

    # Without limits, a fast phase of many simultaneous swaps removes most of the imbalance first.
    # Under a limit, the descent works alone, and tries more GPUs before it gives up on a layer.
    is_unlimited = total_limit == np.inf and gpu_limit >= slots_per_gpu
    if is_unlimited:
        swap_in_teams(state, price)
    else:
        effort = effort._replace(patience=EFFORT.patience + gpus // GPUS_PER_EXTRA_PATIENCE)

    # Regrouping and apportionment have already used a part of the budget.
    moves_made = np.take_along_axis(rules.is_move, start, axis=2).sum()
    return descend(state, effort, total_limit - moves_made, price)


def _apportion_within_limits(
    forecast: Forecast,
    rules: Constraints,
    start: IntArray,
    total_limit: float,
    gpu_limit: int,
    drift: float,
) -> IntArray:
    """Return `start` [L, G, c] with new replica counts, leaving some moves for swaps.

    `total_limit` is the limit on all moves, and `gpu_limit` that for one GPU in one layer.
    """
    slots_per_gpu = start.shape[2]
    moves_made = np.take_along_axis(rules.is_move, start, axis=2).sum(axis=2)

    # Apportionment gets a share of the remaining moves, and the rest is left for swaps. With one
    # slot per GPU no swap can help, so it gets them all.
    total_budget = total_limit - moves_made.sum()
    if slots_per_gpu > 1:
        total_budget *= APPORTIONING_SHARE

    # Likewise, it may use only half of each GPU's limit, including the moves [L, G] made so far.
    gpu_budget = None
    if gpu_limit < slots_per_gpu:
        gpu_budget = gpu_limit // 2 - moves_made

    usual_hysteresis = HYSTERESIS if total_limit == np.inf else LIMITED_HYSTERESIS
    hysteresis = usual_hysteresis * drift / DRIFT

    # Small replicas are usually not split, since swaps can balance them. With groups on nodes they
    # are, because no swap relieves a whole node.
    max_unsplit_share = SMALL_REPLICA if rules.nodes == 1 else 0.0
    return apportion(
        forecast, start, rules.allowed, hysteresis, total_budget, gpu_budget, max_unsplit_share
    )


def _as_array(table: Any) -> NDArray[Any]:
    """Return an array; the numbered rows and columns of a pandas table are first put in order."""
    if hasattr(table, "iloc"):
        for axis, labels in enumerate(table.axes):
            if labels.dtype.kind in "iu":
                table = table.sort_index(axis=axis)
    return np.asarray(table)


def _check_arguments(
    steps: FloatArray,
    current: IntArray,
    gpus: int,
    nodes: int,
    groups: int,
    limits: tuple[int | None, ...],
) -> None:
    """Raise `ValueError` unless the arguments of `rebalance` fit one another."""
    if steps.ndim != 3 or current.ndim != 2 or len(current) != steps.shape[1]:
        raise ValueError(
            f"`loads` {steps.shape} must be [steps, layers, experts], and `current` "
            f"{current.shape} [layers, slots]"
        )
    experts = steps.shape[2]
    width = current.shape[1]

    is_numeric = steps.dtype.kind in "iuf"
    if not (is_numeric and 0 <= steps.min(initial=0) <= steps.max(initial=0) < np.inf):
        raise ValueError("`loads` must hold finite numbers, none below zero")

    for name, count in {"gpus": gpus, "nodes": nodes, "groups": groups}.items():
        if not hasattr(count, "__index__"):
            raise ValueError(f"`{name}` must be an integer, not {count!r}")
    if min(gpus, nodes, groups) < 1 or width % gpus or gpus % nodes or experts % groups:
        raise ValueError(
            f"`gpus` ({gpus}) must divide the {width} slots, `nodes` ({nodes}) the GPUs, and "
            f"`groups` ({groups}) the {experts} experts"
        )

    expected = set(range(experts))
    for layer, row in enumerate(current.tolist()):
        if set(row) != expected:
            raise ValueError(
                f"layer {layer} of `current` must hold each of the experts 0 to {experts - 1}, "
                "and nothing else"
            )

    if any(limit is not None and limit < 0 for limit in limits):
        raise ValueError("a limit on moves must be zero or more, or None")


def move_counts(old: IntArray, new: IntArray) -> IntArray:
    """Return [L, G]: the slots of `new` [L, G, c] whose expert the GPU lacks in `old`."""
    was_on_gpu = np.take_along_axis(holds(old, old.max() + 1), new, axis=2)
    return np.asarray((~was_on_gpu).sum(axis=2))


def _has_spread_group(placed: IntArray, nodes: int, groups: int) -> BoolArray:
    """Return [L]: whether some group is on several nodes."""
    node_group_pairs = np.count_nonzero(group_counts(placed, nodes, groups), axis=(1, 2))
    return np.asarray(node_group_pairs > groups)


def _regroup_within_limits(
    forecast: Forecast,
    old: IntArray,
    nodes: int,
    groups: int,
    max_moves: int | None,
    max_moves_per_gpu: int | None,
) -> IntArray:
    """Return `old` [L, G, c] with its groups reassigned, in the layers that the limits allow."""
    budget = None
    max_moved_groups = None
    if max_moves is not None:
        budget = int(REGROUPING_SHARE * max_moves)
        # A group that changes node takes about its share of a layer's slots in moves.
        slots_per_layer = old[0].size
        max_moved_groups = budget * groups // slots_per_layer
        if _has_spread_group(old, nodes, groups).any():
            max_moved_groups = 0  # The budget first goes to gathering the spread groups.
    new = reassign_groups(forecast, old, np.ones(nodes), groups, max_moved_groups)

    # Accept whole layers, in their order, while the budget lasts.
    moves = (new != old).sum(axis=2)
    is_accepted = np.ones(len(old), dtype=bool)
    if max_moves_per_gpu is not None:
        is_accepted = moves.max(axis=1) <= max_moves_per_gpu
    if budget is not None:
        layer_moves = np.where(is_accepted, moves.sum(axis=1), 0)
        is_accepted &= layer_moves.cumsum() <= budget
    return np.where(is_accepted[:, None, None], new, old)


def peak_sums(steps: FloatArray, layers: IntArray, placed: IntArray) -> FloatArray:
    """Return [n]: the load of the busiest GPU, summed over the `steps` [steps, L, E].

    `placed` [n, G, c] is the placement of the n `layers`.
    """
    sums = []
    for layer, slots, shares in zip(layers, placed, even_shares(placed), strict=True):
        expert_loads = steps[:, layer].T  # [E, steps]
        slot_loads = expert_loads.take(slots.T, axis=0) * shares.T[..., None]  # [c, G, steps]
        gpu_loads = slot_loads.sum(axis=0)
        sums.append(gpu_loads.max(axis=0).sum())
    return np.array(sums)


def preserve_slots(placed: IntArray, current: IntArray) -> IntArray:
    """Reorder each GPU's experts so that those it already holds keep their `current` slot.

    `placed` is [L, G, c], and `current` may have another number of slots per GPU.
    """
    slots_per_gpu = placed.shape[2]
    current = current[..., :slots_per_gpu]

    # `occurrences` numbers the replicas of an expert on a GPU: the experts 5, 7, 5 give 0, 0, 1. A
    # key combines the expert and that number, so each old replica matches at most one new one.
    new_keys = placed * slots_per_gpu + occurrences(placed)
    old_keys = current * slots_per_gpu + occurrences(current)
    is_match = new_keys[..., None] == old_keys[..., None, :]  # [L, G, new slot, old slot]
    is_newcomer = ~is_match.any(axis=3)
    is_unchanged = np.zeros(placed.shape, dtype=bool)
    is_unchanged[..., : current.shape[2]] = is_match.any(axis=2)

    # Each GPU has as many newcomers as changed slots, so they line up in the flattened order.
    result = np.empty_like(placed)
    result[is_unchanged] = current[is_unchanged.nonzero()]
    result[~is_unchanged] = placed[is_newcomer]
    return result
