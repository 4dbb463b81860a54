"""Proofs: prices of memory, slots, host memory and time, or all placements tried again."""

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
COLD, HOT, ABSENT = range(3)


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


def pieces(view: View) -> tuple[IntArray, FloatArray]:
    """Return model and share of the copies that are cheapest at any prices.

    A copy costs a fixed price plus one per share. That is concave, so it is least at a vertex:
    copies that fill a node's time, one with the rest, and idle ones up to `replicas`.
    """
    busy = view.capacity[0, TIME] * SLACK
    most = busy / view.work.clip(busy)
    if view.work.sum() > busy * len(view.nodes):
        most[:] = 1  # There is no plan, and the copies might be countless.
    count = np.maximum(np.ceil(1 / most), view.replicas).astype(int)
    model = np.repeat(np.arange(len(count)), count)
    before = np.arange(len(model)) - np.searchsorted(model, model)
    return model, (1 - before * most[model]).clip(0, most[model])


def relaxation(view: View) -> Knapsack:
    """Return the nodes of each kind pooled: a piece is resident (K options) or on demand (K)."""
    model, share = pieces(view)
    _, first, count = np.unique(view.kind, return_index=True, return_counts=True)
    each, kinds = view.capacity[first] * SLACK, len(first)
    # No node holds more models than the smallest ones that fit.
    most = np.searchsorted(np.sort(view.size).cumsum(), each[:, MEMORY], side="right")
    each[:, SLOTS] = np.minimum(view.capacity[first, SLOTS], most)
    limits = np.tile(each, (2, 1))
    uses = np.stack([view.uses(model, share, hot) for hot in (1, 0)], axis=1).repeat(kinds, axis=1)
    whole = np.c_[np.zeros((len(model), kinds)), view.cold[model]]
    allowed = (uses <= limits)[:, :, :TIME].all(axis=2) & np.isfinite(whole)
    allowed[allowed[:, :kinds] @ count < view.replicas[model]] = False
    charged_to = np.tile(np.arange(4 * kinds).reshape(kinds, 4), (2, 1))
    is_limited = np.isfinite(limits)
    if view.pins.any():
        # A model's first pieces are its pinned copies: memory and slot are charged to their node.
        # Their time stays with the cheapest kind, as another copy might serve the requests.
        pinned, node = np.nonzero(view.pins)
        nth_pin = np.arange(len(pinned)) - np.searchsorted(pinned, pinned)
        piece = np.searchsorted(model, pinned) + nth_pin
        kind = view.kind[node]
        charged_to = np.tile(charged_to, (len(model), 1, 1))
        charged_to[piece, :, :HOST] = 4 * kind[:, None, None] + np.array([MEMORY, SLOTS])
        is_limited = np.isfinite(each).ravel()[charged_to]
        allowed[piece[_overfilled(view)[node].any(axis=1)]] = False
    return Knapsack(
        cost=np.where(allowed, np.nan_to_num(whole) * share[:, None], np.inf),
        uses=uses * is_limited,
        budgets=np.nan_to_num(each * count[:, None], posinf=0).ravel(),
        charged_to=charged_to,
    )


def _pinned_use(view: View) -> FloatArray:
    """Return the memory and slots that `pin` takes, N x 2."""
    model, node = np.nonzero(view.pins)
    taken = [np.bincount(node, each, len(view.nodes)) for each in (view.size[model], None)]
    return np.column_stack(taken)


def _overfilled(view: View) -> NDArray[np.bool_]:
    """Return whether `pin` alone exceeds the memory and the slots of each node, N x 2."""
    return _pinned_use(view) > view.capacity[:, :HOST] * SLACK


def fewest_nodes(view: View) -> int:
    """Return a bound on the nodes of a plan without waiting: the largest ones, pooled."""
    model, share = pieces(view)
    need = view.uses(model, share, 1)
    need[view.cold[model].min(axis=1) == 0, :TIME] = 0
    pooled = np.sort(view.capacity * SLACK, axis=0)[::-1].cumsum(axis=0)
    by_capacity = (pooled < need.sum(axis=0)).any(axis=1).sum() + 1
    return int(max(by_capacity, view.replicas.max(), view.pins.any(axis=0).sum()))


def check_certificate(instance: ModelPlacement, certificate: Proof) -> CheckedBound:
    """Return the bound on `waiting`, and on `nodes_used` of plans without any, or why none fits."""
    view = instance.view
    source: BoundSource = "certificate"
    if isinstance(certificate, PricesCertificate):
        pooled, prices = relaxation(view), certificate.prices
        if not pooled.accepts(prices):
            return refused(
                "certificate-price", f"{len(pooled.budgets)} multipliers >= 0 are needed"
            )
        bound = np.inf if pooled.without_costs().bound(prices) > 0 else pooled.bound(prices)
    else:
        if (least := optimum(instance)) is None:
            return refused("certificate-kind", "there are too many placements to try them all")
        claimed = np.inf if certificate.value is None else certificate.value
        if not agrees(claimed, least):
            return refused("certificate-value", f"claimed {claimed!r}, recomputed {least!r}")
        bound, source = least if np.isinf(least) else lower(least, 100), "enumeration"
    if np.isinf(bound):
        return CheckedBound(bounds={}, source=source, infeasible=True, reasons=(shortage(view),))
    bounds = {"waiting": bound, "nodes_used": fewest_nodes(view)}
    return CheckedBound(bounds=bounds, holds_at=0.0, scope=STATIC, source=source)


def shortage(view: View) -> Reason:
    """Return the plainest reason why an instance without a plan has none."""
    if len(overfilled := np.argwhere(_overfilled(view))):
        return _pins_do_not_fit(view, *overfilled[0])
    model, _ = pieces(view)
    size, pinned = view.size[model], view.replicas[model] > 0
    have, field, where = view.capacity.sum(axis=0), "nodes", "all nodes"
    need = np.array([size @ pinned, pinned.sum(), size.sum() - have[MEMORY], view.work.sum()])
    message = "No placement fits both the pinned and the on-demand models. Add a node or memory."
    if len(stuck := model[np.isinf(relaxation(view).cost).all(axis=1)]):
        where, count = view.models[stuck[0]], max(1, view.replicas[stuck[0]])
        message = f"`{where}` needs room on {count} of the nodes. Add nodes that can hold it."
    elif len(short := np.flatnonzero(need > have * SLACK)):
        at, field = short[0], LIMITS[short[0]]
        who = ("Pinned models", "Pinned models", "On-demand models", "The requests")[at]
        a, b = (
            f"{x:.4g}" if at in (SLOTS, TIME) else readable(x, SIZE) for x in (need[at], have[at])
        )
        message = (
            f"{who} need {a} of `{field}`; all nodes together have {b}. Raise it, or add nodes."
        )
    elif view.pins.any():
        field = "pin"
        message = "No placement fits around the models in `pin`. Change it, or add nodes or memory."
    return Reason(code="models-without-room", constraint=field, where=where, message=message)


def _pins_do_not_fit(view: View, node: int, resource: int) -> Reason:
    need, have = (
        readable(amount, SIZE) if resource == MEMORY else f"{amount:g}"
        for amount in (_pinned_use(view)[node, resource], view.capacity[node, resource])
    )
    where = view.nodes[node]
    message = (
        f"The models that `pin` puts on `{where}` need {need} of `{LIMITS[resource]}`; it has "
        f"{have} for resident models. Pin fewer models there, or raise it."
    )
    return Reason(code="models-without-room", constraint="pin", where=where, message=message)


def explain(instance: ModelPlacement, plan: Placement, certificate: Proof | None) -> list[Reason]:
    """Return the five models that cause most of the waiting."""
    view, found = instance.view, []
    waiting = np.bincount(plan.model, plan.waiting(view)) * (plan.policy == "static")
    for at in np.argsort(-waiting, kind="stable")[: min(5, np.count_nonzero(waiting))]:
        name, part = view.models[at], readable(waiting[at], DURATION)
        said = (
            f"Loading `{name}` causes {part} of the cold-start latency "
            f"({waiting[at] / waiting.sum():.0%})."
        )
        found.append(Reason(code="loaded-on-demand", constraint="nodes", where=name, message=said))
    return found


def _states(view: View) -> int:
    """Return how many states of a copy matter: one on demand is free in a host that holds all."""
    return 3 if len(view.nodes) > 1 and view.capacity[:, HOST].min() < view.size.sum() else 2


def optimum(instance: ModelPlacement) -> float | None:
    """Return the least waiting (infinite: no plan); `None` above two nodes or 2^16 placements."""
    view, busy = instance.view, instance.limits.busy * SLACK
    if len(view.nodes) > 2 or _states(view) ** (len(view.models) * len(view.nodes)) > 2**16:
        return None
    (hot_a, a), (hot_b, b) = _choices(view, 0), _choices(view, 1)
    served = (hot_a[:, None] + hot_b >= view.replicas) & np.isfinite(np.minimum(a[:, None], b))
    first, second = np.nonzero(served.all(axis=2) & (view.work.sum() <= 2 * busy))
    a, b = a[first], b[second]
    total = np.minimum(a, b).sum(axis=1)
    # Each model starts on its cheaper node; one that is too busy sheds its cheapest work.
    for here in (a <= b, a > b):
        price = abs(a - b) / np.where(view.work > 0, view.work, 1)
        work = np.take_along_axis(here * view.work, price.argsort(axis=1), axis=1)
        moved = (work[:, ::-1].cumsum(axis=1)[:, ::-1] - busy).clip(0, work)
        total += (moved * np.where(moved > 0, np.sort(price, axis=1), 0)).sum(axis=1)
    return float(total.min(initial=np.inf))


def _choices(view: View, node: int) -> tuple[IntArray, FloatArray]:
    """Return all that a node can hold, as residents and cost of serving there: choices x M."""
    count = len(view.models)
    if node == len(view.nodes):
        return np.zeros((1, count), int), np.full((1, count), np.inf)
    state = np.indices((_states(view),) * count).reshape(count, -1).T
    hot, cold = state == HOT, state == COLD
    used = np.column_stack([hot @ view.size, hot.sum(axis=1), cold @ view.size])
    fits = (used <= view.capacity[node, :TIME] * SLACK).all(axis=1)
    fits &= hot[:, view.pins[:, node]].all(axis=1)
    cost = np.choose(state[fits], [view.cold[:, view.kind[node]], 0.0, np.inf])
    return hot[fits].astype(int), cost
