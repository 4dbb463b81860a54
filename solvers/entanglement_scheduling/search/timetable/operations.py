"""CP-SAT model that jointly chooses routes, link settings and the times of single operations.

It designs swap-only protocols on the k shortest paths under decoherence, instead of choosing among
fixed candidates. Its result is therefore compared with the bound that holds for any protocol.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    Link,
    Operation,
    Protocol,
    SchedulePlan,
    Swap,
)
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.physics import herald_loss, reaches
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.protocols.routes import routes_of
from planner.models.entanglement_scheduling.protocols.validity import length_of
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import as_decimal, integer_scale
from planner.solvers.entanglement_scheduling.common.utilisation_lp import (
    CertifiedBound,
    any_protocol_bound,
)

LOG_SCALE = 1_000_000
"""Logarithms are scaled by this to integers, with losses rounded up."""
TimedProtocols = dict[int, tuple[Protocol, int]]
"""Demand -> protocol and slot of its first operation."""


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
    """The CP-SAT model, built route by route.

    A demand generates one pair on each link of its route and swaps at each inner node. The
    variables are the link settings, the start times, and whether each half of a pair is stored.
    Fidelity is a linear constraint on the logarithm of the Werner parameter: ln w = sum ln w_link -
    sum (wait / depolarising time). Repetitions are strictly periodic and have one lane.
    """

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
        loss.append(math.ceil(len(swap) * view.network.physics.swap_noise * LOG_SCALE))
        min_fidelity = view.demands[demand].min_fidelity
        assert min_fidelity is not None
        # A fidelity of 1/4 is that of pure noise, and needs no constraint.
        if 4 * min_fidelity > 1:
            budget = math.floor(-math.log((4 * min_fidelity - 1) / 3) * LOG_SCALE)
            model.add(sum(loss) <= budget).only_enforce_if(used)
        if view.counts_pairs:
            self._require_success(route)
        self.routes.append(route)
        return route

    def _require_success(self, route: RouteVariables) -> None:
        """Require the success probability at which one lane delivers the demand's rate."""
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
        """Add a route's precedences and reservations, and yield the terms of -ln w."""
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
        """Reserve the qubits of a half from generation to use; return its decoherence loss."""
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
        for pool, spans in self._spans.items():
            capacity = int(self.view.capacity[pool])
            if capacity == 1:
                self.model.add_no_overlap(spans)
            else:
                self.model.add_cumulative(spans, [1] * len(spans), capacity)
        routes_of: dict[int, list[Any]] = {}
        for route in self.routes:
            routes_of.setdefault(route.demand, []).append(route.used)
        for demand, literals in routes_of.items():
            if self.view.demands[demand].mandatory:
                self.model.add_exactly_one(literals)
            else:
                self.model.add_at_most_one(literals)
        return self.model


def protocol_of(view: View, route: RouteVariables, values: FloatArray) -> tuple[Protocol, int]:
    """Return a route's protocol in a solution, and the slot of its first operation."""

    def value(variable: Any) -> int:
        return round(float(values[variable.index]))

    first = min(value(start) for start in route.start)
    operations: list[Operation] = []
    for index, link in enumerate(route.links):
        setting = next(s for s, literal in enumerate(route.setting[index]) if value(literal))
        stored = {half.node: bool(value(half.stored)) for half in route.halves[index]}
        ends = view.network.ends[link].tolist()
        operations.append(
            Link(
                start=value(route.start[index]) - first,
                duration=view.network.settings[link][setting].slots,
                link=link,
                setting=setting,
                stored=(stored[ends[0]], stored[ends[1]]),
            )
        )
    slots, pair = view.network.physics_on(route.links).swap_slots, 0
    for index, variable in enumerate(route.swap):
        start = value(variable) - first
        operations.append(Swap(start=start, duration=slots, inputs=(pair, index + 1)))
        pair = len(operations) - 1
    return Protocol(operations=tuple(operations)), first


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best schedule of swap-only protocols with free operation times."""
    from planner.solvers.engines.cpsat import solve_cpsat

    view = instance.view
    proof = any_protocol_bound(view, run)
    max_wait = run.options.get("waiting")
    builder = OperationModel(view, None if max_wait is None else int(max_wait))
    for demand in range(len(view.demands)):
        if run.stopping() is not None:
            return Answer(certificate=proof.certificate, stopped_by=run.stopping())
        for links, nodes in _paths(view, demand):
            builder.add_route(demand, links, nodes)
    model, scale = builder.finish(), _set_objective(builder)

    def on_solution(values: FloatArray, objective: float, bound: float | None) -> None:
        answer = _answer(view, _decode(builder, values), proof)
        run.report("operations", answer=answer, bound=proof.bound)

    outcome = solve_cpsat(model, run=run, scale=scale, on_solution=on_solution)
    fields: dict[str, Any] = {
        "backends": outcome.backends,
        "stopped_by": outcome.stopped_by,
        "deterministic": run.budget.workers == 1 and outcome.stopped_by is None,
        "notes": ("Every protocol meets its fidelity with decoherence; repetitions are periodic.",),
    }
    if outcome.values is None and outcome.stopped_by is None:
        fields["notes"] = (
            "The mandatory demands cannot be served by swaps alone under decoherence; "
            "`windows` also tries protocols with distillation.",
        )
    protocols = None if outcome.values is None else _decode(builder, outcome.values)
    return _answer(view, protocols, proof, **fields)


def _paths(view: View, demand: int) -> list[tuple[tuple[int, ...], tuple[int, ...]]]:
    """Return links and nodes of the paths that a demand may take."""
    spec, network = view.demands[demand], view.network
    assert spec.source is not None
    assert spec.target is not None
    paths = routes_of(network, spec.source, spec.target, view.instance.protocols.routes)
    return [(path, tuple(nodes_on(network, list(path), spec.source))) for path in paths]


def _set_objective(builder: OperationModel) -> float:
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


def _decode(builder: OperationModel, values: FloatArray) -> TimedProtocols:
    """Return the protocols of a solution whose fidelity the evaluator confirms."""
    view, protocols = builder.view, {}
    for route in builder.routes:
        if values[route.used.index] > 0.5:
            protocol, first = protocol_of(view, route, values)
            demand = view.demands[route.demand]
            source, target, min_fidelity = demand.ends_and_fidelity
            quality = assess(view.network, protocol, source, target)
            if isinstance(quality, Quality) and reaches(quality.decohered, min_fidelity):
                protocols[route.demand] = (protocol, first)
    return protocols


def _answer(
    view: View, protocols: TimedProtocols | None, proof: CertifiedBound, **fields: Any
) -> Answer:
    """Return the answer that repeats each protocol strictly periodically."""
    missing = protocols is None or any(
        spec.mandatory and index not in protocols for index, spec in enumerate(view.demands)
    )
    if protocols is None or missing:
        return Answer(certificate=proof.certificate, **fields)
    admitted = sorted(protocols)
    index_of: dict[Protocol, int] = {}
    column = [index_of.setdefault(protocols[demand][0], len(index_of)) for demand in admitted]
    starts = [np.zeros(0, np.int64)]
    for demand in admitted:
        starts.append(np.arange(protocols[demand][1], view.hyperperiod, view.period[demand]))
    plan = SchedulePlan(
        demand=np.array(admitted, dtype=np.int64),
        start=np.concatenate(starts),
        protocol=np.array(column, dtype=np.int64),
        protocols=tuple(index_of),
    )
    return Answer(
        plan=plan, objective=_objective(view, protocols), certificate=proof.certificate, **fields
    )


def _objective(view: View, protocols: TimedProtocols) -> float:
    name = view.instance.objective
    if name == "latency":
        return float(sum(length_of(protocol) for protocol, _ in protocols.values()))
    if name == "demands":
        return float(len(protocols))
    demands = [view.demands[demand] for demand in sorted(protocols)]
    return math.fsum(spec.rate if name == "throughput" else spec.weight for spec in demands)
