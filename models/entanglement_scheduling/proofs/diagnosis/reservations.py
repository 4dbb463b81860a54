"""Diagnosis of a demand that gets no standing reservation, with the changes that admit it.

More memories give a reservation a higher rate. A candidate is a set of reservations, on one or more
routes, that meets the demand's rate and fidelity.

`rejection` builds the message for one demand. It says which further qubits would admit the demand,
and at which lower rate or fidelity the free qubits suffice. Throughout, `demand` is an index, and
`held` is the memories that other demands hold at each node, (nodes,).

On a route, `route.most_beside(held)` is the largest m that still fits. `route.rate(m)` is the rate
that m memories promise, and is zero if they miss the demand's fidelity.
"""

from functools import partial

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.readable import counted
from planner.models.entanglement_scheduling.costs.bursts import promised
from planner.models.entanglement_scheduling.costs.reservations import candidates_at, candidates_of
from planner.models.entanglement_scheduling.costs.reserved_route import memories_held
from planner.models.entanglement_scheduling.costs.route_sizing import Route, routes_for
from planner.models.entanglement_scheduling.proofs.diagnosis.cutoffs import cutoff_override
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
    MIN_RATE_SHARE,
    SEPARABLE_FIDELITY,
    rounded_down,
)
from planner.models.entanglement_scheduling.view import View

REASONS = {
    "reservation-rejected": (
        "No standing reservation on the candidate routes serves a demand.",
        "2 more qubits needed at `west`",
    ),
}
MAX_MEMORIES = 5_000
"""Largest reservation that is suggested; a node has at most twice as many qubits."""


def mandatory_reasons(view: View) -> tuple[Reason, ...]:
    """Return why the mandatory demands cannot all have reservations.

    There is one reason for each of them that does not even fit alone. If all fit alone, the reason
    says what the last one needs beside the others.
    """
    mandatory = [j for j, spec in enumerate(view.demands) if spec.mandatory]

    blamed = [j for j in mandatory if not candidates_of(view, j)]
    if not blamed:
        blamed = mandatory[-1:]

    # The other mandatory demands each hold the memories (nodes,) of their smallest candidate.
    held = memories_held(view, ())  # Zero at every node.
    for j in set(mandatory) - set(blamed):
        held += candidates_of(view, j)[0].held
    hint = " This leaves out the other demands that do not fit." if len(blamed) > 1 else ""

    cutoff = cutoff_override(view.instance, mandatory)

    # The headline quotes the first sentence, which must therefore make sense by itself.
    reasons = []
    for demand in blamed:
        reason = rejection(view, demand, held, hint)
        cause = "A mandatory demand cannot be served"
        if reason.constraint == view.demands[demand].field:  # Nothing keeps it from a reservation.
            cause = "A mandatory demand needs the other mode"
        elif candidates_of(view, demand):
            cause = "A mandatory demand does not fit beside the others"
        if cutoff:
            cause += f", but with `--set '{cutoff}'`, reservations serve all mandatory ones"
        reasons.append(reason.model_copy(update={"message": f"{cause}. {reason.message}"}))
    return tuple(reasons)


def with_reservation_reasons(view: View, reasons: tuple[Reason, ...]) -> tuple[Reason, ...]:
    """Add to the `reasons` why no timetable exists the reasons why reservations fail too.

    A timetable is the other kind of plan, in which demands take turns on the qubits. The added
    reasons come first if each mandatory demand could have a reservation alone, or if a cutoff
    serves them all.
    """
    if not view.instance._allows_reservations:
        return reasons

    mandatory = [j for j, spec in enumerate(view.demands) if spec.mandatory]
    fit_alone = all(candidates_of(view, j) for j in mandatory)
    if fit_alone or cutoff_override(view.instance, mandatory):
        return mandatory_reasons(view) + reasons
    return reasons + mandatory_reasons(view)


def _routes_beside(view: View, demand: int, held: IntArray) -> list[Route]:
    """Return the routes of a demand, with the promises that hold beside the `held` memories."""
    source, target, _ = view.demands[demand].ends_and_fidelity
    others = int(min(held[source], held[target]))
    routes = routes_for(view, demand)
    return [route.beside(others) if route.may_share_burst else route for route in routes]


def _split_rate(view: View, demand: int, held: IntArray, routes: list[Route]) -> float:
    """Return a lower rate at which a demand fits if it is split among routes, or else zero."""
    # Fill one route after another with as many memories as are free.
    rates = []
    filled = held
    for route in routes:
        memories = route.most_beside(filled)
        rate = route.rate(memories)
        if rate:
            rates.append(rate)
            filled = filled + memories_held(view, [route.reserve(memories)])

    # There is nothing to suggest unless several routes are used, and their total is a lower rate.
    if len(rates) < 2 or sum(rates) >= view.demands[demand].requested_rate:
        return 0.0

    # The planner tries only some splits, so suggest the rate only if one of those fits.
    total = rounded_down(sum(rates))
    candidates = candidates_at(view, demand, total)
    # `affords` tests whether the nodes can provide these numbers of qubits.
    fits = any(view.network.affords(held + candidate.held) for candidate in candidates)
    return total if fits else 0.0


def lower_targets(view: View, demand: int, held: IntArray) -> str:
    """Return a sentence on the rate or the fidelity at which a demand fits the free qubits.

    The sentence begins with a space. The text is empty if lowering neither alone helps.
    """
    # The largest reservation that fits on each route.
    routes = _routes_beside(view, demand, held)
    largest = []
    for route in routes:
        memories = route.most_beside(held)
        if memories:
            largest.append((route, memories))

    fixes = []
    rate_on_one_route = max((route.rate(memories) for route, memories in largest), default=0)
    if rate_on_one_route > MIN_RATE_SHARE * view.demands[demand].requested_rate:
        disjoint = [route for route in routes if route.is_disjoint]
        split_rates = [_split_rate(view, demand, held, group) for group in (routes, disjoint)]
        rate = max(rounded_down(rate_on_one_route), *split_rates)
        fixes.append(f"at {rate:g} pairs per second")

    # Find the highest fidelity at the demand's rate. The variants of a route differ in their link
    # settings and direction. A promise is the predicted rate and fidelity, less safety margins.
    fidelity = 0.0
    for route, memories in largest:
        for variant in route.variants:
            promise = promised(view, variant, memories, route.others)
            if promise.rate >= view.demands[demand].rate:
                fidelity = max(fidelity, promise.fidelity)
    if fidelity > SEPARABLE_FIDELITY:  # Otherwise the pairs would not be entangled.
        fixes.append(f"with `min_fidelity` {rounded_down(fidelity):g}")
    return f" By reservations, it fits {' or '.join(fixes)}." if fixes else ""


def missing_qubits(view: View, demand: int, held: IntArray) -> IntArray | None:
    """Return the fewest further qubits (nodes,) that admit a demand, or `None` if none do."""
    routes = _routes_beside(view, demand, held)

    # The candidates include only what the present qubits allow. Add for each route the smallest
    # reservation that would serve the demand if qubits were unlimited.
    others = max((route.others for route in routes), default=0)
    needs = [each.held for each in candidates_of(view, demand) if each.claim.tolerated >= others]
    for route in routes:
        memories = route.fewest(view.demands[demand].rate, limit=MAX_MEMORIES)
        if memories <= MAX_MEMORIES:  # A larger result means that no size serves it.
            needs.append(memories_held(view, [route.reserve(memories)]))

    # `minimum` is the qubits of each node. Under a qubit budget, it leaves out the spare ones that
    # the planner may put anywhere, so these can still cover a shortfall.
    shortfalls = [np.maximum(held + need - view.network.minimum, 0) for need in needs]
    return min(shortfalls, key=np.sum, default=None)


def at_nodes(view: View, qubits: IntArray) -> str:
    """Return missing qubits (nodes,) as text, such as `2 more at west, 1 more at east`."""
    names = view.network.names
    return ", ".join(f"{qubits[node]} more at {names[node]}" for node in np.flatnonzero(qubits))


def rejection(view: View, demand: int, held: IntArray, hint: str = "") -> Reason:
    """Return why a demand has no reservation beside the `held` memories, and what would help.

    The reason names the input field to change. `hint` is added to its message.
    """
    spec = view.demands[demand]
    network = view.network
    routes = _routes_beside(view, demand, held)
    missing = missing_qubits(view, demand, held)
    is_crowded = any(route.others for route in routes)
    tried = f"Standing reservations on {counted(len(routes), 'candidate route')}"
    reason = partial(Reason, code="reservation-rejected", where=view.described(demand))

    # If no number of qubits admits the demand, `missing` is `None`, and the demand asks too much.
    # Its rate is blamed if the largest reservation on some route has the fidelity, and otherwise
    # its fidelity.
    if not routes:
        field = "topology.links"
        message = "No links join its nodes."
    elif missing is None and any(route.rate(MAX_MEMORIES) for route in routes):
        field = f"{spec.field}.rate"
        message = f"{tried} need over {MAX_MEMORIES:,} memories."
    elif missing is None:
        field = f"{spec.field}.min_fidelity"
        message = f"{tried} miss its fidelity."
    elif missing.sum() <= network.spare_qubits and is_crowded:
        message = f"{tried} fit, but would share detectors with admitted demands, and slow them."
        return reason(constraint="topology.links", message=message)
    elif missing.sum() <= network.spare_qubits:
        message = f"{tried} can serve it: `--set mode=reservations --method auto` plans them."
        return reason(constraint=spec.field, message=message)
    elif view.instance.topology.qubit_budget:
        field = "topology.qubit_budget"
        budget = (network.minimum + missing).sum()
        message = f"{tried} can add it with a budget of {budget} qubits."
    else:
        field = "topology.communication_qubits"
        message = f"{tried} can add it with more communication qubits: {at_nodes(view, missing)}."

    return reason(constraint=field, message=message + lower_targets(view, demand, held) + hint)
