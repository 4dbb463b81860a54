"""Diagnosis of a demand that gets no standing reservation, with the changes that admit it."""

from functools import partial

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.readable import counted
from planner.models.entanglement_scheduling.costs.reservations import (
    candidates_at,
    candidates_of,
    memories_held,
    predicted,
    routes_for,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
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
    """Return the mandatory demands that do not fit alone, or else what admits the last one too."""
    own = {j: candidates_of(view, j) for j, spec in enumerate(view.demands) if spec.mandatory}
    unserved = [j for j in own if not own[j]] or list(own)[-1:]
    held = sum((own[j][0].held for j in own.keys() - unserved), memories_held(view, ()))
    return tuple(rejection(view, demand, held) for demand in unserved)


def with_reservation_reasons(view: View, reasons: tuple[Reason, ...]) -> tuple[Reason, ...]:
    """Add to the causes of an infeasible timetable those of reservations, if these are allowed."""
    if not view.instance._allows_reservations:
        return reasons
    fit_alone = all(candidates_of(view, j) for j, spec in enumerate(view.demands) if spec.mandatory)
    return mandatory_reasons(view) + reasons if fit_alone else reasons + mandatory_reasons(view)


def _split_rate(view: View, demand: int, held: IntArray) -> float:
    """Return the rate from filling the routes greedily; zero if no candidate would reach it."""
    rates, filled = [], held
    for route in routes_for(view, demand):
        memories = route.most_beside(filled)
        if rate := route.rate(memories):
            rates.append(rate)
            filled = filled + memories_held(view, [route.reserve(memories)])
    if len(rates) < 2 or sum(rates) >= view.demands[demand].requested_rate:
        return 0.0
    total = rounded_down(sum(rates))
    candidates = candidates_at(view, demand, total)
    return total if any(view.network.affords(held + each.held) for each in candidates) else 0.0


def lower_targets(view: View, demand: int, held: IntArray) -> str:
    """Return sentences on the rate and on the fidelity at which a demand fits the free qubits."""
    spec, text = view.demands[demand], ""
    free = [(route, m) for route in routes_for(view, demand) if (m := route.most_beside(held))]
    if rate := max((route.rate(memories) for route, memories in free), default=0):
        rate = max(rounded_down(rate), _split_rate(view, demand, held))
        text += f" It fits at {rate:g} pairs per second."
    promises = (predicted(view, each, m).promised() for route, m in free for each in route.variants)
    fidelity = max((each.fidelity for each in promises if each.rate >= spec.rate), default=0)
    if fidelity > SEPARABLE_FIDELITY:
        text += f" It fits with `min_fidelity` {rounded_down(fidelity):g}."
    return text


def missing_qubits(view: View, demand: int, held: IntArray) -> IntArray | None:
    """Return the fewest further qubits (nodes,) that admit a demand, or `None` if none do."""
    spec, network, routes = view.demands[demand], view.network, routes_for(view, demand)
    needs = [each.held for each in candidates_of(view, demand)] + [
        memories_held(view, [route.reserve(memories)])
        for route in routes
        if (memories := route.fewest(spec.rate, MAX_MEMORIES)) <= MAX_MEMORIES
    ]
    return min(
        (np.maximum(held + need - network.minimum, 0) for need in needs), key=np.sum, default=None
    )


def at_nodes(view: View, qubits: IntArray) -> str:
    """Return `2 at west, 1 at east` for the qubits (nodes,)."""
    names = view.network.names
    return ", ".join(f"{qubits[node]} at {names[node]}" for node in np.flatnonzero(qubits))


def routes_hint(view: View) -> str:
    """Return a sentence on further routes, unless the network has too few links for a cycle."""
    if len(view.network.ends) < len(view.network.names):
        return ""
    return " A larger `protocols.routes` may find another route."


def rejection(view: View, demand: int, held: IntArray, hint: str = "") -> Reason:
    """Return what gives a demand a reservation beside the memories (nodes,) that are held."""
    spec, network, routes = view.demands[demand], view.network, routes_for(view, demand)
    tried = f"Standing reservations on {counted(len(routes), 'candidate route')}"
    lack = missing_qubits(view, demand, held)
    reason = partial(Reason, code="reservation-rejected", where=view.described(demand))
    if not routes:
        field, message = "topology.links", "No links join its nodes."
    elif lack is None and any(route.rate(MAX_MEMORIES) for route in routes):
        field, message = f"{spec.field}.rate", f"{tried} need over {MAX_MEMORIES:,} memories."
    elif lack is None:
        field, message = f"{spec.field}.min_fidelity", f"{tried} miss its fidelity."
    elif lack.sum() <= network.spare:
        message = f"{tried} can serve it: `--set mode=reservations --method auto` plans them."
        return reason(constraint=spec.field, message=message)
    elif view.instance.topology.qubit_budget:
        field, budget = "topology.qubit_budget", (network.minimum + lack).sum()
        message = f"{tried} can add it with a budget of {budget} qubits."
    else:
        field = "topology.communication_qubits"
        message = f"{tried} can add it with more communication qubits: {at_nodes(view, lack)}."
    if routes:
        hint += routes_hint(view)
    return reason(constraint=field, message=message + lower_targets(view, demand, held) + hint)
