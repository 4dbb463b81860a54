"""The RCPSP of the method `operations`, in which single operations have free times, for CP-SAT.

A demand generates one pair on each link of its route, and swaps at each inner node. Repetitions are
strictly periodic and have one lane. The constraints have no names, as no user receives this model.

Sets and data
    j, r        demands, and the candidate routes of each
    l, o        links of a route, and their settings, with d_o slots, success p_o and Werner
                parameter w_o
    q           pools of C_q qubits

Variables
    used        u_r in {0, 1}
    setting     y_rlo in {0, 1}
    start       the slots of each generation and each swap, and the end of the protocol
    stored      in {0, 1}, for each half of a pair: whether it waits in a storage qubit

Objective
    maximise the value of the demands with a used route, or minimise the sum of their lengths

Constraints
    1. precedences   sum_o y_rlo = u_r; a pair is generated before it is swapped or delivered
    2. reservations  each half holds a communication qubit, and a storage qubit if it is stored
    3. fidelity      -sum y_rlo ln w_o + sum wait / depolarising time + swap noise <= -ln w_j
    4. success       the product of the success probabilities delivers the rate on one lane
    5. capacity      the reservations of pool q never hold more than C_q qubits
    6. one route     sum_r u_r <= 1, with equality for a mandatory demand
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.protocols.physics import herald_loss
from planner.models.entanglement_scheduling.view import View
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import as_decimal, integer_scale

LOG_SCALE = 1_000_000
"""Logarithms are scaled by this to integers, with losses rounded up."""


@dataclass(frozen=True, slots=True)
class Half:
    """One end of a pair of a link, from its generation until it is used."""

    node: int
    stored: Any
    """Literal: whether it moves to a storage qubit."""


@dataclass(frozen=True, slots=True)
class RouteVariables:
    """One path of one demand with its variables."""

    demand: int
    links: tuple[int, ...]
    nodes: tuple[int, ...]
    used: Any
    start: list[Any]
    """Per link."""
    setting: list[list[Any]]
    """Per link and setting."""
    swap: list[Any]
    """Start of the swap at each inner node."""
    end: Any
    halves: list[tuple[Half, Half]]
    """Per link, at the node nearer to the source first."""


class OperationModel:
    """The CP-SAT model, built route by route."""

    def __init__(self, view: View, max_wait: int | None) -> None:
        cp_model = load_cp_model()

        self.view, self.max_wait = view, max_wait
        self.model = cp_model.CpModel()
        self.routes: list[RouteVariables] = []
        self._spans: dict[int, list[Any]] = {}

    def add_route(
        self, demand: int, links: tuple[int, ...], nodes: tuple[int, ...]
    ) -> RouteVariables:
        """Add a path that may serve a demand."""
        model, view, period = self.model, self.view, self.view.demands[demand].period
        used = model.new_bool_var("")
        start = [model.new_int_var(0, period - 1, "") for _ in links]
        swap = [model.new_int_var(0, period, "") for _ in links[1:]]
        end = model.new_int_var(0, period, "")
        setting = [[model.new_bool_var("") for _ in view.network.settings[link]] for link in links]
        halves = [
            (self._new_half(nodes[index], used), self._new_half(nodes[index + 1], used))
            for index in range(len(links))
        ]
        route = RouteVariables(demand, links, nodes, used, start, setting, swap, end, halves)

        loss = list(self._add_precedences(route))
        self._add_fidelity(route, loss)
        if view.counts_pairs:
            self._add_success(route)
        self.routes.append(route)
        return route

    def _add_fidelity(self, route: RouteVariables, loss: list[Any]) -> None:
        """(3) Limit the terms of -ln w, together with the noise of the swaps."""
        swap_loss = math.ceil(len(route.swap) * self.view.network.physics.swap_noise * LOG_SCALE)
        min_fidelity = self.view.demands[route.demand].min_fidelity
        assert min_fidelity is not None
        # A fidelity of 1/4 is that of pure noise, and needs no constraint.
        if 4 * min_fidelity > 1:
            budget = math.floor(-math.log((4 * min_fidelity - 1) / 3) * LOG_SCALE)
            self.model.add(sum(loss) + swap_loss <= budget).only_enforce_if(route.used)

    def _add_success(self, route: RouteVariables) -> None:
        """(4) Require the success probability at which one lane delivers the demand's rate."""
        network, demand = self.view.network, self.view.demands[route.demand]
        least = float(demand.request.least_success(demand.period))
        swapping = network.physics.swap_success ** len(route.swap)
        if least > swapping:
            self.model.add(route.used == 0)
            return
        failures = [
            math.ceil(-math.log(option.success) * LOG_SCALE) * literal
            for link, chosen in zip(route.links, route.setting, strict=True)
            for option, literal in zip(network.settings[link], chosen, strict=True)
        ]
        self.model.add(sum(failures) <= math.floor(math.log(swapping / least) * LOG_SCALE))

    def _herald_loss(self, setting: LinkSetting) -> float:
        """Return the loss from a herald to the end of its generation, in the worse memory."""
        physics = self.view.network.physics
        decay = 2 / min(physics.storage_time, physics.communication_time)
        duration = setting.slots * physics.slot
        return herald_loss(setting.rate, duration, decay) if physics.herald_wait else 0.0

    def _new_half(self, node: int, used: Any) -> Half:
        stored = self.model.new_bool_var("")
        self.model.add_implication(stored, used)
        if not self.view.network.storage[node]:
            self.model.add(stored == 0)
        return Half(node, stored)

    def _add_precedences(self, route: RouteVariables) -> Iterator[Any]:
        """(1) Add a route's precedences and reservations, and yield the terms of -ln w."""
        model, network = self.model, self.view.network
        slots = network.physics_on(route.links).swap_slots
        last = len(route.links) - 1
        for swap in route.swap:
            model.add(swap + slots <= route.end).only_enforce_if(route.used)
        for index, link in enumerate(route.links):
            settings, chosen = network.settings[link], route.setting[index]
            model.add(sum(chosen) == route.used)
            for option, literal in zip(settings, chosen, strict=True):
                parameter = (4 * option.fidelity - 1) / 3
                if parameter <= 0:
                    model.add(literal == 0)
                    continue
                yield (
                    math.ceil((self._herald_loss(option) - math.log(parameter)) * LOG_SCALE)
                    * literal
                )
            longest = max(option.slots for option in settings)
            duration = model.new_int_var(0, longest, "")
            model.add(duration == sum(o.slots * c for o, c in zip(settings, chosen, strict=True)))
            generated = model.new_int_var(0, self._period(route), "")
            model.add(generated == route.start[index] + duration).only_enforce_if(route.used)
            model.add(generated <= route.end).only_enforce_if(route.used)
            for side, half in enumerate(route.halves[index]):
                inner = index - 1 + side
                is_end = (index, side) in ((0, 0), (last, 1))
                use = route.end if is_end else route.swap[inner]
                free = use if is_end else use + slots
                yield self._add_reservations(
                    route, half, route.start[index], generated, duration, use, free
                )

    def _period(self, route: RouteVariables) -> int:
        return self.view.demands[route.demand].period

    def _add_reservations(
        self,
        route: RouteVariables,
        half: Half,
        begin: Any,
        generated: Any,
        duration: Any,
        use: Any,
        free: Any,
    ) -> Any:
        """(2) Reserve the qubits of a half from generation to use; return its decoherence loss."""
        model, physics, period = self.model, self.view.network.physics, self._period(route)
        wait = model.new_int_var(0, period, "")
        model.add(wait == use - generated).only_enforce_if(route.used)
        if self.max_wait is not None:
            model.add(wait <= self.max_wait)
        storage_decay, communication_decay = [
            math.ceil(physics.slot / time * LOG_SCALE)
            for time in (physics.storage_time, physics.communication_time)
        ]
        loss = model.new_int_var(0, max(storage_decay, communication_decay) * period, "")
        model.add(loss >= storage_decay * wait).only_enforce_if(half.stored)
        model.add(loss >= communication_decay * wait).only_enforce_if(half.stored.negated())
        held, busy, until = (model.new_int_var(0, period, "") for _ in range(3))
        model.add(held == free - begin).only_enforce_if(route.used)
        model.add(busy == duration).only_enforce_if(half.stored)
        model.add(busy == held).only_enforce_if(route.used, half.stored.negated())
        model.add(until == begin + busy).only_enforce_if(route.used)
        stop = model.new_int_var(0, period, "")
        model.add(stop == begin + held).only_enforce_if(route.used)
        for k in range(self.view.hyperperiod // period):
            first = begin + k * period
            self._add_interval(2 * half.node, first, busy, until + k * period, route.used)
            self._add_interval(2 * half.node + 1, first, held, stop + k * period, half.stored)
        return loss

    def _add_interval(self, pool: int, begin: Any, size: Any, end: Any, literal: Any) -> None:
        span = self.model.new_optional_interval_var(begin, size, end, literal, "")
        self._spans.setdefault(pool, []).append(span)

    def finish(self) -> Any:
        """Add the pool capacities and the choice of one route per demand; return the model."""
        self._add_capacity()
        self._add_one_route()
        return self.model

    def _add_capacity(self) -> None:
        """(5) Keep the reservations of each pool within its size."""
        for pool, spans in self._spans.items():
            capacity = int(self.view.capacity[pool])
            if capacity == 1:
                self.model.add_no_overlap(spans)
            else:
                self.model.add_cumulative(spans, [1] * len(spans), capacity)

    def _add_one_route(self) -> None:
        """(6) Use at most one route of each demand, and exactly one of a mandatory demand."""
        routes_of: dict[int, list[Any]] = {}
        for route in self.routes:
            routes_of.setdefault(route.demand, []).append(route.used)
        for demand, literals in routes_of.items():
            if self.view.demands[demand].mandatory:
                self.model.add_exactly_one(literals)
            else:
                self.model.add_at_most_one(literals)


def set_objective(builder: OperationModel) -> float:
    """Set the objective, and return the factor that scales it to integers."""
    view, model = builder.view, builder.model
    if view.instance.objective == "latency":
        lengths = []
        for route in builder.routes:
            first = model.new_int_var(0, view.demands[route.demand].period, "")
            length = model.new_int_var(0, view.demands[route.demand].period, "")
            model.add_min_equality(first, route.start)
            model.add(length >= route.end - first).only_enforce_if(route.used)
            lengths.append(length)
        model.minimize(sum(lengths))
        return 1.0
    coefficients = {
        "throughput": [demand.rate for demand in view.demands],
        "demands": [1.0] * len(view.demands),
        "weight": [demand.weight for demand in view.demands],
    }[view.instance.objective]
    scale = integer_scale(coefficients)
    model.maximize(
        sum(
            math.ceil(as_decimal(coefficients[route.demand]) * scale) * route.used
            for route in builder.routes
        )
    )
    return float(scale)
