"""Relaxation of model placement to a multiple-choice knapsack, by pooling identical nodes.

M models are placed on N nodes of K *kinds*; nodes of one kind are identical. A *copy* of a model on
a node serves a share of the model's requests. A *resident* copy takes GPU memory and a slot, the
two resources `ON_GPU`. An *on-demand* copy takes host memory, and is loaded for every request,
which adds to the objective, `waiting`. Both take node time: their share of `view.work` [M], the
number of nodes that a model's requests would keep busy.

A model may require `view.replicas` [M] resident copies, and `view.pins` [M, N] marks the nodes on
which it must be resident. Capacities are multiplied by `SLACK`, the tolerance granted to a plan.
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
    SLACK,
    SLOTS,
    TIME,
    View,
)


def fewest_copies(view: View) -> tuple[IntArray, FloatArray]:
    """Return the model and the share of each copy, in the division that is cheapest at any prices.

    A copy has a fixed cost plus a cost per share. That is concave, so the minimum is at a vertex:
    copies that each fill a node's time, one copy with the rest, and idle ones up to `replicas`.
    For example, work for 2.5 nodes gives the shares 0.4, 0.4 and 0.2. Copies are sorted by model.
    """
    node_time = view.capacity[0, TIME] * SLACK  # It is the same on all nodes.
    max_share = node_time / view.work.clip(node_time)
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


def relaxation(view: View) -> Knapsack:
    """Return the knapsack in which the nodes of each kind pool their resources.

    Each of the `fewest_copies` takes one of 2 K options: option k is resident on kind k, and option
    K + k is on demand there. The budgets are the four resources of each kind in turn.
    """
    model, share = fewest_copies(view)
    _, first_node, nodes_of_kind = np.unique(view.kind, return_index=True, return_counts=True)
    kinds = len(first_node)

    # The capacity [K, 4] of one node. It holds no more models than the smallest ones that fit.
    capacity = view.capacity[first_node] * SLACK
    max_models = np.searchsorted(np.sort(view.size).cumsum(), capacity[:, MEMORY], side="right")
    capacity[:, SLOTS] = np.minimum(view.capacity[first_node, SLOTS], max_models)
    option_capacity = np.tile(capacity, (2, 1))  # [2 K, 4]

    # The uses [copies, 2 K, 4] of each option, and the waiting [copies, 2 K] for a share of one.
    resident_uses = view.uses(model, share, resident=1)
    on_demand_uses = view.uses(model, share, resident=0)
    uses = np.stack([resident_uses, on_demand_uses], axis=1).repeat(kinds, axis=1)
    waiting = np.c_[np.zeros((len(model), kinds)), view.on_demand_waiting[model]]

    # A copy must fit a single node; its share already fits the node's time. A model has no option
    # at all if fewer nodes can hold it than it needs replicas.
    fits_node = (uses <= option_capacity)[:, :, [MEMORY, SLOTS, HOST]].all(axis=2)
    allowed = fits_node & np.isfinite(waiting)
    possible_replicas = allowed[:, :kinds] @ nodes_of_kind
    allowed[possible_replicas < view.replicas[model]] = False

    # The budget to which each use is charged. An unlimited resource gets no uses and no budget.
    budget_index = np.arange(RESOURCES * kinds).reshape(kinds, RESOURCES)
    charged_to = np.tile(budget_index, (2, 1))
    is_limited = np.isfinite(option_capacity)

    if view.pins.any():
        # A model's first copies are its pinned ones, and always take memory and a slot on the kind
        # of their node. Their time may go to any kind, as another copy might serve the requests.
        pinned_model, pinned_node = np.nonzero(view.pins)
        pinned_copy = np.searchsorted(model, pinned_model) + _position_in_run(pinned_model)
        pinned_budgets = budget_index[view.kind[pinned_node], ON_GPU]
        charged_to = np.tile(charged_to, (len(model), 1, 1))  # [copies, 2 K, 4]
        charged_to[pinned_copy, :, ON_GPU] = pinned_budgets[:, None, :]
        is_limited = np.isfinite(capacity).ravel()[charged_to]

        is_node_overfilled = overfilled_by_pins(view)[pinned_node].any(axis=1)
        allowed[pinned_copy[is_node_overfilled]] = False

    return Knapsack(
        cost=np.where(allowed, np.nan_to_num(waiting) * share[:, None], np.inf),
        uses=np.where(is_limited, uses, 0.0),
        budgets=np.nan_to_num(capacity * nodes_of_kind[:, None], posinf=0).ravel(),
        charged_to=charged_to,
    )


def pinned_use(view: View) -> FloatArray:
    """Return the memory and slots [N, 2] that the pins take."""
    model, node = np.nonzero(view.pins)
    memory = np.bincount(node, weights=view.size[model], minlength=len(view.nodes))
    slots = np.bincount(node, minlength=len(view.nodes))
    return np.column_stack([memory, slots])


def overfilled_by_pins(view: View) -> NDArray[np.bool_]:
    """Return whether the pins alone exceed the memory and the slots [N, 2] of each node."""
    return pinned_use(view) > view.capacity[:, ON_GPU] * SLACK


def fewest_nodes(view: View) -> int:
    """Return a lower bound on the nodes that a plan without any waiting uses."""
    # Every copy is resident, unless its model causes no waiting on demand and so needs only time.
    model, share = fewest_copies(view)
    uses = view.uses(model, share, resident=1)
    never_waits = view.on_demand_waiting[model].min(axis=1) == 0
    uses[never_waits, ON_GPU] = 0

    # Row i has, for each resource, the total of the i + 1 nodes that have most of it.
    largest_totals = np.sort(view.capacity * SLACK, axis=0)[::-1].cumsum(axis=0)
    is_too_few = (largest_totals < uses.sum(axis=0)).any(axis=1)
    nodes_with_pins = view.pins.any(axis=0).sum()
    return int(max(is_too_few.sum() + 1, view.replicas.max(), nodes_with_pins))
