"""Baseline edge weights: uniform, Metropolis, maximum degree, best constant, fastest mixing.

The degree-based and constant rules are those of Xiao and Boyd (2004); d_i is the degree of node i,
and lambda_2 and lambda_n are the second and the largest eigenvalue of the Laplacian. Synchronous
averaging uses a rule's values as the weights of its mixing matrix. Asynchronous gossip scales them
up to the budgets, and uses them as exchange rates.

Each method takes an instance and a run, and has a `refuses_*` function that says why it does not
apply. `equal_plan` and `metropolis_plan` return just a plan, for comparisons in answers and plots.
"""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.evaluation.constraints import nic_loads
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NetworkView, exchange_times
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.baselines.mixing_bound import mixing_certificate
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.initial_plan import distance_certificate
from planner.solvers.gossip_rates.common.limits import (
    forbidden,
    scale_to_limits,
    uniform_calls_plan,
)
from planner.solvers.gossip_rates.common.matchings.edge_colouring import (
    equal_rounds,
    shortest_equal_rounds,
)
from planner.solvers.gossip_rates.common.refusals import (
    refuses_clocks,
    refuses_objective,
    unevaluated_note,
)
from planner.solvers.gossip_rates.common.synchronous import (
    best_multiple,
    degrees,
    metropolis_weights,
    refuses_size,
    within_eigenvalue_limit,
)
from planner.solvers.gossip_rates.common.with_view import with_view
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.large import unfolding
from planner.solvers.gossip_rates.search.rounds.cycle import can_replay
from planner.solvers.gossip_rates.search.symmetric import closed_forms

NEWTON_EDGES = 1_500
"""Number of edges above which the method `unfolding` is faster than the method `newton`."""


def refuses_rates(instance: GossipRates) -> str | None:
    """Return why equal rates do not apply to an instance, or `None`."""
    if instance.view.objective in SYNCHRONOUS:
        return "use `best_constant` for equal weights in synchronous averaging"
    return refuses_objective(instance.view.objective)


def refuses_weights(instance: GossipRates) -> str | None:
    """Return why one weight for all edges does not apply to an instance, or `None`."""
    if instance.view.objective not in SYNCHRONOUS:
        refusal = refuses_objective(instance.view.objective)
        return refusal or "a constant weight is equivalent to `uniform` rates"
    return refuses_size(instance.view)


def refuses_metropolis(instance: GossipRates) -> str | None:
    """Return why Metropolis weights do not apply to an instance, or `None`."""
    if instance.view.is_matching:
        return "rounds of matchings have no Metropolis weights; `matcha` is a baseline for them"
    if instance.view.objective in SYNCHRONOUS:
        return refuses_size(instance.view)
    return refuses_objective(instance.view.objective) or refuses_clocks(instance.view)


def uniform(instance: GossipRates, run: Run) -> Answer:
    """Return the same rate for every edge; for rounds, matchings of all edges in turn.

    Workers with clocks call each of their peers equally often.
    """
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    view = instance.view
    plan: GossipPlan
    if view.is_matching and can_replay(instance):
        # The answer compares such rounds in a replay, where each round has its own length.
        plan = shortest_equal_rounds(view, exchange_times(instance))
    else:
        plan = equal_plan(view)

    # This method is the fallback of `auto`, so it needs a bound at any size. The first certificate
    # is only computed for small graphs; the second needs just shortest paths.
    proof = mixing_certificate(instance, run) or distance_certificate(view)
    return Answer(plan=plan, certificate=proof, notes=unevaluated_note(view))


def equal_plan(view: NetworkView) -> GossipPlan:
    """Return the uniform plan: equal rates, equal calls to all peers, or equal rounds."""
    if view.clock is not None:  # Each worker calls peers at the rate of its own clock.
        return uniform_calls_plan(view)
    if view.is_matching:  # Exchanges run in rounds, in each of which a node has at most one peer.
        return equal_rounds(view)
    return _scaled_plan(view, np.ones(view.edges))


def metropolis(instance: GossipRates, run: Run) -> Answer:
    """Return 1 / max(d_i, d_j) for every edge (Metropolis weights; Xiao and Boyd 2004)."""
    return _apply_rule(instance, run, metropolis_weights)


def metropolis_hastings(instance: GossipRates, run: Run) -> Answer:
    """Return 1 / (1 + max(d_i, d_j)) for every edge, as training libraries do."""
    return _apply_rule(instance, run, lambda view: 1 / (1 + degrees(view)[view.ends].max(axis=1)))


def metropolis_plan(view: NetworkView) -> RatesPlan:
    """Return the rates of the method `metropolis`, which answers call degree-based rates."""
    return _proportional_plan(view, metropolis_weights(view))


def _proportional_plan(view: NetworkView, weight: FloatArray) -> RatesPlan:
    """Return rates that divide the workers' time, or else the budget, in proportion to `weight`.

    One capped edge or slow NIC does not slow down all other edges.
    """
    has_budget = view.total is not None or view.concurrency is not None
    if not has_budget and view.nic_time is None:
        # The edges share no limit, so each can run at its maximum rate.
        return _scaled_plan(view, view.max_rate)

    # Scale to the budgets alone, and then cap each edge by itself.
    rate = view.max_rate
    if has_budget:
        # A share of a worker's time becomes a rate when it is divided by the exchange's duration.
        duration = 1.0 if view.concurrency is None else view.duration
        uncapped = replace(view, max_rate=np.where(view.usable, NO_LIMIT, 0.0), nic_time=None)
        rate = np.minimum(rate, scale_to_limits(uncapped, weight / duration))

    # Slow down only the edges at overloaded NICs. Indexing the NICs' utilisations by `ends` gives
    # [edge, end], so an edge's overload is that of its busier end, and at least 1.
    overload = nic_loads(view, rate)[view.ends].max(axis=1, initial=1)
    return RatesPlan(rate=rate / overload, dropped=forbidden(view))


def max_degree(instance: GossipRates, run: Run) -> Answer:
    """Return 1 over the largest degree for every edge."""
    return _apply_rule(instance, run, lambda view: np.full(view.edges, 1 / degrees(view).max()))


def best_constant(instance: GossipRates, run: Run) -> Answer:
    """Return 2 / (lambda_2 + lambda_n) of the unweighted Laplacian for every edge.

    If the weights are the transition probabilities of a Markov chain, the value is capped at 1 over
    the largest degree, so that those of a node sum to at most 1.
    """
    return _apply_rule(instance, run, lambda view: best_multiple(view, view.usable.astype(float)))


def _apply_rule(
    instance: GossipRates, run: Run, rule: Callable[[NetworkView], FloatArray]
) -> Answer:
    """Return the answer of a rule that gives each edge a value: as weights, or scaled as rates."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    view = instance.view
    if view.objective in SYNCHRONOUS:
        weight = np.where(view.usable, rule(view), 0.0)
        return Answer(plan=RatesPlan(rate=within_eigenvalue_limit(view, weight)))
    plan = _proportional_plan(view, rule(view))
    return Answer(plan=plan, certificate=mixing_certificate(instance, run))


def _scaled_plan(view: NetworkView, proportions: FloatArray) -> RatesPlan:
    """Return the plan with the largest multiple of `proportions` that fits the limits."""
    return RatesPlan(rate=scale_to_limits(view, proportions), dropped=forbidden(view))


def refuses_fastest_mixing(instance: GossipRates) -> str | None:
    """Return why no method can maximise lambda_2 for an instance, or `None`."""
    refusal = refuses_objective(instance.view.objective)
    if refusal is not None:
        return refusal
    if _mixing_method(instance) is not None:
        return None
    # `newton` is the last resort, even above `NEWTON_EDGES`.
    return newton.refuses(instance)


def fastest_mixing(instance: GossipRates, run: Run) -> Answer:
    """Return the rates with the largest lambda_2 within the limits, whatever the objective."""
    solve = _mixing_method(instance) or newton.solve
    answer = solve(_as_fastest_mixing(instance), run)
    if answer.infeasible:
        return answer

    # The dual solution for lambda_2 is an embedding of the nodes. `with_bound` derives from it a
    # bound on the instance's own objective, if it can.
    proof = None
    if isinstance(answer.certificate, EmbeddingCertificate):
        proof = with_bound(instance.view, answer.certificate)
    return Answer(plan=answer.plan, certificate=proof, stopped_by=answer.stopped_by)


def _mixing_method(instance: GossipRates) -> Callable[[GossipRates, Run], Answer] | None:
    """Return the fastest method that can maximise lambda_2, or `None` if none is suitable."""
    mixing = _as_fastest_mixing(instance)
    if closed_forms.refuses(mixing) is None:
        return closed_forms.solve
    if newton.refuses(mixing) is None and instance.view.edges <= NEWTON_EDGES:
        return newton.solve
    return unfolding.solve if unfolding.refuses(mixing) is None else None


def _as_fastest_mixing(instance: GossipRates) -> GossipRates:
    """Return a copy of the instance whose objective is to maximise lambda_2."""
    view: NetworkView = replace(instance.view, objective="fastest_mixing")
    return with_view(instance, view)
