"""What-if analysis of rejected demands: the bottleneck, and single changes that admit each.

The schedule stays fixed. A lower rate, a lower fidelity, more qubits and other protocol settings
are each tested by first-fit insertion into the free slots.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.entanglement_scheduling.compiled.network import apportion
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.evaluation.allocation import (
    budget_to_admit,
    qubits_to_admit,
    with_allocation,
)
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.timetable import occupation
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.proofs.conflicts import ConflictOracle
from planner.models.entanglement_scheduling.proofs.diagnosis import reservations
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import is_thorough
from planner.models.entanglement_scheduling.proofs.diagnosis.unserved import why_unserved
from planner.models.entanglement_scheduling.reporting.causes import cause_of
from planner.models.entanglement_scheduling.reporting.rejected.insertion import (
    MAX_TABLE_CELLS,
    InsertionProbe,
)
from planner.models.entanglement_scheduling.reporting.rejected.record import (
    Rejection,
    describe_fixes,
    describe_rejection,
    more_qubits_in_words,
)
from planner.models.entanglement_scheduling.view import View

REASONS = {
    "demand-rejected": (
        "Why a demand was rejected, and what would admit it (`planner explain`).",
        "97 % of a qubit in use",
    ),
}


def rejections(view: View, plan: EntanglementPlan) -> list[Rejection]:
    """Return one record per demand that a plan does not admit, in their order.

    The list is empty if the plan is malformed, or if P x H exceeds `MAX_TABLE_CELLS`.
    """
    rows = parse_plan(view, plan).rows
    if rows is None or len(view.pool_qubits) * view.hyperperiod > MAX_TABLE_CELLS:
        return []

    rejected = sorted(set(range(len(view.demands))) - set(rows.demand.tolist()))
    held = occupation(view, rows)  # The qubits in use, by [pool, slot].

    budget = view.instance.topology.qubit_budget
    if not budget:
        analysed = _analyse_each(view, held, rejected)
        return [_add_needed_qubits(view, held, rejection) for rejection in analysed]

    # With a budget, the planner divides a total of qubits among the nodes. Insertion needs pools of
    # a known size, so the budget is first divided in proportion to what the plan uses at each node.
    used = with_allocation(view, rows).network.communication_qubits
    uncached = replace(view)  # A copy without cached protocols, which depend on the qubits.
    divided = uncached.with_qubits(apportion(used, budget, used.astype(np.float64)))
    analysed = _analyse_each(divided, held, rejected)
    return [_add_needed_budget(view, held, rejection) for rejection in analysed]


def _analyse_each(view: View, held: IntArray, demands: list[int]) -> list[Rejection]:
    """Analyse each demand on its own, beside a schedule that uses the qubits `held` (P, H)."""
    free = view.pool_qubits[:, None] - held
    oracle = ConflictOracle(view)
    return [_analyse_rejection(view, oracle, free, demand) for demand in demands]


def _add_needed_qubits(view: View, held: IntArray, rejection: Rejection) -> Rejection:
    """Add to a rejection the qubits that would admit its demand, if one more is not enough."""
    if rejection.pool is None or rejection.fits or rejection.qubit is not None:
        return rejection

    missing = qubits_to_admit(view, held, rejection.demand)
    if not missing.any():
        return rejection

    rule = more_qubits_in_words(view, missing)
    rejection = replace(rejection, rules=(rule, *rejection.rules))
    message = describe_rejection(view, view.demands[rejection.demand], rejection)
    return replace(rejection, message=message)


def _add_needed_budget(view: View, held: IntArray, rejection: Rejection) -> Rejection:
    """Add to a rejection the qubit budget that would admit its demand, if freely divided."""
    if not view.shapes[rejection.demand]:  # It has no protocol, however the budget is divided.
        return replace(rejection, message=why_unserved(view, rejection.demand))
    if rejection.fits:  # The free slots already have room for it.
        return rejection
    needed = budget_to_admit(view, held, rejection.demand)
    if needed is None:
        return rejection

    rule = f"`topology.qubit_budget` {needed}"
    rejection = replace(rejection, rules=(*rejection.rules, rule))
    fixes = describe_fixes(view, view.demands[rejection.demand], rejection)
    return replace(rejection, message=f"The budget has too few qubits for it.{fixes}")


def rejection_reasons(view: View, plan: EntanglementPlan) -> list[Reason]:
    """Return why each demand was not admitted; a large instance gets only a one-line cause."""
    if is_thorough(view):  # The full analysis is affordable.
        analysed = rejections(view, plan)
    else:
        analysed = [
            Rejection(demand=demand, message=f"{cause_of(view, plan, demand)}.")
            for demand in np.setdiff1d(range(len(view.demands)), plan.demand).tolist()
        ]

    reasons = []
    for rejection in analysed:
        field = view.demands[rejection.demand].field
        if rejection.qubit is not None:  # One more qubit in this pool admits it.
            field = pool_field(view, rejection.qubit)
        reasons.append(
            Reason(
                code="demand-rejected",
                constraint=field,
                where=view.described(rejection.demand),
                message=rejection.message + _reservation_advice(view, plan, rejection.demand),
            )
        )
    return reasons


def _reservation_advice(view: View, plan: EntanglementPlan, demand: int) -> str:
    """Return a sentence for a demand that has no protocol at all, if the plan serves no other.

    The sentence says how the demand would fare under another kind of plan, standing reservations,
    in which each demand keeps its own qubits all the time.
    """
    if not view.instance._allows_reservations or not is_thorough(view):
        return ""
    if len(plan.demand) or view.candidates_of(demand):
        return ""

    no_qubits_held = np.zeros_like(view.network.minimum)
    return f" {reservations.rejection(view, demand, no_qubits_held).message}"


def _analyse_rejection(
    view: View, oracle: ConflictOracle, free: IntArray, demand: int
) -> Rejection:
    """Try each relaxation of a demand in the free qubits, which are by [pool, slot]."""
    spec = view.demands[demand]

    # A shape is usable if it fits into the period and the pools of an empty network.
    shapes = [view.shapes[demand][index] for index in oracle.usable(demand)]
    probe = InsertionProbe(view, free, spec, shapes)

    # First, would it fit if it asked for less? A value is `None` if no such request fits.
    rejection = Rejection(demand=demand, fits=probe.fits(shapes))
    if not rejection.fits:
        period, rate = probe.lower_rate()
        fidelity = probe.lower_fidelity()
        rejection = replace(rejection, period=period, rate=rate, min_fidelity=fidelity)
    if not shapes:
        message = why_unserved(view, demand)
        # For delivered pairs, that gives the best targets alone, which hold in an empty schedule.
        is_schedule_empty = (free == view.pool_qubits[:, None]).all()
        if not (view.counts_pairs and is_schedule_empty):
            message += describe_fixes(view, spec, rejection)
        return replace(rejection, message=message)

    pool, needed_qubits = _bottleneck(view, free, shapes, spec.period)
    qubit_slots = float(view.pool_qubits[pool] * view.hyperperiod)
    utilisation = (qubit_slots - float(free[pool].sum())) / qubit_slots
    with_demand = utilisation + needed_qubits / float(view.pool_qubits[pool])
    rejection = replace(rejection, pool=pool, utilisation=utilisation, with_demand=with_demand)

    # Then, would it fit with one more qubit, or with more protocols to choose from?
    if not rejection.fits:
        pool_for_qubit = probe.pool_to_enlarge(pool)
        rejection = replace(rejection, qubit=pool_for_qubit, rules=probe.helpful_settings())
    return replace(rejection, message=describe_rejection(view, spec, rejection))


def _bottleneck(
    view: View, free: IntArray, shapes: Sequence[Shape], period: int
) -> tuple[int, float]:
    """Return the tightest pool that all shapes need, and their least mean use of it."""
    # `busy` is (shapes, P): the qubits that a shape holds on average over the period.
    busy = np.stack([shape.qubit_slots(len(view.pool_qubits)) for shape in shapes]) / period
    needed = busy.min(axis=0)
    if not (needed > 0).any():  # The shapes share no pool, so the first stands for all.
        needed = busy[0]

    # The tightest pool has the least share of its qubits left once the demand is added.
    free_share = (free.mean(axis=1) - needed) / np.maximum(view.pool_qubits, 1)
    pool = int(np.argmin(np.where(needed > 0, free_share, np.inf)))
    return pool, float(needed[pool])
