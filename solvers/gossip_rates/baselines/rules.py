"""Rates and weights by rule: uniform, Metropolis, maximum degree, best constant, fastest mixing."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.certificate import EmbeddingCertificate
from planner.models.gossip_rates.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.baselines.proofs import cheap_proof, restated, with_view
from planner.solvers.gossip_rates.closed_forms import closed_forms
from planner.solvers.gossip_rates.first_plan import first_proof
from planner.solvers.gossip_rates.infeasible import infeasible
from planner.solvers.gossip_rates.limits import even_plan, forbidden, to_limits
from planner.solvers.gossip_rates.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.newton import newton
from planner.solvers.gossip_rates.refusals import left_out_note, no_rates, without_clocks
from planner.solvers.gossip_rates.synchronous import (
    best_multiple,
    degrees,
    metropolis_weights,
    refuses_size,
    within_eigenvalue_limit,
)
from planner.solvers.gossip_rates.unfolding import unfolding

NEWTON_EDGES = 1_500
"""Above so many edges points in few dimensions are faster than Newton's method."""


def refuses_rates(instance: GossipRates) -> str | None:
    """Return why equal rates are not for an instance, or `None`."""
    if instance.view.objective in SYNCHRONOUS:
        return "use `best_constant` for equal weights in synchronous averaging"
    return no_rates(instance.view.objective)


def refuses_weights(instance: GossipRates) -> str | None:
    """Return why one weight for all edges is not for an instance, or `None`."""
    if instance.view.objective not in SYNCHRONOUS:
        wrong = no_rates(instance.view.objective)
        return wrong or "a constant weight is equivalent to `uniform` rates"
    return refuses_size(instance.view)


def refuses_metropolis(instance: GossipRates) -> str | None:
    """Return why Metropolis weights are not for an instance, or `None`."""
    if instance.view.is_matching:
        return "rounds of matchings have no Metropolis weights; `matcha` is a baseline for them"
    if instance.view.objective in SYNCHRONOUS:
        return refuses_size(instance.view)
    return no_rates(instance.view.objective) or without_clocks(instance.view)


def uniform(instance: GossipRates, run: Run) -> Answer:
    """Return the same rate for every edge; for rounds, matchings of all edges in turn.

    Workers with clocks call each of their peers equally often.
    """
    if (nothing := infeasible(instance)) is not None:
        return nothing
    view = instance.view
    plan = equal_plan(view)
    # As the way out of `auto` it is not to be without a bound.
    proof = cheap_proof(instance, run) or first_proof(view)
    return Answer(plan=plan, certificate=proof, notes=left_out_note(view))


def equal_plan(view: View) -> GossipPlan:
    """Return the plan that treats all edges alike."""
    if view.clock is not None:
        return even_plan(view)
    return equal_rounds(view) if view.is_matching else _rates(view, np.ones(view.edges))


def metropolis(instance: GossipRates, run: Run) -> Answer:
    """Return 1 / max(d_i, d_j) for every edge (Metropolis weights; Xiao and Boyd 2004)."""
    return _by(instance, run, metropolis_weights)


def max_degree(instance: GossipRates, run: Run) -> Answer:
    """Return 1 over the largest degree for every edge."""
    return _by(instance, run, lambda view: np.full(view.edges, 1 / degrees(view).max()))


def best_constant(instance: GossipRates, run: Run) -> Answer:
    """Return 2 / (ev_2 + ev_n) for every edge, ev of the Laplacian with unit weights.

    For a Markov chain it is at most 1 over the largest degree.
    """
    return _by(instance, run, lambda view: best_multiple(view, view.usable.astype(float)))


def _by(instance: GossipRates, run: Run, rule: Callable[[View], FloatArray]) -> Answer:
    if (nothing := infeasible(instance)) is not None:
        return nothing
    view = instance.view
    if view.objective in SYNCHRONOUS:
        weight = np.where(view.usable, rule(view), 0.0)
        return Answer(plan=RatesPlan(rate=within_eigenvalue_limit(view, weight)))
    return Answer(plan=_rates(view, rule(view)), certificate=cheap_proof(instance, run))


def _rates(view: View, shape: FloatArray) -> RatesPlan:
    return RatesPlan(rate=to_limits(view, shape), dropped=forbidden(view))


def refuses_fastest_mixing(instance: GossipRates) -> str | None:
    """Return why the baseline is not for an instance, or `None`."""
    wrong = no_rates(instance.view.objective)
    if wrong is not None or _mixing_method(instance) is not None:
        return wrong
    return newton.refuses(instance)


def fastest_mixing(instance: GossipRates, run: Run) -> Answer:
    """Return the rates with the largest lambda_2 within the limits, and their embedding."""
    answer = (_mixing_method(instance) or newton.solve)(_mixing(instance), run)
    if answer.infeasible:
        return answer
    proof = None
    if isinstance(answer.certificate, EmbeddingCertificate):
        proof = restated(instance.view, answer.certificate)
    return Answer(plan=answer.plan, certificate=proof, stopped_by=answer.stopped_by)


def _mixing_method(instance: GossipRates) -> Callable[[GossipRates, Run], Answer] | None:
    """Return the first of the exact and the bounded methods that takes the instance."""
    mixing = _mixing(instance)
    if closed_forms.refuses(mixing) is None:
        return closed_forms.solve
    if newton.refuses(mixing) is None and instance.view.edges <= NEWTON_EDGES:
        return newton.solve
    return unfolding.solve if unfolding.refuses(mixing) is None else None


def _mixing(instance: GossipRates) -> GossipRates:
    view: View = replace(instance.view, objective="fastest_mixing")
    return with_view(instance, view)
