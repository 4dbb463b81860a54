"""Rounds of matchings: rates over the matching polytope, and the matchings that realise them.

The rates are best for the odd sets known so far; sets that they exceed are added until none is
left. Then maximum-weight matchings are generated until their shares come to the rates.
"""

from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.certificate import Priced
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.first_plan import is_quick
from planner.solvers.gossip_rates.infeasible import infeasible
from planner.solvers.gossip_rates.matchings import relaxed
from planner.solvers.gossip_rates.matchings.decomposition import rounds
from planner.solvers.gossip_rates.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.matchings.fitting import ROUNDING, loads, within
from planner.solvers.gossip_rates.matchings.odd_sets import violated_sets
from planner.solvers.gossip_rates.newton import newton
from planner.solvers.gossip_rates.newton.programmes import scaled

MOST_EDGES = 1_000
MOST_NODES = 120
"""Size up to which the rounds are exact; larger networks are left to `relaxed`."""
MOST_SETS = 200
"""Odd sets after which the rates are taken as they are."""
DUST = (1e-6, 1e-9)
"""Shares of the largest rate below which an edge is left out of the rounds, the larger if that
costs less than `HARMLESS` of the algebraic connectivity."""
HARMLESS = 1e-7


def refuses(instance: GossipRates) -> str | None:
    """Return why rounds of matchings are not for an instance, or `None`."""
    if not instance.view.is_matching:
        return "the instance does not use rounds: set `budget.matching`"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return matchings with their shares, and the prices of the odd sets that bound them."""
    view = instance.view
    if (nothing := infeasible(instance)) is not None:
        return nothing
    if view.edges > MOST_EDGES or view.nodes > MOST_NODES:
        return relaxed.solve(instance, run)
    if is_quick(instance) or run.remaining() is None:
        if not (run.has_plan or view.least.any()):
            run.report("first plan", answer=Answer(plan=equal_rounds(view)))
        return _exact(view, run)
    # A time limit may strike before the exact rates are good.
    first = relaxed.solve(instance, run, is_final=False)
    if run.stopping() is not None:
        return first
    exact = _exact(view, run)
    if isinstance(exact.plan, MatchingPlan):
        first = relaxed.better(view, first, exact.plan, run)
    sign = 1 if view.objective in newton.MAXIMISED else -1
    proofs = [each.certificate for each in (exact, first) if isinstance(each.certificate, Priced)]
    proof = min(proofs, key=lambda each: sign * each.value, default=None)
    notes = exact.notes if first.plan is exact.plan else ()
    return replace(exact, plan=first.plan, certificate=proof, notes=notes)


def _exact(view: View, run: Run) -> Answer:
    sets: tuple[IntArray, ...] = ()
    while True:
        model = scaled(view, sets)
        if model is None:
            note = "The minimum rates within an odd set of nodes do not fit into matchings."
            return Answer(notes=(note,))
        found = newton.optimise(view, model, run, sets, quiet=True)
        used = _used(view, found.rate)
        more = violated_sets(view, used) if len(sets) < MOST_SETS else []
        known = {tuple(nodes.tolist()) for nodes in sets}
        more = [nodes for nodes in more if tuple(nodes.tolist()) not in known]
        bound = None if found.proof is None else found.proof.value
        run.report("matchings", bound=bound)
        if not more or run.stopping() is not None:
            break
        sets = (*sets, *more)
    plan = rounds(view, used, run, enough=1.0)
    needs_least = view.least.any() and loads(view, plan).max() > 1 + ROUNDING
    plan = within(
        view, plan, rounds(view, view.least * view.duration, run) if needs_least else None
    )
    answer = Answer(plan=plan, certificate=found.proof, stopped_by=run.stopping())
    count = f"{len(plan.share)} matchings; {len(sets)} odd sets were needed."
    return replace(answer, notes=(count,))


def _used(view: View, rate: FloatArray) -> FloatArray:
    """Return the exchanges per round, rates that are only rounding left out."""
    used = rate * view.duration
    coarse, fine = ((used >= share * used.max()) | (view.least > 0) for share in DUST)
    if (coarse != fine).any():
        with_dust, without = (_connectivity(view, rate, kept) for kept in (fine, coarse))
        if without >= with_dust * (1 - HARMLESS):
            return np.asarray(used * coarse)
    return np.asarray(used * fine)


def _connectivity(view: View, rate: FloatArray, kept: NDArray[np.bool_]) -> float:
    return float(np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, rate * kept))[1])
