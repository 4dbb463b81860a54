"""An instance as arrays: pools of qubits, periods, and the shapes that may serve each demand."""

import functools
import math
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.demands import Want, wants_of
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.input.workload import Tasks
from planner.models.entanglement_scheduling.network import Network, compile_network
from planner.models.entanglement_scheduling.protocols.offers import Offer, find_offers
from planner.models.entanglement_scheduling.shape import Shape


@dataclass(frozen=True)
class View:
    """Everything as arrays; n demands, P pools of interchangeable qubits."""

    instance: Fields
    network: Network
    pools: tuple[str, ...]
    """`<node>-C` and `<node>-S` of each node, or the qubits that tasks name."""
    capacity: IntArray
    """(P,): qubits of each pool."""
    pool_node: IntArray
    """(P,): node of each pool."""
    demands: tuple[Want, ...]

    @functools.cached_property
    def period(self) -> IntArray:
        """(n,): slots."""
        return np.array([want.period for want in self.demands], dtype=np.int64)

    @functools.cached_property
    def rate(self) -> FloatArray:
        """(n,): pairs per second that admitting each demand is worth."""
        return np.array([want.rate for want in self.demands], dtype=np.float64)

    @functools.cached_property
    def hyperperiod(self) -> int:
        """Slots after which the schedule repeats, the least common multiple of the periods."""
        return math.lcm(*self.period.tolist())

    @functools.cached_property
    def has_shortened_periods(self) -> bool:
        """Whether the planner chose the periods, so that others may admit more."""
        return self.counts_pairs or any(want.period < want.longest_period for want in self.demands)

    @property
    def counts_pairs(self) -> bool:
        """Whether rates count delivered pairs, in lanes, rather than attempts."""
        return self.instance.limits.rates == "delivered"

    @property
    def slot(self) -> float:
        """Seconds of a slot."""
        return self.network.physics.slot

    @property
    def wraps(self) -> bool:
        """Whether time is a circle."""
        return self.instance.limits.wrap

    @property
    def is_rigid(self) -> bool:
        """Whether tasks come with shapes of their own."""
        return isinstance(self.instance.workload, Tasks)

    @functools.cached_property
    def offers(self) -> tuple[tuple[Offer, ...], ...]:
        """The protocols that may serve each demand, the shortest first; none for rigid tasks."""
        if self.is_rigid:
            return ()
        return tuple(self.offers_to(place) for place in range(len(self.demands)))

    def offers_to(self, place: int) -> tuple[Offer, ...]:
        """Return the protocols that may serve one demand, searched for when first asked for."""
        if place not in self.known_offers:
            self.known_offers[place] = self.offers_for(self.demands[place], self.instance.protocols)
        return self.known_offers[place]

    def offers_for(self, want: Want, rules: Protocols) -> tuple[Offer, ...]:
        """Return what some rules offer to a demand, which need not be one of the instance."""
        request = want.request if self.counts_pairs else None
        asked = *want.ends_and_fidelity, want.period, rules, request
        offers = find_offers(self.network, *asked)
        if self.network.even is None:
            return offers
        # Protocols for many qubits generate pairs in parallel, which nodes with few cannot.
        both = {each.protocol: each for each in (*offers, *find_offers(self.network.even, *asked))}
        return tuple(sorted(both.values(), key=lambda offer: offer.shape.length))

    def with_qubits(self, communication: IntArray) -> "View":
        """Return the view of one allocation, with the same periods and the offers found so far."""
        network = self.network.with_qubits(communication)
        fixed = replace(self, network=network, capacity=network.capacity)
        fixed.known_offers.update(self.known_offers)
        return fixed

    @functools.cached_property
    def known_offers(self) -> dict[int, tuple[Offer, ...]]:
        """What `offers_to` has found so far, by demand."""
        return {}

    def as_searched(self) -> "View":
        """Return a view that offers nothing to demands whose protocols were not searched for."""
        found = replace(self)
        found.known_offers.update(
            {place: self.known_offers.get(place, ()) for place in range(len(self.demands))}
        )
        return found

    @functools.cached_property
    def shapes(self) -> tuple[tuple[Shape, ...], ...]:
        """The alternatives of each demand: its task's shape, or those of its offers."""
        if self.is_rigid:
            return tuple((shape,) for shape in _task_shapes(self.instance, self.pools))
        return tuple(tuple(offer.shape for offer in each) for each in self.offers)


def compile_view(instance: Fields) -> View:
    """Return the view of an instance whose references are sound."""
    network = compile_network(instance)
    if isinstance(instance.workload, Tasks):
        pools, node = _qubits(network)
        capacity = np.ones(len(pools), dtype=np.int64)
    else:
        pools = tuple(f"{name}-{kind}" for name in network.names for kind in "CS")
        node = np.repeat(np.arange(len(network.names)), 2)
        capacity = network.capacity
    return View(instance, network, pools, capacity, node, wants_of(instance, network))


def _qubits(network: Network) -> tuple[tuple[str, ...], IntArray]:
    """Return the names of all qubits, and the node of each."""
    found, node = [], []
    for v, name in enumerate(network.names):
        for kind, count in (("C", network.communication[v]), ("S", network.storage[v])):
            found += [f"{name}-{kind}{place}" for place in range(int(count))]
            node += [v] * int(count)
    return tuple(found), np.array(node, dtype=np.int64)


def _task_shapes(instance: Fields, pools: tuple[str, ...]) -> list[Shape]:
    place = {name: index for index, name in enumerate(pools)}
    shapes = []
    for task in instance.workload.tasks if isinstance(instance.workload, Tasks) else ():
        rows = [(place[name], b, e) for name, spans in task.busy.items() for b, e in sorted(spans)]
        pool, begin, end = np.array(rows, dtype=np.int64).reshape(-1, 3).T
        shapes.append(Shape(task.length, pool, begin, end))
    return shapes
