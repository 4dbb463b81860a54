"""Free operation times: protocols are made to measure, and keep their fidelity while they wait.

Swap-only protocols on the shortest paths; no bound on them is known but that on any protocol.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.link_settings import Setting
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
from planner.models.entanglement_scheduling.protocols.routes import shortest_paths
from planner.models.entanglement_scheduling.protocols.validity import length_of
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.bounds.prices import Proof, any_protocol
from planner.solvers.entanglement_scheduling.model.jobs import exact, scale_of

UNIT = 1_000_000
"""Logarithms are counted in millionths, losses rounded up."""
Made = dict[int, tuple[Protocol, int]]
"""Demand -> protocol and slot of its first operation."""


@dataclass(frozen=True, slots=True)
class Half:
    """One end of a pair of a link, from its generation until it is used."""

    node: int
    stored: Any
    """Literal: whether it moves to a storage qubit."""


@dataclass(frozen=True, slots=True)
class Chain:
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


class Builder:
    """Collects the variables of all demands, and what they hold of each pool.

    Every demand generates one pair over each link of a path and swaps at each node between. Which
    setting drives a link, when each operation starts, and whether a half moves to storage are free.
    The logarithm of the Werner parameter is linear: ln w = sum ln w_link - sum of waiting over the
    time in which a memory depolarises, so that the fidelity with waiting is enforced. Repetitions
    are a period apart, and have one lane.
    """

    def __init__(self, view: View, patience: int | None) -> None:
        cp_model = load_cp_model()

        self.view, self.patience = view, patience
        self.model = cp_model.CpModel()
        self.chains: list[Chain] = []
        self._spans: dict[int, list[Any]] = {}

    def add(self, demand: int, links: tuple[int, ...], nodes: tuple[int, ...]) -> Chain:
        """Add a path that may serve a demand."""
        model, view, period = self.model, self.view, self.view.demands[demand].period
        used = model.new_bool_var("")
        start = [model.new_int_var(0, period - 1, "") for _ in links]
        swap = [model.new_int_var(0, period, "") for _ in links[1:]]
        end = model.new_int_var(0, period, "")
        setting = [[model.new_bool_var("") for _ in view.network.settings[link]] for link in links]
        halves = [
            (self._half(nodes[place], used), self._half(nodes[place + 1], used))
            for place in range(len(links))
        ]
        chain = Chain(demand, links, nodes, used, start, setting, swap, end, halves)
        loss = list(self._order(chain))
        loss.append(math.ceil(len(swap) * view.network.physics.swap_noise * UNIT))
        floor = view.demands[demand].min_fidelity
        assert floor is not None
        if 4 * floor > 1:
            budget = math.floor(-math.log((4 * floor - 1) / 3) * UNIT)
            model.add(sum(loss) <= budget).only_enforce_if(used)
        if view.counts_pairs:
            self._require_success(chain)
        self.chains.append(chain)
        return chain

    def _require_success(self, chain: Chain) -> None:
        """Require the success probability at which one lane delivers the demand's rate."""
        network, want = self.view.network, self.view.demands[chain.demand]
        least = want.request.least_success(want.period)
        swapping = network.physics.swap_success ** len(chain.swap)
        if least > swapping:
            self.model.add(chain.used == 0)
            return
        failures = [
            math.ceil(-math.log(option.success) * UNIT) * literal
            for link, chosen in zip(chain.links, chain.setting, strict=True)
            for option, literal in zip(network.settings[link], chosen, strict=True)
        ]
        self.model.add(sum(failures) <= math.floor(math.log(swapping / least) * UNIT))

    def _herald_loss(self, setting: Setting) -> float:
        """Return the loss from a herald to the end of its generation, in the worse memory."""
        physics = self.view.network.physics
        decay = 2 / min(physics.storage_time, physics.communication_time)
        duration = setting.slots * physics.slot
        return herald_loss(setting.rate, duration, decay) if physics.herald_wait else 0.0

    def _half(self, node: int, used: Any) -> Half:
        stored = self.model.new_bool_var("")
        self.model.add_implication(stored, used)
        if not self.view.network.storage[node]:
            self.model.add(stored == 0)
        return Half(node, stored)

    def _order(self, chain: Chain) -> Iterator[Any]:
        """Order the operations, hold qubits, and yield the terms that lower the fidelity."""
        model, network = self.model, self.view.network
        slots = network.physics.swap_slots
        last = len(chain.links) - 1
        for each in chain.swap:
            model.add(each + slots <= chain.end).only_enforce_if(chain.used)
        for place, link in enumerate(chain.links):
            settings, chosen = network.settings[link], chain.setting[place]
            model.add(sum(chosen) == chain.used)
            for option, literal in zip(settings, chosen, strict=True):
                parameter = (4 * option.fidelity - 1) / 3
                if parameter <= 0:
                    model.add(literal == 0)
                    continue
                yield math.ceil((self._herald_loss(option) - math.log(parameter)) * UNIT) * literal
            most = max(option.slots for option in settings)
            duration = model.new_int_var(0, most, "")
            model.add(duration == sum(o.slots * c for o, c in zip(settings, chosen, strict=True)))
            made = model.new_int_var(0, self._period(chain), "")
            model.add(made == chain.start[place] + duration).only_enforce_if(chain.used)
            model.add(made <= chain.end).only_enforce_if(chain.used)
            for side, half in enumerate(chain.halves[place]):
                inner = place - 1 + side
                is_end = (place, side) in ((0, 0), (last, 1))
                use = chain.end if is_end else chain.swap[inner]
                free = use if is_end else use + slots
                yield self._hold(chain, half, chain.start[place], made, duration, use, free)

    def _period(self, chain: Chain) -> int:
        return self.view.demands[chain.demand].period

    def _hold(
        self, chain: Chain, half: Half, begin: Any, made: Any, duration: Any, use: Any, free: Any
    ) -> Any:
        """Hold the qubits of a half from its generation until it is used; return what it loses."""
        model, physics, period = self.model, self.view.network.physics, self._period(chain)
        wait = model.new_int_var(0, period, "")
        model.add(wait == use - made).only_enforce_if(chain.used)
        if self.patience is not None:
            model.add(wait <= self.patience)
        rates = [
            math.ceil(physics.slot / time * UNIT)
            for time in (physics.storage_time, physics.communication_time)
        ]
        loss = model.new_int_var(0, max(rates) * period, "")
        model.add(loss >= rates[0] * wait).only_enforce_if(half.stored)
        model.add(loss >= rates[1] * wait).only_enforce_if(half.stored.negated())
        held, busy, until = (model.new_int_var(0, period, "") for _ in range(3))
        model.add(held == free - begin).only_enforce_if(chain.used)
        model.add(busy == duration).only_enforce_if(half.stored)
        model.add(busy == held).only_enforce_if(chain.used, half.stored.negated())
        model.add(until == begin + busy).only_enforce_if(chain.used)
        stop = model.new_int_var(0, period, "")
        model.add(stop == begin + held).only_enforce_if(chain.used)
        for k in range(self.view.hyperperiod // period):
            first = begin + k * period
            self._span(2 * half.node, first, busy, until + k * period, chain.used)
            self._span(2 * half.node + 1, first, held, stop + k * period, half.stored)
        return loss

    def _span(self, pool: int, begin: Any, size: Any, end: Any, literal: Any) -> None:
        span = self.model.new_optional_interval_var(begin, size, end, literal, "")
        self._spans.setdefault(pool, []).append(span)

    def close(self) -> Any:
        """Return the model with its pools and what is admitted."""
        for pool, spans in self._spans.items():
            capacity = int(self.view.capacity[pool])
            if capacity == 1:
                self.model.add_no_overlap(spans)
            else:
                self.model.add_cumulative(spans, [1] * len(spans), capacity)
        of: dict[int, list[Any]] = {}
        for chain in self.chains:
            of.setdefault(chain.demand, []).append(chain.used)
        for demand, literals in of.items():
            if self.view.demands[demand].mandatory:
                self.model.add_exactly_one(literals)
            else:
                self.model.add_at_most_one(literals)
        return self.model


def protocol_of(view: View, chain: Chain, values: FloatArray) -> tuple[Protocol, int]:
    """Return the protocol that the values give a chain, and the slot of its first operation."""

    def value(variable: Any) -> int:
        return round(float(values[variable.index]))

    first = min(value(each) for each in chain.start)
    operations: list[Operation] = []
    for place, link in enumerate(chain.links):
        setting = next(s for s, literal in enumerate(chain.setting[place]) if value(literal))
        stored = {half.node: bool(value(half.stored)) for half in chain.halves[place]}
        ends = view.network.ends[link].tolist()
        operations.append(
            Link(
                start=value(chain.start[place]) - first,
                duration=view.network.settings[link][setting].slots,
                link=link,
                setting=setting,
                stored=(stored[ends[0]], stored[ends[1]]),
            )
        )
    slots, pair = view.network.physics.swap_slots, 0
    for place, variable in enumerate(chain.swap):
        start = value(variable) - first
        operations.append(Swap(start=start, duration=slots, inputs=(pair, place + 1)))
        pair = len(operations) - 1
    return Protocol(operations=tuple(operations)), first


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best schedule of swap-only protocols with free operation times."""
    from planner.solvers.engines.cpsat import solve_cpsat

    view = instance.view
    proof = any_protocol(view, run)
    patience = run.options.get("waiting")
    builder = Builder(view, None if patience is None else int(patience))
    for demand in range(len(view.demands)):
        if run.stopping() is not None:
            return Answer(certificate=proof.certificate, stopped_by=run.stopping())
        for links, nodes in _paths(view, demand):
            builder.add(demand, links, nodes)
    model, scale = builder.close(), _aim(builder)

    def told(values: FloatArray, objective: float, bound: float | None) -> None:
        answer = _answer(view, _made(builder, values), proof)
        run.report("operations", answer=answer, bound=proof.bound)

    outcome = solve_cpsat(model, run=run, scale=scale, on_solution=told)
    more: dict[str, Any] = {
        "backends": outcome.backends,
        "stopped_by": outcome.stopped_by,
        "deterministic": run.budget.workers == 1 and outcome.stopped_by is None,
        "notes": ("Every protocol meets its fidelity with decoherence; repetitions are periodic.",),
    }
    if outcome.values is None and outcome.stopped_by is None:
        more["notes"] = (
            "The mandatory demands cannot be served by swaps alone under decoherence; "
            "`windows` also tries protocols with distillation.",
        )
    made = None if outcome.values is None else _made(builder, outcome.values)
    return _answer(view, made, proof, **more)


def _paths(view: View, demand: int) -> list[tuple[tuple[int, ...], tuple[int, ...]]]:
    """Return links and nodes of the paths that a demand may take."""
    want, network = view.demands[demand], view.network
    assert want.source is not None
    assert want.target is not None
    found = shortest_paths(network, want.source, want.target, view.instance.protocols.routes)
    return [(path, tuple(nodes_on(network, list(path), want.source))) for path in found]


def _aim(builder: Builder) -> float:
    """Set the objective; return the whole number that stands for one unit of it."""
    view, model = builder.view, builder.model
    if view.instance.objective == "latency":
        lengths = []
        for chain in builder.chains:
            first = model.new_int_var(0, view.demands[chain.demand].period, "")
            length = model.new_int_var(0, view.demands[chain.demand].period, "")
            model.add_min_equality(first, chain.start)
            model.add(length >= chain.end - first).only_enforce_if(chain.used)
            lengths.append(length)
        model.minimize(sum(lengths))
        return 1.0
    figures = {
        "throughput": [want.rate for want in view.demands],
        "demands": [1.0] * len(view.demands),
        "weight": [want.weight for want in view.demands],
    }[view.instance.objective]
    scale = scale_of(figures)
    model.maximize(
        sum(
            math.ceil(exact(figures[chain.demand]) * scale) * chain.used for chain in builder.chains
        )
    )
    return float(scale)


def _made(builder: Builder, values: FloatArray) -> Made:
    """Return the protocols that the values of all variables admit and that are what they claim."""
    view, found = builder.view, {}
    for chain in builder.chains:
        if values[chain.used.index] > 0.5:
            protocol, first = protocol_of(view, chain, values)
            want = view.demands[chain.demand]
            source, target, min_fidelity = want.ends_and_fidelity
            quality = assess(view.network, protocol, source, target)
            if isinstance(quality, Quality) and reaches(quality.decohered, min_fidelity):
                found[chain.demand] = (protocol, first)
    return found


def _answer(view: View, made: Made | None, proof: Proof, **more: Any) -> Answer:
    """Return the plan with one protocol per demand, each a period after the one before."""
    missing = made is None or any(
        want.mandatory and place not in made for place, want in enumerate(view.demands)
    )
    if made is None or missing:
        return Answer(certificate=proof.certificate, **more)
    demand = sorted(made)
    place: dict[Protocol, int] = {}
    column = [place.setdefault(made[each][0], len(place)) for each in demand]
    starts = [np.zeros(0, np.int64)]
    for each in demand:
        starts.append(np.arange(made[each][1], view.hyperperiod, view.period[each]))
    plan = SchedulePlan(
        demand=np.array(demand, dtype=np.int64),
        start=np.concatenate(starts),
        protocol=np.array(column, dtype=np.int64),
        protocols=tuple(place),
    )
    return Answer(
        plan=plan, objective=_objective(view, made), certificate=proof.certificate, **more
    )


def _objective(view: View, made: Made) -> float:
    name = view.instance.objective
    if name == "latency":
        return float(sum(length_of(protocol) for protocol, _ in made.values()))
    if name == "demands":
        return float(len(made))
    wants = [view.demands[each] for each in sorted(made)]
    return math.fsum(want.rate if name == "throughput" else want.weight for want in wants)
