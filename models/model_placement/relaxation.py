"""Relaxation of model placement to a multiple-choice knapsack, by pooling identical nodes.

GPU memory and slots are the two resources `ON_GPU`. A copy's node time is its share of `view.work`
[M], the number of nodes that a model's requests would keep busy.
"""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.prices import Knapsack
from planner.models.model_placement.view import (
    HOST,
    MEMORY,
    ON_GPU,
    RESOURCES,
    ROUNDING_FACTOR,
    SLOTS,
    TIME,
    View,
)


def fewest_copies(view: View) -> tuple[IntArray, FloatArray]:
    """Return the model and the share of each copy, with copies sorted by model.

    Each model gets copies that fill a node's time, one copy with the rest, and idle copies up to
    its `replicas`. For example, work for 2.5 nodes gives the shares 0.4, 0.4 and 0.2.

    No other division is cheaper, whatever the prices of the resources. A copy has a fixed cost plus
    a cost per share, so the total is concave in the shares and has its minimum at such a vertex.
    """
    node_time = view.capacity[0, TIME] * ROUNDING_FACTOR  # It is the same on all nodes.
    max_share = node_time / np.maximum(view.work, node_time)  # 1 if one node can do all the work.
    if view.work.sum() > node_time * len(view.nodes):
        max_share[:] = 1  # There is no plan, and the number of copies could be huge.

    copies = np.maximum(np.ceil(1 / max_share), view.replicas).astype(int)
    model = np.repeat(np.arange(len(copies)), copies)
    share_left = 1 - _position_in_run(model) * max_share[model]
    return model, share_left.clip(0, max_share[model])


def _position_in_run(ascending: IntArray) -> IntArray:
    """Return for each entry of a sorted array how many equal entries precede it.

    For example, [4, 4, 7] gives [0, 1, 0].
    """
    return np.arange(len(ascending)) - np.searchsorted(ascending, ascending)


def pooled_knapsack(view: View) -> Knapsack:
    """Return the knapsack in which the nodes of each kind pool their resources.

    Each of the `fewest_copies` takes one of 2 K options: option k is resident on kind k, and option
    K + k is on demand there. The budgets are the four resources of each kind in turn.
    """
    model, share = fewest_copies(view)
    _, first_node, nodes_of_kind = np.unique(view.kind, return_index=True, return_counts=True)
    kinds = len(first_node)
    capacity = _node_capacity(view, first_node)  # [K, 4]

    # The uses [copies, 2 K, 4] of each option, and the waiting [copies, 2 K] for a share of one.
    resident_uses = view.uses(model, share, resident=1)
    on_demand_uses = view.uses(model, share, resident=0)
    uses = np.stack([resident_uses, on_demand_uses], axis=1).repeat(kinds, axis=1)
    resident_waiting = np.zeros((len(model), kinds))
    waiting = np.hstack([resident_waiting, view.on_demand_waiting[model]])

    # A copy must fit a single node; its share already fits the node's time.
    option_capacity = np.vstack([capacity, capacity])  # [2 K, 4]
    fits_node = (uses <= option_capacity)[:, :, [MEMORY, SLOTS, HOST]].all(axis=2)
    allowed = fits_node & np.isfinite(waiting)

    # A model has no option at all if fewer nodes can hold it than it needs replicas.
    may_be_resident = allowed[:, :kinds]
    possible_replicas = may_be_resident @ nodes_of_kind
    allowed[possible_replicas < view.replicas[model]] = False

    # Nor has a copy that is pinned to a node whose pins do not fit.
    pinned_copy, pinned_node = _pinned_copies(view, model)
    if len(pinned_copy):
        is_node_overfilled = overfilled_by_pins(view)[pinned_node].any(axis=1)
        allowed[pinned_copy[is_node_overfilled]] = False

    # An unlimited resource gets no uses and a budget of zero, so its price has no effect.
    charged_to = _budget_of_each_use(
        kinds=kinds, copies=len(model), pinned_copy=pinned_copy, pinned_kind=view.kind[pinned_node]
    )
    is_budget_limited = np.isfinite(capacity).ravel()
    pooled_capacity = (capacity * nodes_of_kind[:, None]).ravel()
    return Knapsack(
        cost=np.where(allowed, np.nan_to_num(waiting) * share[:, None], np.inf),
        uses=np.where(is_budget_limited[charged_to], uses, 0.0),
        budgets=np.where(is_budget_limited, pooled_capacity, 0.0),
        charged_to=charged_to,
    )


def _node_capacity(view: View, nodes: IntArray) -> FloatArray:
    """Return the capacities [nodes, 4], with no more slots than the memory could fill."""
    capacity: FloatArray = view.capacity[nodes] * ROUNDING_FACTOR

    # A node holds the most models if it takes the smallest ones.
    smallest_totals = np.sort(view.loaded_size).cumsum()
    max_models = np.searchsorted(smallest_totals, capacity[:, MEMORY], side="right")
    node_slots = view.capacity[nodes, SLOTS]
    capacity[:, SLOTS] = np.minimum(node_slots, max_models)
    return capacity


def _pinned_copies(view: View, model_of_copy: IntArray) -> tuple[IntArray, IntArray]:
    """Return the copy and the node of each pin. A model's pins take its first copies in turn."""
    pinned_model, pinned_node = np.nonzero(view.pins)
    first_copy = np.searchsorted(model_of_copy, pinned_model)
    return first_copy + _position_in_run(pinned_model), pinned_node


def _budget_of_each_use(
    kinds: int, copies: int, pinned_copy: IntArray, pinned_kind: IntArray
) -> IntArray:
    """Return the index of the budget to which each use is charged.

    The shape is [2 K, 4] if all copies are charged alike, and [copies, 2 K, 4] if some are pinned.
    """
    # Both options on a kind, resident and on demand, use the budgets of that kind.
    by_kind = np.arange(RESOURCES * kinds).reshape(kinds, RESOURCES)
    by_option = np.vstack([by_kind, by_kind])
    if not len(pinned_copy):
        return by_option

    # Under every option, a pinned copy takes memory and a slot on the kind of its node. Its time
    # still follows the option, as a copy on another kind might serve the requests.
    by_copy = np.tile(by_option, (copies, 1, 1))
    pinned_budgets = by_kind[pinned_kind, ON_GPU]
    by_copy[pinned_copy, :, ON_GPU] = pinned_budgets[:, None, :]
    return by_copy


def pinned_use(view: View) -> FloatArray:
    """Return the memory and slots [N, 2] that the pins take."""
    model, node = np.nonzero(view.pins)
    memory = np.bincount(node, weights=view.loaded_size[model], minlength=len(view.nodes))
    slots = np.bincount(node, minlength=len(view.nodes))
    return np.column_stack([memory, slots])


def overfilled_by_pins(view: View) -> NDArray[np.bool_]:
    """Return whether the pins alone exceed the memory and the slots [N, 2] of each node."""
    return pinned_use(view) > view.capacity[:, ON_GPU] * ROUNDING_FACTOR


def fewest_nodes(view: View) -> int:
    """Return a lower bound on the nodes that a plan without any waiting uses."""
    # Every copy is resident, unless its model causes no waiting on demand and so needs only time.
    model, share = fewest_copies(view)
    uses = view.uses(model, share, resident=1)
    never_waits = view.on_demand_waiting[model].min(axis=1) == 0
    uses[never_waits, ON_GPU] = 0

    # Row i has, for each resource, the total of the i + 1 nodes that have most of it.
    largest_totals = np.sort(view.capacity * ROUNDING_FACTOR, axis=0)[::-1].cumsum(axis=0)
    falls_short = (largest_totals < uses.sum(axis=0)).any(axis=1)
    # The totals rise, so if k rows fall short, k nodes are too few.
    nodes_for_resources = falls_short.sum() + 1

    nodes_with_pins = view.pins.any(axis=0).sum()
    return int(max(nodes_for_resources, view.replicas.max(), nodes_with_pins))
