"""The cause of a demand's rejection in one line: busy qubits, or a target beyond reach.

A plan serves demands either by a timetable of protocols, or by standing reservations, in which each
demand keeps its own qubits. The protocols or reservations that could serve a demand are its
candidates. Qubits are counted in pools: pool 2v is the communication qubits of node v, and pool
2v + 1 its storage qubits.

If a rejected demand has candidates, other demands are in its way. The cause is then the fullest
pool that it would share with them, and the admitted demands in that pool are called its rivals. If
it has no candidate, the cause states the rate and fidelity that it could get in an empty network.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Reason
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
from planner.models.entanglement_scheduling.costs.reservations import (
    candidates_of,
    memories_held,
)
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field, pool_words
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.warnings import link_name
from planner.models.entanglement_scheduling.plan import EntanglementPlan, ReservationPlan
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import (
    Attainable,
    attainable,
    in_words,
)
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.routes import shortest_paths
from planner.models.entanglement_scheduling.view import View, compile_view

REASONS = {
    "qubits-contended": (
        "The admitted demands that hold qubits which a rejected one needs (`planner explain`).",
        "two demands on the qubits of `hub`",
    ),
}
NAMED_RIVALS = 8
CUT_SHORT = "the search ended before it tried detours and distillation; allow it more time"


class Contention(NamedTuple):
    """A pool, its utilisation, and the admitted demands that hold it, the heaviest first."""

    pool: int
    utilisation: float
    rivals: list[int]
    has_capacity: bool
    """Whether the rejected demand would fit on average."""


def mean_use(view: View, plan: EntanglementPlan | ReservationPlan) -> FloatArray:
    """Return the mean number of qubits that a valid plan holds, (demands, pools)."""
    use = np.zeros((len(view.demands), len(view.pools)))
    if isinstance(plan, ReservationPlan):
        for each in plan.reservations:
            # Reservations hold only communication qubits, which are the even pools.
            use[each.demand, COMMUNICATION_POOLS] += memories_held(view, [each])
    elif (rows := parse_plan(view, plan).rows) is not None:
        # A timetable has one row per admitted demand, and repeats after the hyperperiod.
        held = rows.held  # The intervals in which one qubit is held.
        share = (held.end - held.begin) / view.hyperperiod
        holder = rows.demand[held.row]
        np.add.at(use, (holder, held.pool), share)
    return use


def in_mode_of(view: View, plan: EntanglementPlan | ReservationPlan) -> View:
    """Return the view with `mode: reservations` if the plan consists of reservations.

    The instance may still have `mode: auto`, if the plan was given or came from
    `--method formulation`.
    """
    if isinstance(plan, ReservationPlan) and view.instance.mode != "reservations":
        return compile_view(view.instance._with_fields(mode="reservations"))
    return view


def _needs(view: View, demand: int) -> list[FloatArray]:
    """Return the mean qubits (pools,) of each candidate of a demand."""
    if view.instance.mode == "reservations":
        # A reservation holds communication qubits only, so each node's storage pool gets a zero:
        # `kron` turns the memories [2, 4] of two nodes into [2, 0, 4, 0].
        return [np.kron(each.held, [1, 0]).astype(float) for each in candidates_of(view, demand)]

    period = view.demands[demand].period
    return [each.shape.busy(len(view.pools)) / period for each in view.candidates_of(demand)]


def _contention(view: View, use: FloatArray, needs: list[FloatArray]) -> Contention:
    """Return the fullest shared pool of the candidate that comes nearest to fitting.

    `use` is the plan's `mean_use`, and `needs` has the mean qubits of each candidate by pool.
    """
    used = use.sum(axis=0)
    size = np.maximum(view.capacity, 1)

    # For each candidate, the utilisation of each pool if it were added. Pools count only if both
    # the candidate and the plan use them. The candidate with the lowest maximum fits best.
    loads = (np.where(need * used > 0, (used + need) / size, 0) for need in needs)
    load = min(loads, key=np.max)
    pool = int(load.argmax())

    rivals = []
    if load[pool]:
        heaviest_first = np.argsort(-use[:, pool], kind="stable").tolist()
        rivals = [demand for demand in heaviest_first if use[demand, pool]]
    return Contention(pool, used[pool] / size[pool], rivals, has_capacity=load[pool] <= 1)


def _limit(view: View, path: tuple[int, ...], reachable: list[Attainable], demand: int) -> str:
    """Return a clause on an unfinished search, or on the slowest link if the rate is the limit.

    `path` is the demand's shortest route, and `reachable` the rates and fidelities that it can get
    alone.
    """
    # With `view.is_fitted`, the time for which a link tries to generate a pair depends on the
    # period, so a solve searches for periods and protocols together. It first tries only swaps on
    # the shortest routes. If these reject a demand, it adds detours and distillation, and records
    # that in `widened`. So if the search has chosen the periods (the user has not written them), a
    # rejection without `widened` shows that it was stopped before its second stage.
    instance = view.instance
    is_final = instance.protocols.widened or instance._is_written("limits.periods")
    if view.is_fitted and instance.limits.periods and not is_final:
        return f"; {CUT_SHORT}"

    # If the requested rate is reachable at some fidelity, the speed of the links is not the limit.
    if any(each.rate == view.demands[demand].requested_rate for each in reachable):
        return ""

    best_rates = {link: max(each.rate for each in view.network.settings[link]) for link in path}
    rate, link = min((rate, link) for link, rate in best_rates.items())
    return f"; the link {link_name(view, link)} generates {float(f'{rate:.3g}'):g} Hz per qubit"


def cause_of(view: View, use: FloatArray, demand: int) -> str:
    """Return why a plan with this `mean_use` rejects a demand, without a full stop."""
    spec = view.demands[demand]
    network = view.network
    source, target, fidelity = spec.ends_and_fidelity
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return "no links join its nodes"

    needs = _needs(view, demand)
    if not needs:
        nodes = np.array(nodes_on(network, list(paths[0]), source))
        reachable = attainable(view, spec)
        qubits = network.communication + network.storage
        cannot_swap = [node for node in nodes[1:-1] if qubits[node] < 2]
        if cannot_swap and not reachable:
            return f"a swap needs two qubits, and {network.names[cannot_swap[0]]} has one"

        # For a demand that is served alone, `attainable` returns only the demand's own targets,
        # with no setting to override.
        is_served_alone = reachable == [Attainable(spec.requested_rate, fidelity, override="")]
        if not is_served_alone:
            return in_words(view, spec, reachable) + _limit(view, paths[0], reachable, demand)

        # The demand could be served alone, but only in a period that does not suit the others. To
        # find its rivals, pretend that it needs a tiny share of its route's communication qubits.
        is_on_route = np.isin(range(len(view.pools)), 2 * nodes)
        needs = [np.where(is_on_route, 1e-9, 0)]

    return _contention_words(view, use, _contention(view, use, needs))


def _contention_words(view: View, use: FloatArray, contention: Contention) -> str:
    """Return the cause for a demand that could be served alone."""
    node, is_storage = divmod(contention.pool, 2)

    # Under a qubit budget, the `spare` communication qubits may go to any node, so the limit is the
    # budget rather than one pool.
    if view.network.spare and use.any() and not is_storage:
        return "the served demands use up `topology.qubit_budget`"
    if not contention.rivals:
        return "it can be served alone, but this search found no place for it"

    count = int(view.capacity[contention.pool])
    name = view.network.names[node]
    kind = "storage" if is_storage else "communication"
    subject = f"the {count:,} {kind} qubits of {name} are"
    if count == 1:
        subject = f"the only {kind} qubit of {name} is"

    cause = f"{subject} {100 * contention.utilisation:.0f} % busy"
    if contention.has_capacity and view.instance.mode != "reservations":
        cause += "; no gaps were found that are long enough along the whole route"
    return cause


def rival_reasons(view: View, plan: EntanglementPlan | ReservationPlan) -> list[Reason]:
    """Return the admitted demands on each pool that `cause_of` gives as a cause."""
    # Rigid tasks have a given qubit usage instead of candidates. With spare qubits in a budget, the
    # communication pools have no fixed size.
    if view.is_rigid or view.network.spare:
        return []
    use = mean_use(view, plan)
    view = in_mode_of(view, plan)

    reasons: dict[int, Reason] = {}
    for demand in np.setdiff1d(range(len(view.demands)), plan.demand).tolist():
        if not (needs := _needs(view, demand)):
            continue
        pool, _, rivals, _ = _contention(view, use, needs)
        if not rivals:
            continue

        names = list(map(view.described, rivals))
        if len(names) > NAMED_RIVALS + 1:  # A single further name is shown rather than counted.
            names[NAMED_RIVALS:] = [f"{len(names) - NAMED_RIVALS:,} more"]
        reasons[pool] = Reason(
            code="qubits-contended",
            constraint=pool_field(view, pool),
            where=pool_words(view, pool),
            message=f"In use by {', '.join(names)}.",
        )
    return list(reasons.values())
