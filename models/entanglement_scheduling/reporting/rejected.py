"""What-if analysis of rejected demands: the bottleneck, and single changes that admit each.

The schedule stays fixed. A lower rate, a lower fidelity, one more qubit and other protocol settings
are each tested by first-fit insertion into the free slots.

The schedule repeats after the hyperperiod of H slots. It uses P pools of qubits, each of which is
the communication or the storage qubits of one node. A demand runs one protocol in each of its
periods, and the protocol's `Shape` says which pools it holds in which slots.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
from planner.models.entanglement_scheduling.compiled.network import apportion
from planner.models.entanglement_scheduling.compiled.periods import divisors_of, rate_to_request
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.costs.lane_periods import (
    cheapest_period,
    choose_periods,
    reference_for,
)
from planner.models.entanglement_scheduling.evaluation.allocation import (
    budget_to_admit,
    with_allocation,
)
from planner.models.entanglement_scheduling.evaluation.free_slots import find_starts
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field, pool_words
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.timetable import occupation
from planner.models.entanglement_scheduling.input.hardware import Protocols
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.proofs.conflicts import ConflictOracle
from planner.models.entanglement_scheduling.proofs.diagnosis import reservations
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import is_thorough
from planner.models.entanglement_scheduling.proofs.diagnosis.relaxations import (
    highest_rate,
    longer_periods,
    lower_fidelities,
    more_protocols,
)
from planner.models.entanglement_scheduling.proofs.diagnosis.unserved import why_unserved
from planner.models.entanglement_scheduling.protocols.fitted.options import options_of
from planner.models.entanglement_scheduling.reporting.causes import cause_of, mean_use
from planner.models.entanglement_scheduling.view import View

MAX_TABLE_CELLS = 20_000_000
"""Largest table of pools by slots; larger schedules are not analysed."""


@dataclass(frozen=True, slots=True)
class InsertionProbe:
    """Tests whether variants of one demand fit into the free slots of a schedule."""

    view: View
    free: IntArray
    """(P, H): free qubits of each pool in each slot; every method leaves it unchanged."""
    requested: DemandSpec
    """The demand as the user gave it."""
    shapes: Sequence[Shape]
    """The shapes of the demand's protocols that would fit into an empty schedule."""

    def fits(self, shapes: Sequence[Shape], period: int | None = None) -> bool:
        """Return whether some shape fits into every period, by default the demand's own."""
        period = self.requested.period if period is None else period

        # The schedule and the demand together repeat after the least common multiple.
        free = self.free
        slots = math.lcm(free.shape[1], period)
        if len(free) * slots > MAX_TABLE_CELLS:
            return False
        if slots > free.shape[1]:
            free = np.tile(free, slots // free.shape[1])

        attempts = (
            find_starts(self.view, free, shape, period, self.requested.jitter) for shape in shapes
        )
        return any(starts is not None for starts in attempts)

    def admits(self, variant: DemandSpec, rules: Protocols | None = None) -> bool:
        """Return whether a variant of the demand fits, optionally with other protocol settings."""
        view = self.view
        rules = rules or view.instance.protocols
        if view.is_rigid:
            return self._rigid_task_fits(variant)
        if view.is_fitted:
            return self._fits_with_fitted_protocols(variant, rules)
        if view.counts_pairs:
            return self._fits_in_chosen_period(variant, rules)
        return self._fits_in_own_period(variant, rules)

    def _rigid_task_fits(self, variant: DemandSpec) -> bool:
        """Test a rigid task, which has no protocols because the input gives its shape."""
        index = self.view.demands.index(self.requested)
        return self.fits(self.view.shapes[index], variant.period)

    def _fits_with_fitted_protocols(self, variant: DemandSpec, rules: Protocols) -> bool:
        """Test a demand whose links try to generate pairs for a time that depends on the period."""
        # An option is a period, a protocol for it, and the parallel copies (lanes) that it needs.
        periods = divisors_of(self.view.hyperperiod)
        options = options_of(self.view.network, variant, rules, periods)
        return any(
            self.fits([option.shape.with_lanes(option.lanes)], option.period) for option in options
        )

    def _fits_in_chosen_period(self, variant: DemandSpec, rules: Protocols) -> bool:
        """Test a demand whose rate counts delivered pairs, so the planner chooses its period."""
        # The period is chosen for the protocol that would serve the demand if it were alone.
        view = self.view
        reference = reference_for(view, variant, rules)
        if reference is None:
            return False

        # Prefer a period that leaves the hyperperiod as it is.
        period = cheapest_period(reference, np.array(divisors_of(view.hyperperiod)))
        if not period:
            period = choose_periods([reference], view.instance.limits.hyperperiod)[0]
        return self._fits_in_own_period(replace(variant, period=period), rules)

    def _fits_in_own_period(self, variant: DemandSpec, rules: Protocols) -> bool:
        """Test every candidate protocol of a demand in the period that the demand states."""
        candidates = self.view.candidates_for(variant, rules)
        return self.fits([candidate.shape for candidate in candidates], variant.period)

    def lower_rate(self) -> tuple[int | None, float | None]:
        """Return a period and the highest lower rate at which the demand fits, if there is one."""
        view = self.view
        demand = self.requested

        # A rate of delivered pairs does not determine a period, so only the rate is returned.
        if view.counts_pairs:
            if not self.shapes:  # `why_unserved` reports the attainable rate instead.
                return None, None
            return None, highest_rate(demand, self.admits)

        # Otherwise the rate counts attempts, one per period, so a lower rate is a longer period.
        for period in longer_periods(view, demand):
            if self.admits(replace(demand, period=period)):
                return period, 1 / (period * view.slot)
        return None, None

    def lower_fidelity(self) -> float | None:
        """Return the highest of the lower fidelities tried at which it would fit."""
        if self.view.is_rigid:
            return None
        for fidelity in lower_fidelities(self.requested):
            if self.admits(replace(self.requested, min_fidelity=fidelity)):
                return fidelity
        return None

    def pool_to_enlarge(self, first: int) -> int | None:
        """Return a pool in which one more qubit admits the demand, trying `first` first."""
        others = {int(pool) for shape in self.shapes for pool in shape.pool} - {first}
        for pool in (first, *sorted(others)):
            self.free[pool] += 1
            fits = self.fits(self.shapes)
            self.free[pool] -= 1
            if fits:
                return pool
        return None

    def helpful_settings(self) -> tuple[str, ...]:
        """Return, as text, settings of `protocols` that each admit the demand."""
        if self.view.is_rigid:
            return ()
        settings = more_protocols(self.view.instance.protocols)
        return tuple(text for text, rules in settings if self.admits(self.requested, rules))


REASONS = {
    "demand-rejected": (
        "Why a demand was rejected, and what would admit it (`planner explain`).",
        "97 % of a qubit in use",
    ),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Rejection:
    """What keeps one demand out of a schedule; every other demand stays as it is.

    A relaxation is `None` where none of those tried admits the demand.
    """

    demand: int
    pool: int | None = None
    """The busiest pool among those that it needs; `None` where nothing serves the demand."""
    utilisation: float | None = None
    """Share of that pool's qubit-slots that the schedule holds."""
    with_demand: float | None = None
    """The same with the demand, by the protocol that needs least of the pool."""
    fits: bool = False
    """Whether it was found to fit into the free slots as it is."""
    period: int | None = None
    """Shortest of the longer periods tried at which it would fit, in slots."""
    rate: float | None = None
    """Highest of the lower rates tried at which it would fit, in pairs per second."""
    min_fidelity: float | None = None
    """Highest of the lower fidelities, by steps of 0.05, at which it would fit."""
    qubit: int | None = None
    """A pool in which one more qubit would admit it."""
    rules: tuple[str, ...] = ()
    """Settings of `protocols` and `topology` that would each admit it."""
    message: str = ""


def rejections(view: View, plan: EntanglementPlan) -> list[Rejection]:
    """Return one record per demand that a plan does not admit, in their order.

    The list is empty if the plan is malformed or exceeds `MAX_TABLE_CELLS`.
    """
    rows = parse_plan(view, plan).rows
    if rows is None or len(view.capacity) * view.hyperperiod > MAX_TABLE_CELLS:
        return []

    rejected = sorted(set(range(len(view.demands))) - set(rows.demand.tolist()))
    held = occupation(view, rows)

    budget = view.instance.topology.qubit_budget
    if not budget:
        return _analyse_each(view, held, rejected)

    # With a budget, the planner divides a total of qubits among the nodes. Insertion needs pools of
    # a known size, so the budget is first divided in proportion to what the plan uses at each node.
    used = with_allocation(view, rows).network.communication
    uncached = replace(view)  # The copy searches for protocols again, with the new qubits.
    divided = uncached.with_qubits(apportion(used, budget, used.astype(np.float64)))
    analysed = _analyse_each(divided, held, rejected)
    return [_add_needed_budget(view, held, rejection) for rejection in analysed]


def _analyse_each(view: View, held: IntArray, demands: list[int]) -> list[Rejection]:
    """Analyse each demand on its own, beside a schedule that uses the qubits `held` (P, H)."""
    free = view.capacity[:, None] - held
    oracle = ConflictOracle(view)
    return [_analyse_rejection(view, oracle, free, demand) for demand in demands]


def _add_needed_budget(view: View, held: IntArray, rejection: Rejection) -> Rejection:
    """Add to a rejection the qubit budget that would admit its demand, if freely divided."""
    if not view.shapes[rejection.demand]:  # It has no protocol, however the budget is divided.
        return replace(rejection, message=why_unserved(view, rejection.demand))
    if rejection.fits:
        return rejection
    needed = budget_to_admit(view, held, rejection.demand)
    if needed is None:
        return rejection

    rule = f"`topology.qubit_budget` {needed}"
    rejection = replace(rejection, rules=(*rejection.rules, rule))
    fixes = _describe_fixes(view, view.demands[rejection.demand], rejection)
    return replace(rejection, message=f"The budget has too few qubits for it.{fixes}")


def rejection_reasons(view: View, plan: EntanglementPlan) -> list[Reason]:
    """Return why each demand was not admitted; a large instance gets only a one-line cause."""
    if is_thorough(view):
        analysed = rejections(view, plan)
    else:
        use = mean_use(view, plan)
        analysed = [
            Rejection(demand=demand, message=f"{cause_of(view, use, demand)}.")
            for demand in np.setdiff1d(range(len(view.demands)), plan.demand).tolist()
        ]

    reasons = []
    for rejection in analysed:
        field = view.demands[rejection.demand].field
        if rejection.pool is not None:
            field = pool_field(view, rejection.pool)
        reasons.append(
            Reason(
                code="demand-rejected",
                constraint=field,
                where=view.described(rejection.demand),
                message=rejection.message + _reservation_advice(view, rejection.demand),
            )
        )
    return reasons


def _reservation_advice(view: View, demand: int) -> str:
    """Return a sentence for a demand that has no protocol at all, and otherwise nothing.

    The sentence says how the demand would fare under another kind of plan, standing reservations,
    in which each demand keeps its own qubits all the time.
    """
    if not view.instance._allows_reservations or not is_thorough(view):
        return ""
    if view.candidates_of(demand):
        return ""

    no_qubits_held = np.zeros_like(view.network.minimum)
    reason = reservations.rejection(view, demand, no_qubits_held)
    return f" {reason.message}"


def _analyse_rejection(
    view: View, oracle: ConflictOracle, free: IntArray, demand: int
) -> Rejection:
    """Try each relaxation of a demand in the free qubits, which are by [pool, slot]."""
    spec = view.demands[demand]

    # A shape is usable if it fits into the period and the pools of an empty network.
    shapes = [view.shapes[demand][index] for index in oracle.usable(demand)]
    probe = InsertionProbe(view, free, spec, shapes)

    # First, would it fit if it asked for less?
    rejection = Rejection(demand=demand, fits=probe.fits(shapes))
    if not rejection.fits:
        period, rate = probe.lower_rate()
        fidelity = probe.lower_fidelity()
        rejection = replace(rejection, period=period, rate=rate, min_fidelity=fidelity)
    if not shapes:
        message = why_unserved(view, demand) + _describe_fixes(view, spec, rejection)
        return replace(rejection, message=message)

    pool, needed_qubits = _bottleneck(view, free, shapes, spec.period)
    qubit_slots = float(view.capacity[pool] * view.hyperperiod)
    utilisation = (qubit_slots - float(free[pool].sum())) / qubit_slots
    with_demand = utilisation + needed_qubits / float(view.capacity[pool])
    rejection = replace(rejection, pool=pool, utilisation=utilisation, with_demand=with_demand)

    # Then, would it fit with one more qubit, or with more protocols to choose from?
    if not rejection.fits:
        qubit = probe.pool_to_enlarge(pool)
        rejection = replace(rejection, qubit=qubit, rules=probe.helpful_settings())
    return replace(rejection, message=_message(view, spec, rejection))


def _bottleneck(
    view: View, free: IntArray, shapes: Sequence[Shape], period: int
) -> tuple[int, float]:
    """Return the tightest pool that all shapes need, and their least mean use of it."""
    # `busy` is (shapes, P): the qubits that a shape holds on average over the period.
    busy = np.stack([shape.busy(len(view.capacity)) for shape in shapes]) / period
    needed = busy.min(axis=0)
    if not (needed > 0).any():  # The shapes share no pool, so the first stands for all.
        needed = busy[0]

    # The tightest pool has the least share of its qubits left once the demand is added.
    free_share = (free.mean(axis=1) - needed) / np.maximum(view.capacity, 1)
    pool = int(np.argmin(np.where(needed > 0, free_share, np.inf)))
    return pool, float(needed[pool])


def _message(view: View, demand: DemandSpec, rejection: Rejection) -> str:
    """Return the bottleneck and what would admit the demand, in words."""
    assert rejection.pool is not None
    assert rejection.utilisation is not None
    assert rejection.with_demand is not None
    bottleneck = (
        f"The plan uses {100 * rejection.utilisation:.1f} % of the time of "
        f"{pool_words(view, rejection.pool)}; with this demand it would use "
        f"{100 * rejection.with_demand:.1f} %."
    )
    if rejection.fits:
        return f"It fits into the slots that the schedule leaves free. {bottleneck}"
    message = bottleneck + _describe_fixes(view, demand, rejection)
    if rejection.qubit is not None or view.is_rigid:
        return message

    # One more qubit did not help in the fixed schedule. It may still help in a new solve, which
    # also changes protocols and periods, so suggest that.
    setting = _setting_for_one_more_qubit(view, rejection.pool)
    return f"{message} To test one more qubit, solve again with `--set '{setting}'`."


def _setting_for_one_more_qubit(view: View, pool: int) -> str:
    """Return the change of the input that enlarges a pool, such as `topology.storage_qubits=5`."""
    topology = view.instance.topology
    field = pool_field(view, pool)
    qubits = view.capacity[pool]
    if field == "topology.qubit_budget":
        qubits = topology.qubit_budget
    elif topology.kind == "graph":
        # A graph lists its nodes, so the qubit can be added at the pool's node alone.
        _, _, attribute = field.rpartition(".")
        field = f"topology.nodes[{view.pool_node[pool]}].{attribute}"
    return f"{field}={qubits + 1}"


def _one_more(view: View, pool: int) -> str:
    if view.is_rigid:
        return f"one more qubit like {view.pools[pool]}"
    # Pool 2 v holds the communication qubits of node v, and pool 2 v + 1 its storage qubits.
    use = "storage" if pool % 2 else "communication"
    return f"one more {use} qubit at {view.network.names[pool // 2]}"


def _describe_fixes(view: View, demand: DemandSpec, rejection: Rejection) -> str:
    """Return the relaxations in one sentence, empty where there are none."""
    fixes = []
    if rejection.period is not None:
        rate = f"{rate_to_request(rejection.period, view.slot):.6g} pairs per second"
        if view.is_rigid:
            fixes.append(f"with a period of {rejection.period} slots ({rate})")
        else:
            fixes.append(f"at {rate}")
    elif rejection.rate is not None:
        fixes.append(f"at {rejection.rate:g} pairs per second")
    if rejection.min_fidelity is not None:
        fixes.append(f"with `min_fidelity` {rejection.min_fidelity:g}")
    if rejection.qubit is not None:
        fixes.append(f"with {_one_more(view, rejection.qubit)}")
    fixes += [f"with {text}" for text in rejection.rules]
    if not fixes:
        return ""

    tried = "all starts" if _tries_all_starts(view, demand) else "strictly periodic starts"
    return f" With the other demands unchanged, it fits {' or '.join(fixes)} ({tried} were tried)."


def _tries_all_starts(view: View, demand: DemandSpec) -> bool:
    """Return whether the insertion tests try every start that a demand allows."""
    if demand.jitter:
        return False  # Under a positive jitter limit, they try only strictly periodic starts.

    # The search for a sufficient qubit budget also tries only those.
    has_budget_to_divide = view.network.spare != 0
    return not has_budget_to_divide
