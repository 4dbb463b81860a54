"""Optimal gossip rates over the matching polytope, by cutting planes and column generation.

The interior-point method optimises the rates, and violated odd-set constraints (Edmonds 1965) are
added until none is left. Column generation then decomposes the rates into matchings.
"""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.proofs.certificate import DualCertificate
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.initial_plan import is_quick
from planner.solvers.gossip_rates.common.matchings.decomposition import decompose_rates
from planner.solvers.gossip_rates.common.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.common.matchings.odd_sets import violated_sets
from planner.solvers.gossip_rates.common.matchings.repair import (
    ROUNDING,
    repair_rounds,
    utilisations,
)
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.exact.programs import rates_model
from planner.solvers.gossip_rates.search.rounds import relaxed

MAX_EDGES = 1_000
MAX_NODES = 120
"""Size up to which the rounds are exact; larger networks are left to `relaxed`."""
MAX_SETS = 200
"""Odd sets after which the rates are taken as they are."""
NEGLIGIBLE_SHARES = (1e-6, 1e-9)
"""Shares of the largest rate below which an edge is left out of the rounds, the larger if that
costs less than `MAX_CONNECTIVITY_LOSS` of the algebraic connectivity."""
MAX_CONNECTIVITY_LOSS = 1e-7


def refuses(instance: GossipRates) -> str | None:
    """Return why rounds of matchings do not apply to an instance, or `None`."""
    if not instance.view.is_matching:
        return "the instance does not use rounds: set `budget.matching`"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return matchings with their shares, and a certificate with the duals of the odd sets."""
    view = instance.view
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    if view.edges > MAX_EDGES or view.nodes > MAX_NODES:
        return relaxed.solve(instance, run)
    if is_quick(instance) or run.remaining() is None:
        if not (run.has_plan or view.min_rate.any()):
            run.report("first plan", answer=Answer(plan=equal_rounds(view)))
        return _cutting_planes(view, run)
    # A time limit may strike before the exact rates are good.
    heuristic = relaxed.solve(instance, run, is_final=False)
    if run.stopping() is not None:
        return heuristic
    exact = _cutting_planes(view, run)
    if isinstance(exact.plan, MatchingPlan):
        heuristic = relaxed.keep_better(view, heuristic, exact.plan, run)
    sign = 1 if view.objective in newton.MAXIMISED else -1
    proofs = [
        candidate.certificate
        for candidate in (exact, heuristic)
        if isinstance(candidate.certificate, DualCertificate)
    ]
    proof = min(proofs, key=lambda candidate: sign * candidate.value, default=None)
    notes = exact.notes if heuristic.plan is exact.plan else ()
    return replace(exact, plan=heuristic.plan, certificate=proof, notes=notes)


def _cutting_planes(view: NetworkView, run: Run) -> Answer:
    """Alternate optimisation and odd-set separation, then decompose the rates."""
    sets: tuple[IntArray, ...] = ()
    while True:
        model = rates_model(view, sets)
        if model is None:
            note = "The minimum rates within an odd set of nodes do not fit into matchings."
            return Answer(notes=(note,))
        solution = newton.optimise(view, model, run, sets, quiet=True)
        demand = _demand_per_round(view, solution.rate)
        violated = violated_sets(view, demand) if len(sets) < MAX_SETS else []
        known = {tuple(nodes.tolist()) for nodes in sets}
        violated = [nodes for nodes in violated if tuple(nodes.tolist()) not in known]
        bound = None if solution.proof is None else solution.proof.value
        run.report("matchings", bound=bound)
        if not violated or run.stopping() is not None:
            break
        sets = (*sets, *violated)
    plan = decompose_rates(view, demand, run, enough=1.0)
    needs_minimum = view.min_rate.any() and utilisations(view, plan).max() > 1 + ROUNDING
    plan = repair_rounds(
        view,
        plan,
        decompose_rates(view, view.min_rate * view.duration, run) if needs_minimum else None,
    )
    return Answer(plan=plan, certificate=solution.proof, stopped_by=run.stopping())


def _demand_per_round(view: NetworkView, rate: FloatArray) -> FloatArray:
    """Return the exchanges per round of each edge, with negligible rates set to zero."""
    demand = rate * view.duration
    coarse, fine = (
        (demand >= share * demand.max()) | (view.min_rate > 0) for share in NEGLIGIBLE_SHARES
    )
    if (coarse != fine).any():
        with_small, without = (_connectivity(view, rate, kept) for kept in (fine, coarse))
        if without >= with_small * (1 - MAX_CONNECTIVITY_LOSS):
            return np.asarray(demand * coarse)
    return np.asarray(demand * fine)


def _connectivity(view: NetworkView, rate: FloatArray, kept: NDArray[np.bool_]) -> float:
    return float(np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, rate * kept))[1])
