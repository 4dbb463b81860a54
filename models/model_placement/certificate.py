"""Lower bounds on the cold-start latency of a model placement: Lagrangian, and by enumeration.

M models are placed on N nodes of K *kinds*; nodes of one kind are identical. A *copy* of a model on
a node serves a share of the model's requests. A *resident* copy takes GPU memory and a slot. An
*on-demand* copy takes host memory, and is loaded for every request, which adds to the objective,
`waiting`. Both take node time. A model may require a number of resident `replicas`, and *pins* name
nodes on which it must be resident.

1. `relaxation` pools the nodes of each kind, which leaves a multiple-choice knapsack. Any Lagrange
   multipliers (*prices*) of its four resources give a lower bound.
2. `optimum` enumerates all placements of a very small instance.

Capacities are multiplied by `SLACK`, the tolerance that the evaluator grants a plan.
"""

from typing import Literal

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, Floats, IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import BoundSource, CheckedBound, Reason
from planner.models.base.prices import Knapsack
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import readable
from planner.models.base.refusals import refused
from planner.models.base.rounding import agrees, lower
from planner.models.model_placement.instance import (
    HOST,
    LIMITS,
    MEMORY,
    ON_GPU,
    RESOURCES,
    SLACK,
    SLOTS,
    STATIC,
    TIME,
    ModelPlacement,
    View,
)
from planner.models.model_placement.plan import Placement

REASONS = {
    "models-without-room": ("The nodes cannot hold or serve the models.", "30 GB pinned in 20 GB"),
    "loaded-on-demand": ("A model that causes much of the cold-start latency.", "`chat`, 560 ms"),
}

SCOPES = (STATIC,)

# The states of a model on a node, in the enumeration.
ON_DEMAND, RESIDENT, ABSENT = range(3)
MAX_ENUMERATED_PLACEMENTS = 2**16
MAX_EXPLAINED_MODELS = 5


class PricesCertificate(Certificate):
    """Lagrange multipliers that bound the latency, or show that no placement fits."""

    kind: Literal["prices"] = "prices"
    prices: Floats
    """Multipliers of memory, slots, host memory and time, for each node type in turn."""


class EnumerationCertificate(Certificate):
    """Verification enumerates every placement."""

    kind: Literal["enumeration"] = "enumeration"
    value: float | None
    """Minimum cold-start latency; `None` if there is no plan."""


Proof = PricesCertificate | EnumerationCertificate
CERTIFICATES = (PricesCertificate, EnumerationCertificate)


def fewest_copies(view: View) -> tuple[IntArray, FloatArray]:
    """Return the model and the share of each copy, in the division that is cheapest at any prices.

    A copy has a fixed cost plus a cost per share. That is concave, so the minimum is at a vertex:
    copies that each fill a node's time, one copy with the rest, and idle ones up to `replicas`.
    The copies are sorted by model.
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
    """Return for each entry of a sorted array how many equal entries precede it."""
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
        charged_to = np.tile(charged_to, (len(model), 1, 1))
        charged_to[pinned_copy, :, ON_GPU] = pinned_budgets[:, None, :]
        is_limited = np.isfinite(capacity).ravel()[charged_to]

        is_node_overfilled = _overfilled_by_pins(view)[pinned_node].any(axis=1)
        allowed[pinned_copy[is_node_overfilled]] = False

    return Knapsack(
        cost=np.where(allowed, np.nan_to_num(waiting) * share[:, None], np.inf),
        uses=np.where(is_limited, uses, 0.0),
        budgets=np.nan_to_num(capacity * nodes_of_kind[:, None], posinf=0).ravel(),
        charged_to=charged_to,
    )


def _pinned_use(view: View) -> FloatArray:
    """Return the memory and slots [N, 2] that the pins take."""
    model, node = np.nonzero(view.pins)
    memory = np.bincount(node, weights=view.size[model], minlength=len(view.nodes))
    slots = np.bincount(node, minlength=len(view.nodes))
    return np.column_stack([memory, slots])


def _overfilled_by_pins(view: View) -> NDArray[np.bool_]:
    """Return whether the pins alone exceed the memory and the slots [N, 2] of each node."""
    return _pinned_use(view) > view.capacity[:, ON_GPU] * SLACK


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


def check_certificate(instance: ModelPlacement, certificate: Proof) -> CheckedBound:
    """Return the bounds that a certificate proves, or the reason why no plan exists.

    The bound on `nodes_used`, the second objective, holds for plans whose `waiting` is zero.
    """
    view = instance.view
    source: BoundSource
    if isinstance(certificate, PricesCertificate):
        source = "certificate"
        knapsack = relaxation(view)
        prices = certificate.prices
        if not knapsack.accepts(prices):
            return refused(
                "certificate-price", f"{len(knapsack.budgets)} multipliers >= 0 are needed"
            )

        # Without costs every plan has the value 0, so a positive bound proves that there is none.
        is_infeasible = knapsack.without_costs().bound(prices) > 0
        bound = np.inf if is_infeasible else knapsack.bound(prices)
    else:
        source = "enumeration"
        minimum = optimum(instance)
        if minimum is None:
            return refused("certificate-kind", "there are too many placements to try them all")
        claimed = np.inf if certificate.value is None else certificate.value
        if not agrees(claimed, minimum):
            return refused("certificate-value", f"claimed {claimed!r}, recomputed {minimum!r}")
        bound = minimum if np.isinf(minimum) else lower(minimum, operations=100)

    if np.isinf(bound):
        return CheckedBound(bounds={}, source=source, infeasible=True, reasons=(shortage(view),))
    bounds = {"waiting": bound, "nodes_used": fewest_nodes(view)}
    return CheckedBound(bounds=bounds, holds_at=0.0, scope=STATIC, source=source)


def shortage(view: View) -> Reason:
    """Return the most specific reason why an infeasible instance has no plan."""
    overfilled = np.argwhere(_overfilled_by_pins(view))
    if len(overfilled):
        node, resource = overfilled[0]
        return _pins_do_not_fit(view, node, resource)

    model, _ = fewest_copies(view)
    without_option = model[np.isinf(relaxation(view).cost).all(axis=1)]
    if len(without_option):
        name = view.models[without_option[0]]
        copies = max(1, view.replicas[without_option[0]])
        message = f"`{name}` needs room on {copies} of the nodes. Add nodes that can hold it."
        return _no_plan("nodes", name, message)

    # What all nodes together must provide. Whatever exceeds GPU memory has to be in host memory.
    size = view.size[model]
    is_pinned = view.replicas[model] > 0
    capacity = view.capacity.sum(axis=0)
    demands = (
        (MEMORY, "Pinned models", size @ is_pinned),
        (SLOTS, "Pinned models", is_pinned.sum()),
        (HOST, "On-demand models", size.sum() - capacity[MEMORY]),
        (TIME, "The requests", view.work.sum()),
    )
    for resource, subject, demand in demands:
        if demand > capacity[resource] * SLACK:
            needed, available = (
                readable(float(amount), SIZE) if resource in (MEMORY, HOST) else f"{amount:.4g}"
                for amount in (demand, capacity[resource])
            )
            field = LIMITS[resource]
            message = (
                f"{subject} need {needed} of `{field}`; all nodes together have {available}. "
                "Raise it, or add nodes."
            )
            return _no_plan(field, "all nodes", message)

    if view.pins.any():
        message = "No placement fits around the models in `pin`. Change it, or add nodes or memory."
        return _no_plan("pin", "all nodes", message)
    message = "No placement fits both the pinned and the on-demand models. Add a node or memory."
    return _no_plan("nodes", "all nodes", message)


def _pins_do_not_fit(view: View, node: int, resource: int) -> Reason:
    needed, available = (
        readable(amount, SIZE) if resource == MEMORY else f"{amount:g}"
        for amount in (_pinned_use(view)[node, resource], view.capacity[node, resource])
    )
    name = view.nodes[node]
    message = (
        f"The models that `pin` puts on `{name}` need {needed} of `{LIMITS[resource]}`; it has "
        f"{available} for resident models. Pin fewer models there, or raise it."
    )
    return _no_plan("pin", name, message)


def _no_plan(field: str, where: str, message: str) -> Reason:
    return Reason(code="models-without-room", constraint=field, where=where, message=message)


def explain(instance: ModelPlacement, plan: Placement, certificate: Proof | None) -> list[Reason]:
    """Return the models that cause most of the waiting."""
    # Under LRU the resident models change, so the plan does not determine which ones are loaded.
    if plan.policy != "static":
        return []

    view = instance.view
    waiting = np.bincount(plan.model, weights=plan.waiting(view))
    explained = min(MAX_EXPLAINED_MODELS, np.count_nonzero(waiting))
    reasons = []
    for model in np.argsort(-waiting, kind="stable")[:explained]:
        name = view.models[model]
        message = (
            f"Loading `{name}` causes {readable(waiting[model], DURATION)} of the cold-start "
            f"latency ({waiting[model] / waiting.sum():.0%})."
        )
        reasons.append(
            Reason(code="loaded-on-demand", constraint="nodes", where=name, message=message)
        )
    return reasons


def optimum(instance: ModelPlacement) -> float | None:
    """Return the minimum waiting, by enumerating the contents of at most two nodes, A and B.

    The result is infinite if there is no plan, and `None` if there are too many placements.
    """
    view = instance.view
    nodes = len(view.nodes)
    if nodes > 2 or _state_count(view) ** (len(view.models) * nodes) > MAX_ENUMERATED_PLACEMENTS:
        return None

    node_time = instance.limits.busy * SLACK
    if view.work.sum() > 2 * node_time:
        return np.inf

    # Keep the pairs of contents in which every model has its replicas, and is served somewhere.
    resident_a, all_waiting_a = _node_contents(view, 0)
    resident_b, all_waiting_b = _node_contents(view, 1)
    has_replicas = resident_a[:, None] + resident_b >= view.replicas
    is_served = np.isfinite(np.minimum(all_waiting_a[:, None], all_waiting_b))
    contents_a, contents_b = np.nonzero((has_replicas & is_served).all(axis=2))
    waiting_a = all_waiting_a[contents_a]  # [pairs, M]
    waiting_b = all_waiting_b[contents_b]

    # Send each model's requests to the node on which they wait less.
    total = np.minimum(waiting_a, waiting_b).sum(axis=1)

    # If that overloads a node, move the excess to the other node. This is a fractional knapsack:
    # the work that adds the least waiting per unit moves first.
    move_price = abs(waiting_a - waiting_b) / np.where(view.work > 0, view.work, 1)
    cheapest_first = move_price.argsort(axis=1)
    sorted_price = np.sort(move_price, axis=1)
    for is_on_node in (waiting_a <= waiting_b, waiting_a > waiting_b):
        work = np.take_along_axis(np.where(is_on_node, view.work, 0.0), cheapest_first, axis=1)
        work_from_here_on = work[:, ::-1].cumsum(axis=1)[:, ::-1]
        moved = (work_from_here_on - node_time).clip(0, work)
        total += (moved * np.where(moved > 0, sorted_price, 0)).sum(axis=1)

    return float(total.min(initial=np.inf))


def _state_count(view: View) -> int:
    """Return 3 if the enumeration needs the state `ABSENT`, and otherwise 2."""
    # A single node must have every model. A host that can hold all models loses nothing by it.
    is_host_memory_scarce = view.capacity[:, HOST].min() < view.size.sum()
    return 3 if len(view.nodes) > 1 and is_host_memory_scarce else 2


def _node_contents(view: View, node: int) -> tuple[IntArray, FloatArray]:
    """Enumerate the states of all models that fit a node, as two arrays [contents, M].

    The first is 1 for a resident model. The second is the waiting if the node serves all of that
    model's requests, and infinite if it cannot serve them.
    """
    models = len(view.models)
    if node == len(view.nodes):
        # An instance with one node gets a second node that holds nothing.
        return np.zeros((1, models), int), np.full((1, models), np.inf)

    state = np.indices((_state_count(view),) * models).reshape(models, -1).T
    is_resident = state == RESIDENT
    is_on_demand = state == ON_DEMAND

    capacity = view.capacity[node] * SLACK
    fits = is_resident @ view.size <= capacity[MEMORY]
    fits &= is_resident.sum(axis=1) <= capacity[SLOTS]
    fits &= is_on_demand @ view.size <= capacity[HOST]
    fits &= is_resident[:, view.pins[:, node]].all(axis=1)

    # The alternatives are for `ON_DEMAND`, `RESIDENT` and `ABSENT`.
    waiting = np.choose(state[fits], [view.on_demand_waiting[:, view.kind[node]], 0.0, np.inf])
    return is_resident[fits].astype(int), waiting
