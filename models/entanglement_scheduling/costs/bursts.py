"""How the memories of standing reservations lower each other's rates (see `input.dead_time`).

Reservations of one link that the same end requests emit in one burst, in the order in which they
were made. A reservation with swaps has bursts of its own, since its waits put it out of step with
all others.

*Predictions* take the plan's order, whereas *promises* hold in any order: a reservation is promised
the worst place among the other memories of its burst.
"""

import bisect
import math
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from planner.models.entanglement_scheduling.costs.reservation_physics import Delivery, Hop, predict
from planner.models.entanglement_scheduling.costs.reserved_route import hops_of, nodes_of
from planner.models.entanglement_scheduling.input.dead_time import kept_share, share_in_worst_place
from planner.models.entanglement_scheduling.input.topology import Burst
from planner.models.entanglement_scheduling.plan import Reservation
from planner.models.entanglement_scheduling.view import View

_Share = Callable[[Burst, float, int, int], float]


class SharedBurst(NamedTuple):
    """The burst of the reservations that consist of one link, and have the same requester."""

    link: int
    end: int
    """0 if the link's end `a` requests them, and 1 if `b` does."""


class Claim(NamedTuple):
    """The part of one demand's reservations in the bursts that other demands may share."""

    memories: Counter[SharedBurst]
    tolerated: float = math.inf
    """Most memories of others in each of these bursts that leave its rate and fidelity."""

    def is_within(self, other: "Claim") -> bool:
        """Return whether this claim is compatible with all that the other is."""
        return self.memories <= other.memories and self.tolerated >= other.tolerated


def burst_loads(claims: Collection[Claim]) -> Counter[SharedBurst]:
    """Return the memories that some claims have in each burst."""
    loads: Counter[SharedBurst] = Counter()
    for claim in claims:
        loads.update(claim.memories)
    return loads


def are_compatible(claims: Collection[Claim]) -> bool:
    """Return whether each claim tolerates the memories of all the others."""
    loads = burst_loads(claims)
    return all(
        loads[burst] - memories <= claim.tolerated
        for claim in claims
        for burst, memories in claim.memories.items()
    )


def shared_burst(view: View, reservation: Reservation) -> SharedBurst | None:
    """Return the burst that a reservation can share with others, if there is one."""
    link, *further_links = reservation.links
    if further_links or link not in view.network.bursts:
        return None
    requester = nodes_of(view, reservation)[0]
    return SharedBurst(link, end=int(requester == view.network.ends[link, 1]))


def largest_burst(view: View, burst: SharedBurst) -> int:
    """Return the most memories that the nodes of a burst's link allow."""
    return int(view.network.communication_qubits[view.network.ends[burst.link]].min())


def _memories_by_burst(view: View, reservations: Sequence[Reservation]) -> Counter[SharedBurst]:
    memories: Counter[SharedBurst] = Counter()
    for reservation in reservations:
        if burst := shared_burst(view, reservation):
            memories[burst] += reservation.memories
    return memories


def claim_of(view: View, reservations: Sequence[Reservation]) -> Claim:
    """Return the claim of the reservations that serve one demand."""
    index = reservations[0].demand
    memories = _memories_by_burst(view, reservations)
    if not memories or index not in view.twins:
        return Claim(Counter())

    demand = view.demands[index]
    _, _, min_fidelity = demand.ends_and_fidelity

    def is_missed(others: int) -> bool:
        promises = [promised(view, reservation, others=others) for reservation in reservations]
        has_rate = math.fsum(promise.rate for promise in promises) >= demand.rate
        return not has_rate or any(promise.fidelity < min_fidelity for promise in promises)

    most_others = max(largest_burst(view, burst) - own for burst, own in memories.items())
    tolerated = bisect.bisect_left(range(1, most_others + 1), True, key=is_missed)
    return Claim(memories, tolerated if tolerated < most_others else math.inf)


def _hops(view: View, reservation: Reservation, ahead: int, share_of: _Share) -> list[Hop]:
    """Return a reservation's links, at the rates per memory that their bursts leave."""
    hops = hops_of(view, reservation)
    # Waiting for a link with another delay scatters the memories' emissions in time.
    if not all(math.isclose(hop.delay, hops[0].delay) for hop in hops):
        return hops

    shared = shared_burst(view, reservation)
    if not shared:  # A route with swaps has its bursts to itself.
        ahead = 0
    for index, link in enumerate(reservation.links):
        if burst := view.network.bursts.get(link):
            clicks = burst.direct[shared.end] if shared else burst.swapped
            share = share_of(burst, clicks, reservation.memories, ahead)
            hops[index] = hops[index]._replace(rate=share * hops[index].rate)
    return hops


def hops_in_plan(view: View, reservations: Sequence[Reservation]) -> list[list[Hop]]:
    """Return the links of each reservation, at the rates that it gets after the earlier ones."""
    earlier: Counter[SharedBurst | None] = Counter()  # Memories, by burst.
    routes = []
    for reservation in reservations:
        burst = shared_burst(view, reservation)
        routes.append(_hops(view, reservation, earlier[burst], kept_share))
        if burst:
            earlier[burst] += reservation.memories
    return routes


def predicted(view: View, reservations: Sequence[Reservation]) -> list[Delivery]:
    """Return the rate and mean fidelity of each reservation of a plan."""
    routes = zip(reservations, hops_in_plan(view, reservations), strict=True)
    return [predict(hops, each.memories, view.instance.hardware) for each, hops in routes]


def promised(
    view: View, reservation: Reservation, memories: int | None = None, others: int = 0
) -> Delivery:
    """Return a reservation's promised rate and mean fidelity; `memories` overrides its size.

    `others` counts the other memories in its burst, if it can share one.
    """
    if memories:
        reservation = reservation.model_copy(update={"memories": memories})
    hops = _hops(view, reservation, others, share_in_worst_place)
    return predict(hops, reservation.memories, view.instance.hardware).promised()


def promised_in_plan(view: View, reservations: Sequence[Reservation]) -> list[Delivery]:
    """Return the promise of each reservation of a plan, beside all the others."""
    loads = _memories_by_burst(view, reservations)
    promises = []
    for reservation in reservations:
        burst = shared_burst(view, reservation)
        others = loads[burst] - reservation.memories if burst else 0
        promises.append(promised(view, reservation, others=others))
    return promises
