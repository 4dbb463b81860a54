"""Closed-form optimal gossip rates of trees, Cartesian products and edge-transitive graphs.

By convexity, equal rates are optimal on an edge-transitive graph. Every formula comes with a dual
solution, from which the bound is recomputed as for any method: a misrecognised graph cannot yield a
false proof.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.resistances import trace_sensitivities
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds import minimax_scale, unscaled_terms
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.proofs.check import with_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.refusals import refuses_limits
from planner.solvers.gossip_rates.search.symmetric.products import (
    MAX_COMPLETE_NODES,
    bipartite_points,
    complete,
    factors_of,
    is_edge_transitive,
    product_mixing,
)
from planner.solvers.gossip_rates.search.symmetric.trees import tree_mixing, tree_resistance

MAX_TRANSITIVE_NODES = 150_000
"""Size up to which the total resistance of an edge-transitive graph is verified in seconds."""

LONGEST_PATH = 2_000
"""The proof is checked with the inverse of the whole Laplacian."""
Proof = EmbeddingCertificate | MessagesCertificate | ReferenceCertificate


def refuses(instance: GossipRates) -> str | None:
    """Return why no closed form is known for an instance, or `None`."""
    view = instance.view
    if (reason := refuses_limits(view)) is not None:
        return reason
    known = {
        "fastest_mixing": _knows_mixing,
        "fewest_messages": _knows_messages,
        "gradient_rate": _knows_messages,
        "total_resistance": _knows_resistance,
    }
    if view.objective not in known:
        return f"it has no closed form for `{view.objective}`"
    if not known[view.objective](instance):
        return f"no closed form of `{view.objective}` is known for this network"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the optimal rates, scaled to the total budget, and their certificate."""
    del run
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible
    view = instance.view
    rate, proof = {
        "fastest_mixing": _fastest_mixing,
        "fewest_messages": _fewest_messages,
        "gradient_rate": _fewest_messages,
        "total_resistance": _min_total_resistance,
    }[view.objective](instance)
    rate = rate * ((view.total or 1.0) / float(view.cost @ rate))
    return Answer(plan=RatesPlan(rate=rate), certificate=with_bound(view, proof))


def _is_tree(view: NetworkView) -> bool:
    return view.edges == view.nodes - 1


def _is_complete(view: NetworkView) -> bool:
    full = 2 * view.edges == view.nodes * (view.nodes - 1)
    return full and bool(np.ptp(view.cost) == 0) and view.nodes <= MAX_COMPLETE_NODES


def _is_edge_transitive(instance: GossipRates) -> bool:
    family = instance.family
    return _is_complete(instance.view) or (family is not None and is_edge_transitive(family))


def _knows_mixing(instance: GossipRates) -> bool:
    view, family = instance.view, instance.family
    if _is_tree(view) or _is_complete(view):
        return True
    if family is None:
        return False
    return family.family == "complete_bipartite" or factors_of(family) is not None


def _knows_messages(instance: GossipRates) -> bool:
    view = instance.view
    if view.nodes <= LONGEST_PATH and is_path(view):
        return True
    return _is_edge_transitive(instance) and _knows_mixing(instance)


def _knows_resistance(instance: GossipRates) -> bool:
    view = instance.view
    return _is_tree(view) or (_is_edge_transitive(instance) and view.nodes <= MAX_TRANSITIVE_NODES)


def _fastest_mixing(instance: GossipRates) -> tuple[FloatArray, Proof]:
    view, family = instance.view, instance.family
    if _is_tree(view):
        rate, points = tree_mixing(view)
    elif _is_complete(view):
        rate, points = np.ones(view.edges), complete(view.nodes).points
    else:
        assert family is not None, "other structures are recognised only when given as a `family`"
        factors = factors_of(family)
        if factors is None:
            left, right = family.size
            rate, points = np.ones(view.edges), bipartite_points(left, right)
        else:
            rate, points = product_mixing(view, factors)
    difference = points[view.ends[:, 0]] - points[view.ends[:, 1]]
    dual = float(((difference * difference).sum(axis=1) / view.cost).max())
    return rate, EmbeddingCertificate(value=0.0, points=points, total_price=dual)


def _fewest_messages(instance: GossipRates) -> tuple[FloatArray, Proof]:
    view = instance.view
    if is_path(view) and view.nodes > 2:
        return np.ones(view.edges), path_messages(view)
    # `gradient_rate` is the total cost divided by the messages, so both have the same optimum. On
    # an edge-transitive graph all resistances are equal, and Foster's bound is tight.
    return np.ones(view.edges), _fastest_mixing(instance)[1]


def _min_total_resistance(instance: GossipRates) -> tuple[FloatArray, Proof]:
    view = instance.view
    rate = tree_resistance(view) if _is_tree(view) else np.ones(view.edges)
    rate = rate / float(view.cost @ rate)
    trace, sensitivity = trace_sensitivities(view.nodes, view.ends, rate)
    dual = float((sensitivity / view.cost).max()) / trace
    return rate, ReferenceCertificate(value=0.0, reference=rate, total_price=dual)


def path_messages(view: NetworkView) -> MessagesCertificate:
    """Return the multipliers that prove equal rates of a path with equal costs.

    At equal rates all resistances are equal, and the Fiedler vector is x_i = cos(pi (i + 1/2) / n).
    Setting theta_e to twice the mean stretch minus that of e makes every dual constraint tight.
    """
    n = view.nodes
    order = _path_order(view)
    points = np.empty((n, 1))
    points[order, 0] = np.cos(np.pi * (np.arange(n) + 0.5) / n)
    points /= np.linalg.norm(points)
    stretch = (points[view.ends[:, 0], 0] - points[view.ends[:, 1], 0]) ** 2
    theta = np.maximum(2 * stretch.mean() - stretch, 0.0)
    rate = np.full(view.edges, 1 / float(view.cost.sum()))
    terms = unscaled_terms(view, points, theta, rate)
    assert terms is not None, "the multipliers are positive"
    beta = minimax_scale(terms.stretch / view.cost, terms.sensitivity / view.cost)
    return MessagesCertificate(value=0.0, points=points, theta=theta, reference=rate, beta=beta)


def is_path(view: NetworkView) -> bool:
    """Return whether a connected network is a path with equal costs."""
    degree = np.bincount(view.ends.ravel(), minlength=view.nodes)
    return view.edges == view.nodes - 1 and int(degree.max()) <= 2 and bool(np.ptp(view.cost) == 0)


def _path_order(view: NetworkView) -> IntArray:
    """Return the nodes in their order along a path, shape (n,)."""
    from scipy import sparse
    from scipy.sparse import csgraph

    degree = np.bincount(view.ends.ravel(), minlength=view.nodes)
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((np.ones(view.edges), tuple(view.ends.T)), shape=shape)
    end = int(np.flatnonzero(degree == 1)[0])
    order: IntArray = csgraph.breadth_first_order(graph, end, directed=False)[0]
    return order
