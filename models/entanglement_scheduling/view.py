"""The compiled instance: qubit pools, periodic demands, and lazily computed candidate protocols.

Evaluators, bounds and solvers all read an instance through its `View`, in which nodes are indices
and times are slots.

A workload of rigid tasks has no protocols. Each task instead names the qubits that it holds and
when, so there every qubit is a pool of its own.
"""

import functools
import math
from collections import Counter
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.demands import (
    DemandSpec,
    compile_demands,
    names_of,
)
from planner.models.entanglement_scheduling.compiled.network import Network, compile_network
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.compiled.traffic import Traffic
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.input.workload import (
    Demand,
    Random,
    Requests,
    Task,
    Tasks,
)
from planner.models.entanglement_scheduling.protocols.candidates import (
    CandidateProtocol,
    find_candidates,
)
from planner.models.entanglement_scheduling.protocols.fitted.options import fitted_candidates
from planner.models.entanglement_scheduling.protocols.random_demands import draw_demands
from planner.models.entanglement_scheduling.protocols.shortening import shortened_for_cutoff


@dataclass(frozen=True)
class View:
    """An instance as arrays, with n demands and P pools of interchangeable qubits."""

    instance: Fields
    network: Network
    pools: tuple[str, ...]
    """`<node>-C` and `<node>-S` of each node, or the qubits that tasks name."""
    pool_qubits: IntArray
    """(P,): qubits of each pool."""
    pool_node: IntArray
    """(P,): node of each pool."""
    demands: tuple[DemandSpec, ...]

    @functools.cached_property
    def traffic(self) -> Traffic:
        """The workload as arrays, if it consists of random requests instead of demands."""
        assert isinstance(self.instance.workload, Requests)
        return Traffic(self.network, self.instance.workload)

    @functools.cached_property
    def period(self) -> IntArray:
        """(n,): the period of each demand, in slots."""
        return np.array([demand.period for demand in self.demands], dtype=np.int64)

    @functools.cached_property
    def rate(self) -> FloatArray:
        """(n,): pairs per second that each demand adds to the throughput."""
        return np.array([demand.rate for demand in self.demands], dtype=np.float64)

    @functools.cached_property
    def hyperperiod(self) -> int:
        """Slots after which the schedule repeats, the least common multiple of the periods."""
        return math.lcm(*self.period.tolist())

    @functools.cached_property
    def canonical_order(self) -> list[int]:
        """The demands sorted by their requirements, so that the input's order breaks no tie."""

        def requirements(index: int) -> tuple[float, ...]:
            spec = self.demands[index]
            values = spec.source, spec.target, spec.min_fidelity, spec.rate, spec.weight
            return tuple(-1 if value is None else value for value in (*values, spec.jitter))

        return sorted(range(len(self.demands)), key=requirements)

    @functools.cached_property
    def twins(self) -> frozenset[int]:
        """The demands that join the same two nodes as another."""
        ends = [frozenset((demand.source, demand.target)) for demand in self.demands]
        counts = Counter(ends)
        return frozenset(index for index, pair in enumerate(ends) if counts[pair] > 1)

    @functools.cached_property
    def has_shortened_periods(self) -> bool:
        """Whether the planner chose or shortened periods, so that other periods may admit more."""
        # A rate of delivered pairs implies no period, so any period is a choice among several.
        # Otherwise the natural one is `longest_period`, the longest that meets the requested rate.
        return self.counts_pairs or any(
            demand.period < demand.longest_period for demand in self.demands
        )

    @property
    def counts_pairs(self) -> bool:
        """Whether rates count delivered pairs, in lanes, rather than attempts."""
        return self.instance.limits.rates == "delivered"

    @property
    def is_fitted(self) -> bool:
        """Whether the generations of a candidate get lengths that suit its demand's period."""
        return self.instance.hardware.link_success == "fitted"

    @property
    def slot(self) -> float:
        """Seconds of a slot."""
        return self.network.physics.slot

    @property
    def wraps(self) -> bool:
        """Whether time is cyclic, so that a repetition may wrap around the hyperperiod."""
        return self.instance.limits.wrap

    @property
    def is_rigid(self) -> bool:
        """Whether the workload consists of tasks with fixed qubit usage, rather than demands."""
        return isinstance(self.instance.workload, Tasks)

    @functools.cached_property
    def candidates(self) -> tuple[tuple[CandidateProtocol, ...], ...]:
        """The protocols that may serve each demand, the shortest first; none for rigid tasks."""
        if self.is_rigid:
            return ()
        return tuple(self.candidates_of(index) for index in range(len(self.demands)))

    def candidates_of(self, index: int) -> tuple[CandidateProtocol, ...]:
        """Return the candidate protocols of one demand; the search runs on first use."""
        if index not in self.known_candidates:
            self.known_candidates[index] = self.candidates_for(
                self.demands[index], self.instance.protocols
            )
        return self.known_candidates[index]

    def candidates_for(self, demand: DemandSpec, rules: Protocols) -> tuple[CandidateProtocol, ...]:
        """Search for the candidates of any demand under any rules, as what-if analyses need."""
        if self.is_fitted:
            return fitted_candidates(self.network, demand, rules)

        # If rates count delivered pairs, the search also needs the requested rate of these.
        request = demand.request if self.counts_pairs else None
        query = *demand.ends_and_fidelity, demand.period, rules, request
        candidates = find_candidates(self.network, *query)
        if self.network.evenly_allocated is None:  # There are no spare qubits to distribute.
            return candidates

        # `network` gives each node all spare qubits, so its protocols may generate many pairs in
        # parallel. Add the protocols of `network.evenly_allocated`, in which the budget is spread
        # evenly.
        even_candidates = find_candidates(self.network.evenly_allocated, *query)
        distinct = {candidate.protocol: candidate for candidate in (*candidates, *even_candidates)}
        return tuple(sorted(distinct.values(), key=lambda candidate: candidate.shape.length))

    def described(self, index: int) -> str:
        """Return a demand's own name, or else its end nodes and rate."""
        demand = self.demands[index]
        has_own_name = demand.name != f"demand{index}"  # That is the default name.
        if has_own_name or demand.source is None or demand.target is None:
            return demand.name

        nodes = self.network.names
        return f"{nodes[demand.source]}-{nodes[demand.target]} ({demand.requested_rate:g} Hz)"

    def with_qubits(self, communication: IntArray) -> "View":
        """Return the view with these communication qubits per node, and the same candidates."""
        network = self.network.with_qubits(communication)
        allocated = replace(self, network=network, pool_qubits=network.pool_qubits)
        allocated.known_candidates.update(self.known_candidates)
        return allocated

    @functools.cached_property
    def known_candidates(self) -> dict[int, tuple[CandidateProtocol, ...]]:
        """The cache of `candidates_of`, by demand."""
        return {}

    @functools.cached_property
    def known_reservations(self) -> dict[int, list[Any]]:
        """A cache of each demand's candidates for a standing reservation of qubits."""
        return {}

    @functools.cached_property
    def known_routes(self) -> dict[int, list[Any]]:
        """A cache of each demand's routes for such a reservation."""
        return {}

    @property
    def has_names(self) -> bool:
        """Whether the user's names, rather than the end nodes, tell the demands apart."""
        return any(demand.name != f"demand{index}" for index, demand in enumerate(self.demands))

    def with_known_candidates(self) -> "View":
        """Return a view in which demands whose protocol search has not run have no candidates."""
        partial = replace(self)  # A copy with empty caches.
        partial.known_candidates.update(
            {index: self.known_candidates.get(index, ()) for index in range(len(self.demands))}
        )
        return partial

    @functools.cached_property
    def shapes(self) -> tuple[tuple[Shape, ...], ...]:
        """The alternatives of each demand: the qubit usage of its task, or of each candidate."""
        workload = self.instance.workload
        if isinstance(workload, Tasks):
            return tuple((shape,) for shape in _task_shapes(workload, self.pools))
        return tuple(
            tuple(candidate.shape for candidate in candidates) for candidates in self.candidates
        )


def compile_view(instance: Fields) -> View:
    """Return the view of an instance whose node and qubit names are valid."""
    network = compile_network(instance)
    if isinstance(instance.workload, Tasks):
        pools, pool_node = _qubits(network)
        capacity = np.ones(len(pools), dtype=np.int64)
    else:
        pools = tuple(f"{name}-{kind}" for name in network.names for kind in "CS")
        pool_node = np.repeat(np.arange(len(network.names)), 2)
        capacity = network.pool_qubits

    demands = compile_demands(instance, network, _workload_entries(instance, network))
    network = shortened_for_cutoff(instance, network, demands)
    return View(instance, network, pools, capacity, pool_node, demands)


def _qubits(network: Network) -> tuple[tuple[str, ...], IntArray]:
    """Return the names of all qubits, and the node of each."""
    names = []
    nodes = []
    for node, node_name in enumerate(network.names):
        counts = {"C": network.communication_qubits[node], "S": network.storage_qubits[node]}
        for kind, count in counts.items():
            names += [f"{node_name}-{kind}{index}" for index in range(int(count))]
            nodes += [node] * int(count)
    return tuple(names), np.array(nodes, dtype=np.int64)


def _task_shapes(workload: Tasks, pools: tuple[str, ...]) -> list[Shape]:
    """Return the shape of each rigid task, from the intervals in which its qubits are busy."""
    pool_of = {qubit: pool for pool, qubit in enumerate(pools)}
    shapes = []
    for task in workload.tasks:
        segments = []  # (pool, begin, end)
        for qubit, intervals in task.busy.items():
            segments += [(pool_of[qubit], *interval) for interval in sorted(intervals)]

        pool, begin, end = np.array(segments, dtype=np.int64).reshape(-1, 3).T
        shapes.append(Shape(task.length, pool, begin, end))
    return shapes


def count_demands(instance: Fields) -> int:
    """Return the number of demands or tasks, without a search for their periods."""
    workload = instance.workload
    if isinstance(workload, Random):
        return len(draw_demands(compile_network(instance), workload))
    return len(workload.tasks if isinstance(workload, Tasks) else workload.demands)


def demand_names(instance: Fields) -> list[str]:
    """Return the names of the demands or tasks, without a search for their periods."""
    return names_of(instance, _workload_entries(instance, compile_network(instance)))


def _workload_entries(instance: Fields, network: Network) -> tuple[Demand | Task, ...]:
    """Return the demands or tasks; random demands are sampled from their seed."""
    workload = instance.workload
    if isinstance(workload, Tasks):
        return workload.tasks
    if isinstance(workload, Random):
        return draw_demands(network, workload)
    return workload.demands
