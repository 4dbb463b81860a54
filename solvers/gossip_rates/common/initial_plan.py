"""Initial solution: uniform rates, with a dual bound from a shortest-path embedding on a line.

A method reports this answer before it searches, so that even a very short time limit gives a plan
and a bound.

The bound uses the Rayleigh quotient. Give each node i a position x_i, with mean 0, and each edge
e = (i, j) the length h_e = |x_i - x_j|. The algebraic connectivity is then at most

    sum_e rate_e h_e^2 / sum_i x_i^2.

If h_e^2 <= cost_e on every edge, the numerator is at most the total cost, sum_e rate_e cost_e.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.mixing import FULL_SPECTRUM_NODES
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import (
    forbidden,
    max_scale,
    scale_to_limits,
    uniform_calls_plan,
)
from planner.solvers.gossip_rates.common.matchings.edge_colouring import equal_rounds
from planner.solvers.gossip_rates.common.matchings.repair import first_rounds, quick_rounds
from planner.solvers.gossip_rates.common.refusals import unevaluated_note
from planner.solvers.gossip_rates.common.synchronous import best_multiple, metropolis_weights
from planner.solvers.gossip_rates.common.time_estimates import verification_seconds

QUICK_EDGES, QUICK_NODES = 300, 200
"""Edges and nodes up to which every step of every method takes some hundredths of a second."""
BISECTION_STEPS = 50
"""Halvings of the interval [0, 1] that reach about the precision of a float."""


def is_quick(instance: GossipRates) -> bool:
    """Return whether the graph is so small that every method polls its deadline often enough."""
    return instance.view.edges <= QUICK_EDGES and instance.view.nodes <= QUICK_NODES


def initial_answer(instance: GossipRates, run: Run) -> Answer | None:
    """Report the initial solution to the run, and return `None` if the search should go on.

    An answer is returned only if it is final: the instance is infeasible, or no time is left.
    """
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    view = instance.view
    proof = distance_certificate(view)
    answer = Answer(certificate=proof)
    if (plan := _rule_based_plan(view)) is not None:
        notes = (
            "This is the initial plan, by a simple rule without search.",
            *unevaluated_note(view),
        )
        answer = replace(answer, plan=plan, notes=notes)
    run.report("first plan", answer=answer, bound=None if proof is None else proof.value)

    # Finding a better plan takes at least one more evaluation, besides the final verification.
    # `deadline` ends that much before the run's time limit; if it has passed, there is no search.
    deadline = run.part(recheck=2 * verification_seconds(view))
    if deadline.stopping() is None:
        return None
    return replace(answer, stopped_by=deadline.ended_by, deterministic=False)


def _rule_based_plan(view: NetworkView) -> GossipPlan | None:
    """Return the simplest plan of the kind that the instance asks for; `None` if none is quick."""
    if view.objective == "edge_selection":  # No simple rule chooses a subset of the edges.
        return None

    if view.objective in SYNCHRONOUS:
        # Synchronous averaging needs the weights of a mixing matrix. Finding the best multiple of
        # the Metropolis weights takes all eigenvalues, which is slow on a large graph.
        if view.nodes > FULL_SPECTRUM_NODES:
            return None
        return RatesPlan(rate=best_multiple(view, metropolis_weights(view)))

    # Exchanges run in rounds, each of which is a matching. Equal rounds are the colours of an edge
    # colouring, with the same share of the time each.
    if view.is_matching:
        if view.min_rate.any():
            # Schedule the minimum rates greedily, and fill the remaining time with equal rounds.
            minimum_schedule = quick_rounds(view, view.min_rate, Run())
            return first_rounds(view, minimum_schedule)
        return equal_rounds(view)

    # With clocks, each node starts a limited number of exchanges (calls) per unit of time.
    if view.clock is not None:
        return uniform_calls_plan(view)

    # A plan lists the edges that it does not keep, which here are those with a maximum rate of 0.
    return RatesPlan(rate=equal_rates(view), dropped=forbidden(view))


def equal_rates(view: NetworkView) -> FloatArray:
    """Return max(r, minimum rate) for the largest feasible common rate r, shape (m,)."""
    rate = scale_to_limits(view, np.ones(view.edges))
    if (rate >= view.min_rate).all():
        return rate

    # Raising some edges to their minimum rates takes budget from the others, so bisect on r.
    # Rates fit the limits if `max_scale`, the largest factor that they allow, is at least 1.
    low, high = 0.0, 1.0
    for _ in range(BISECTION_STEPS):
        share = (low + high) / 2
        if max_scale(view, np.maximum(share * rate, view.min_rate)) >= 1:
            low = share
        else:
            high = share
    return np.maximum(low * rate, view.min_rate)


def distance_certificate(view: NetworkView) -> EmbeddingCertificate | None:
    """Return the distance embedding as a certificate; `None` if it cannot bound the objective."""
    # The dual variable of the total budget (`total_price`) is 1, since h_e^2 <= 1 * cost_e.
    # `value=0.0` is a placeholder, which `with_bound` replaces by the bound that it computes.
    proof = EmbeddingCertificate(value=0.0, points=distance_embedding(view), total_price=1.0)
    return with_bound(view, proof)


def distance_embedding(view: NetworkView) -> FloatArray:
    """Return the centred distances from a peripheral node, shape (n, 1).

    With edge lengths sqrt(cost), the triangle inequality makes this embedding dual feasible. The
    peripheral node is the farthest from node 0; it gives a large variance, and so a tight bound.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    i, j = view.ends[view.usable].T  # The two nodes of each edge that may have a rate.
    length = np.sqrt(view.positive_cost[view.usable])
    graph = sparse.csr_array((length, (i, j)), shape=(view.nodes, view.nodes))

    peripheral_node = int(csgraph.dijkstra(graph, directed=False, indices=0).argmax())
    distance = csgraph.dijkstra(graph, directed=False, indices=peripheral_node)
    return np.asarray(distance - distance.mean())[:, None]
