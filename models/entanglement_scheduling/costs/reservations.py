"""Enumeration of the smallest sets of standing reservations that serve a demand.

A reservation of size m permanently holds m memories (communication qubits) at both ends of each
link of a route. Each link runs in one of its settings, which trade fidelity against rate.
`reservation_physics` predicts the rate and fidelity; less a safety margin, these are promised.

A candidate is one or more reservations whose promised rates add up to a demand's rate, each at the
demand's fidelity. Solvers choose one candidate per admitted demand. `candidates_of` finds them:

1. On each route, search for the fewest memories that reach the rate alone.
2. Split the rate among several routes, in a limited number of ways.
3. Drop each candidate that holds at least as many memories as another at every node.

The limits below are tuning values that bound the work.
"""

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
from planner.models.entanglement_scheduling.protocols.paths import Path
from planner.models.entanglement_scheduling.protocols.physics import parameter
from planner.models.entanglement_scheduling.protocols.routes import reservation_routes
from planner.models.entanglement_scheduling.view import View

SCOPE = "standing reservations on the candidate routes"
"""The class of plans for which a bound over the candidates is valid."""
FULL_ROUTING_WORK = 10_000
"""Demands times links above which `protocols.routes: auto` searches for fewer routes."""
MAX_SETTINGS = 16
"""Combinations of link settings on a route up to which all are tried."""
MAX_SPLITS = 40
"""Most candidates of a demand beyond one per route."""
SPLIT_STEPS = 4
"""About this many sizes are tried on each route of a split."""
SPLIT_ROUTES = 5
"""Only this many of the shortest routes take part in splits."""


class Candidate(NamedTuple):
    """Reservations that together serve one demand."""

    reservations: tuple[Reservation, ...]
    held: IntArray
    """(nodes,): the memories that they hold."""


def nodes_of(view: View, reservation: Reservation) -> list[int]:
    """Return the nodes from the requesting one on; none unless the links are a loopless route."""
    source, target, _ = view.demands[reservation.demand].ends_and_fidelity
    first, last = (target, source) if reservation.reverse else (source, target)

    nodes = [first]
    for a, b in view.network.ends[list(reservation.links)].tolist():
        if nodes[-1] not in (a, b):
            return []
        nodes.append(b if nodes[-1] == a else a)

    is_loopless = len(set(nodes)) == len(nodes)
    return nodes if nodes[-1] == last and is_loopless else []


def memories_held(view: View, reservations: Iterable[Reservation]) -> IntArray:
    """Return the communication qubits that reservations hold at each node."""
    held = np.zeros(len(view.network.names), dtype=np.int64)
    for reservation in reservations:
        np.add.at(held, view.network.ends[list(reservation.links)], reservation.memories)
    return held


def hops_of(view: View, reservation: Reservation) -> list[Hop]:
    """Return the links of a valid reservation, with their rates in its direction."""
    network = view.network
    entry_nodes = nodes_of(view, reservation)[:-1]

    hops = []
    links = zip(reservation.links, reservation.settings, entry_nodes, strict=True)
    for link, setting_index, entry_node in links:
        setting = network.settings[link][setting_index]
        # A link may be faster if the request enters it at one end than at the other.
        from_a, from_b = network.speedups.get(link, (1, 1))
        speedup = from_a if entry_node == network.ends[link, 0] else from_b
        hops.append(Hop(speedup * setting.rate, setting.fidelity, network.delay(link)))
    return hops


def predicted(view: View, reservation: Reservation, memories: int | None = None) -> Delivery:
    """Return the rate and mean fidelity of a reservation; `memories` overrides its size."""
    hops = hops_of(view, reservation)
    return predict(hops, memories or reservation.memories, view.instance.hardware)


class Route:
    """A route of a demand, with the best link settings and direction for each size.

    Attributes
    ----------
    variants
        One reservation of size 1 for each choice of link settings and direction that is tried.
    most
        The largest size that the nodes have qubits for, if there are no other reservations.

    """

    def __init__(self, view: View, demand: int, links: Path) -> None:
        self.view = view
        _, _, self.min_fidelity = view.demands[demand].ends_and_fidelity

        # Either end may make the request. That matters from three links on, where it changes the
        # nesting of the swaps, and for links with `speedups`, whose rate depends on the direction.
        is_directed = len(links) > 2 or any(link in view.network.speedups for link in links)
        directions = (1, -1) if is_directed else (1,)
        self.variants = [
            Reservation(
                demand=demand,
                links=links[::direction],
                settings=settings[::direction],
                memories=1,
                reverse=direction < 0,
            )
            for settings in _settings_to_try(view, links, self.min_fidelity)
            for direction in directions
        ]

        self.most = self.most_beside(0)
        self._promises: dict[tuple[int, int], Delivery] = {}

    def most_beside(self, held: IntArray | int) -> int:
        """Return the largest size that fits if each node has `held` memories in use already."""
        network = self.view.network
        per_size = memories_held(self.view, self.variants[:1])  # All variants hold the same.
        limit = network.communication.max()
        # `affords` tests whether the nodes have these qubits, or can get them from a qubit budget.
        too_large = _first_true(lambda size: not network.affords(held + size * per_size), limit)
        return too_large - 1

    def _promise(self, variant: int, memories: int) -> Delivery:
        """Return the promised rate and fidelity of a variant in one size; results are cached."""
        key = (variant, memories)
        if key not in self._promises:
            self._promises[key] = predicted(self.view, self.variants[variant], memories).promised()
        return self._promises[key]

    def _rates(self, memories: int) -> list[float]:
        """Return the promised rate of each variant, or zero where the fidelity is too low."""
        promises = (self._promise(variant, memories) for variant in range(len(self.variants)))
        return [
            promise.rate if promise.fidelity >= self.min_fidelity else 0.0 for promise in promises
        ]

    def _needs_no_more(self, variant: int, rate: float, memories: int) -> bool:
        """Return whether a rate is reached, and the fidelity suffices or has passed its peak."""
        promise = self._promise(variant, memories)
        # The fidelity has passed its peak if one more memory would not raise it.
        return promise.rate >= rate and (
            promise.fidelity >= self.min_fidelity
            or promise.fidelity >= self._promise(variant, memories + 1).fidelity
        )

    def rate(self, memories: int) -> float:
        """Return the highest promised rate at the demand's fidelity, or zero."""
        return max(self._rates(memories)) if memories else 0.0

    def fewest(self, rate: float, limit: int) -> int:
        """Return the smallest size that promises `rate` at the demand's fidelity.

        The result is `limit` + 1 if no size up to `limit` does.
        """
        if limit == 0:
            return 1  # There is no size to try.

        fewest = limit + 1
        for variant in range(len(self.variants)):
            # The rate rises with the size, but the fidelity has a peak: on unequal links, the
            # pairs of many memories wait in a queue. The search therefore stops at that peak, and
            # its result counts only if it has the fidelity. Only sizes below `fewest` are tried.
            memories = _first_true(partial(self._needs_no_more, variant, rate), fewest - 1)
            if self._promise(variant, memories).fidelity >= self.min_fidelity:
                fewest = memories
        return fewest

    def reserve(self, memories: int) -> Reservation:
        """Return the fastest reservation of a size."""
        best = self.variants[int(np.argmax(self._rates(memories)))]
        return best.model_copy(update={"memories": memories})


def _first_true(condition: Callable[[int], bool], limit: int) -> int:
    """Return the first of 1 to `limit` that meets a monotone condition, or else `limit` + 1."""
    # Exponential search: double until the condition holds, then bisect the last interval.
    high = 1
    while high <= limit and not condition(high):
        high *= 2

    first_untested = high // 2 + 1
    numbers = range(min(high, limit + 1))  # Each number is its own index.
    return bisect.bisect_left(numbers, True, lo=first_untested, key=condition)


def _settings_to_try(view: View, links: Path, min_fidelity: float) -> Iterator[tuple[int, ...]]:
    """Yield choices of one setting index per link: all if they are few, else a greedy sequence.

    The sequence starts with the highest fidelities. Each step speeds up the slowest link that has a
    faster setting, until even pairs that never wait would miss `min_fidelity`.
    """
    offered = [view.network.settings[link] for link in links]
    if math.prod(map(len, offered)) <= MAX_SETTINGS:
        yield from itertools.product(*(range(len(settings)) for settings in offered))
        return

    by_fidelity = [
        sorted(settings, key=lambda setting: (-setting.fidelity, -setting.rate))
        for settings in offered
    ]
    chosen = [settings[0] for settings in by_fidelity]
    while True:
        yield tuple(offered[hop].index(setting) for hop, setting in enumerate(chosen))

        # For each hop that can be sped up, the faster setting with the highest fidelity.
        upgrades = {}
        for hop, settings in enumerate(by_fidelity):
            faster = [setting for setting in settings if setting.rate > chosen[hop].rate]
            if faster:
                upgrades[hop] = faster[0]
        if not upgrades:
            return

        slowest = min(upgrades, key=lambda hop: chosen[hop].rate)
        chosen[slowest] = upgrades[slowest]

        # Swaps multiply the Werner parameters of the links.
        if math.prod(parameter(setting.fidelity) for setting in chosen) < parameter(min_fidelity):
            return


def routes_for(view: View, demand: int) -> list[Route]:
    """Return the routes that `protocols.routes` selects, the shortest first."""
    if demand not in view.known_routes:
        source, target, _ = view.demands[demand].ends_and_fidelity
        # `reservation_routes`, if it is set, replaces `routes` for reservations.
        count = view.instance.protocols.reservation_routes or view.instance.protocols.routes
        is_large = len(view.demands) * len(view.network.ends) > FULL_ROUTING_WORK
        paths = reservation_routes(view.network, source, target, count, is_large=is_large)
        view.known_routes[demand] = [Route(view, demand, links) for links in paths]
    return view.known_routes[demand]


def candidates_of(view: View, demand: int) -> list[Candidate]:
    """Return the undominated candidates that fit an empty network, the smallest first."""
    if demand not in view.known_reservations:
        rate = view.demands[demand].requested_rate
        view.known_reservations[demand] = candidates_at(view, demand, rate)
    return view.known_reservations[demand]


def candidates_at(view: View, demand: int, rate: float) -> list[Candidate]:
    """Return the candidates that a demand would have if it requested this rate."""
    # A route is usable if some size that fits reaches the fidelity, at whatever rate.
    routes = [
        route
        for route in routes_for(view, demand)
        if route.fewest(rate=0, limit=route.most) <= route.most
    ]
    fitting = itertools.islice(_fitting_candidates(view, routes, rate), len(routes) + MAX_SPLITS)

    undominated: list[Candidate] = []
    for candidate in sorted(fitting, key=lambda candidate: candidate.held.sum()):
        if not any((smaller.held <= candidate.held).all() for smaller in undominated):
            undominated.append(candidate)
    return undominated


def _fitting_candidates(view: View, routes: list[Route], rate: float) -> Iterator[Candidate]:
    """Yield the candidates that the nodes have qubits for: on one route, then on two, and so on."""
    for count in range(1, SPLIT_ROUTES + 1):
        eligible = routes if count == 1 else routes[:SPLIT_ROUTES]
        for group in itertools.combinations(eligible, count):
            for reservations in _splits(group, rate):
                held = memories_held(view, reservations)
                if view.network.affords(held):
                    yield Candidate(reservations, held)


def _splits(routes: Sequence[Route], rate: float) -> Iterator[tuple[Reservation, ...]]:
    """Yield tuples of one reservation on each route, in which the last just completes the rate."""
    route, *other_routes = routes
    size_alone = route.fewest(rate, route.most)
    if not other_routes:
        if size_alone <= route.most:
            yield (route.reserve(size_alone),)
        return

    # Give the first route too few memories for the rate, and split the rest among the others.
    step = max(1, size_alone // SPLIT_STEPS)
    for memories in range(size_alone - 1, 0, -step):
        partial_rate = route.rate(memories)
        if not partial_rate:
            continue
        for others in _splits(other_routes, rate - partial_rate):
            yield (route.reserve(memories), *others)


def route_name(view: View, reservation: Reservation) -> str:
    """Return a name such as `a > west > b`; links that have a parallel link are listed too."""
    name = " > ".join(view.network.names[node] for node in nodes_of(view, reservation))

    ends = np.sort(view.network.ends, axis=1)
    parallel = []
    for link in reservation.links:
        has_same_ends = (ends == ends[link]).all(axis=1)
        if has_same_ends.sum() > 1:
            parallel.append(f"links[{link}]")
    return f"{name} via {', '.join(parallel)}" if parallel else name
