"""Candidates: the sets of reservations with the fewest memories that serve a demand."""

import bisect
import itertools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.costs.reservation_physics import Delivery, Hop, predict
from planner.models.entanglement_scheduling.plan import Reservation
from planner.models.entanglement_scheduling.protocols.physics import parameter
from planner.models.entanglement_scheduling.protocols.routes import Path, reservation_routes
from planner.models.entanglement_scheduling.view import View

SCOPE = "standing reservations on the candidate routes"
FULL_ROUTING_WORK = 10_000
"""Demands times links above which `auto` searches for fewer routes."""
MAX_SETTINGS = 16
"""Combinations of link settings on a route up to which all are tried."""
MAX_SPLITS, SPLIT_STEPS, SPLIT_ROUTES = 40, 4, 5
"""Most ways to split a demand, sizes tried on each route, and routes that take part."""


class Candidate(NamedTuple):
    """Reservations that together serve one demand, and the memories (nodes,) that they hold."""

    reservations: tuple[Reservation, ...]
    held: IntArray


def nodes_of(view: View, reservation: Reservation) -> list[int]:
    """Return the nodes from the requesting one on; none unless the links are a loopless route."""
    source, target, _ = view.demands[reservation.demand].ends_and_fidelity
    nodes, last = ([target], source) if reservation.reverse else ([source], target)
    for a, b in view.network.ends[list(reservation.links)].tolist():
        if nodes[-1] not in (a, b):
            return []
        nodes.append(b if nodes[-1] == a else a)
    return nodes if nodes[-1] == last and len(set(nodes)) == len(nodes) else []


def memories_held(view: View, reservations: Iterable[Reservation]) -> IntArray:
    """Return the communication qubits that reservations hold at each node."""
    held = np.zeros(len(view.network.names), dtype=np.int64)
    for each in reservations:
        np.add.at(held, view.network.ends[list(each.links)], each.memories)
    return held


def hops_of(view: View, reservation: Reservation) -> list[Hop]:
    """Return the links of a valid reservation, with their rates in its direction."""
    network, hops = view.network, []
    entries = nodes_of(view, reservation)[:-1]
    for link, index, entry in zip(reservation.links, reservation.settings, entries, strict=True):
        setting = network.settings[link][index]
        from_a, from_b = network.speedups.get(link, (1, 1))
        speedup = from_a if entry == network.ends[link, 0] else from_b
        hops.append(Hop(speedup * setting.rate, setting.fidelity, network.delay(link)))
    return hops


def predicted(view: View, reservation: Reservation, memories: int | None = None) -> Delivery:
    """Return the rate and mean fidelity of a reservation, with its own or other memories."""
    hops = hops_of(view, reservation)
    return predict(hops, memories or reservation.memories, view.instance.hardware)


class Route:
    """A route of a demand, with the best link settings and direction for each size."""

    def __init__(self, view: View, demand: int, links: Path) -> None:
        self.view = view
        self.min_fidelity = view.demands[demand].ends_and_fidelity[2]
        # The nesting of swaps depends on the direction from three links on.
        is_directed = len(links) > 2 or any(link in view.network.speedups for link in links)
        self.variants = [
            Reservation(
                demand=demand,
                links=links[::step],
                settings=settings[::step],
                memories=1,
                reverse=step < 0,
            )
            for settings in _settings_to_try(view, links, self.min_fidelity)
            for step in ((1, -1) if is_directed else (1,))
        ]
        self.most = self.most_beside(0)
        """Most memories that the qubits allow without other reservations."""
        self._known: dict[tuple[int, int], Delivery] = {}

    def most_beside(self, held: IntArray | int) -> int:
        """Return the most memories that fit beside those held at each node."""
        own, network = memories_held(self.view, self.variants[:1]), self.view.network
        limit = network.communication.max()
        return _first(lambda m: not network.affords(held + m * own), limit) - 1

    def _promise(self, variant: int, memories: int) -> Delivery:
        if (key := (variant, memories)) not in self._known:
            self._known[key] = predicted(self.view, self.variants[variant], memories).promised()
        return self._known[key]

    def _rates(self, memories: int) -> list[float]:
        promises = (self._promise(variant, memories) for variant in range(len(self.variants)))
        return [each.rate * (each.fidelity >= self.min_fidelity) for each in promises]

    def _needs_no_more(self, variant: int, rate: float, memories: int) -> bool:
        """Return whether a rate is reached, and the fidelity suffices or has passed its peak."""
        promise = self._promise(variant, memories)
        return promise.rate >= rate and (
            promise.fidelity >= self.min_fidelity
            or promise.fidelity >= self._promise(variant, memories + 1).fidelity
        )

    def rate(self, memories: int) -> float:
        """Return the highest promised rate at the demand's fidelity, or zero."""
        return max(self._rates(memories)) if memories else 0.0

    def fewest(self, rate: float, limit: int) -> int:
        """Return the fewest memories that promise a rate; `limit` + 1 if it takes more."""
        if limit == 0:
            return 1
        fewest = limit + 1
        for variant in range(len(self.variants)):
            # On unequal links, many memories lower the fidelity again: pairs wait in a queue.
            memories = _first(partial(self._needs_no_more, variant, rate), fewest - 1)
            if self._promise(variant, memories).fidelity >= self.min_fidelity:
                fewest = memories
        return fewest

    def reserve(self, memories: int) -> Reservation:
        """Return the fastest reservation of a size."""
        best = self.variants[int(np.argmax(self._rates(memories)))]
        return best.model_copy(update={"memories": memories})


def _first(holds: Callable[[int], bool], limit: int) -> int:
    """Return the least of 1 to `limit` + 1 from which a condition holds, by exponential search."""
    high = 1
    while high <= limit and not holds(high):
        high *= 2
    return bisect.bisect_left(range(min(high, limit + 1)), True, lo=high // 2 + 1, key=holds)


def _settings_to_try(view: View, links: Path, min_fidelity: float) -> Iterator[tuple[int, ...]]:
    """Yield all settings if they are few; else speed up the slowest link, from the cleanest on."""
    offered = [view.network.settings[link] for link in links]
    if math.prod(map(len, offered)) <= MAX_SETTINGS:
        yield from itertools.product(*(range(len(own)) for own in offered))
        return
    cleanest_first = [sorted(own, key=lambda each: (-each.fidelity, -each.rate)) for own in offered]
    chosen = [own[0] for own in cleanest_first]
    while True:
        yield tuple(own.index(each) for own, each in zip(offered, chosen, strict=True))
        faster = [
            (chosen[hop].rate, hop, each)
            for hop, own in enumerate(cleanest_first)
            for each in own
            if each.rate > chosen[hop].rate
        ]
        if not faster:
            return
        _, hop, chosen[hop] = min(faster, key=lambda step: step[0])
        if math.prod(parameter(each.fidelity) for each in chosen) < parameter(min_fidelity):
            return


def routes_for(view: View, demand: int) -> list[Route]:
    """Return the routes that `protocols.routes` selects, the shortest first."""
    if demand not in view.known_routes:
        source, target, _ = view.demands[demand].ends_and_fidelity
        most = view.instance.protocols.reservation_routes or view.instance.protocols.routes
        is_large = len(view.demands) * len(view.network.ends) > FULL_ROUTING_WORK
        paths = reservation_routes(view.network, source, target, most, is_large=is_large)
        view.known_routes[demand] = [Route(view, demand, links) for links in paths]
    return view.known_routes[demand]


def candidates_of(view: View, demand: int) -> list[Candidate]:
    """Return the undominated candidates that fit on their own, the smallest first."""
    if demand not in view.known_reservations:
        rate = view.demands[demand].requested_rate
        view.known_reservations[demand] = candidates_at(view, demand, rate)
    return view.known_reservations[demand]


def candidates_at(view: View, demand: int, rate: float) -> list[Candidate]:
    """Return the candidates that a demand would have if it requested this rate."""
    routes = [x for x in routes_for(view, demand) if x.fewest(0, x.most) <= x.most]
    groups = (
        group
        for count in range(1, SPLIT_ROUTES + 1)
        for group in itertools.combinations(routes[:SPLIT_ROUTES] if count > 1 else routes, count)
    )
    covers = (cover for group in groups for cover in _covers(group, rate))
    found = (Candidate(cover, memories_held(view, cover)) for cover in covers)
    fitting = (each for each in found if view.network.affords(each.held))
    kept: list[Candidate] = []
    first = itertools.islice(fitting, len(routes) + MAX_SPLITS)
    for each in sorted(first, key=lambda each: each.held.sum()):
        if not any((other.held <= each.held).all() for other in kept):
            kept.append(each)
    return kept


def _covers(routes: Sequence[Route], rate: float) -> Iterator[tuple[Reservation, ...]]:
    """Yield one reservation on each route, such that the last just completes the rate."""
    route, *others = routes
    alone = route.fewest(rate, route.most)
    if not others:
        yield from [(route.reserve(alone),)] if alone <= route.most else []
        return
    for memories in range(alone - 1, 0, -max(1, alone // SPLIT_STEPS)):
        if share := route.rate(memories):
            yield from ((route.reserve(memories), *rest) for rest in _covers(others, rate - share))


def route_name(view: View, reservation: Reservation) -> str:
    """Return `a > west > b`, from the requesting node, with the choice among parallel links."""
    name = " > ".join(view.network.names[node] for node in nodes_of(view, reservation))
    ends = np.sort(view.network.ends, axis=1)
    parallel = [f"links[{k}]" for k in reservation.links if (ends == ends[k]).all(axis=1).sum() > 1]
    return f"{name} via {', '.join(parallel)}" if parallel else name
