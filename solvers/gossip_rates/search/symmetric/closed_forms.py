"""Closed-form optimal gossip rates of trees, Cartesian products and edge-transitive graphs.

The rates of the m edges weight a Laplacian L on n nodes, with algebraic connectivity lambda_2 and
largest effective edge resistance R_max. The only limit may be a budget on the total cost,
C = sum_e cost_e rate_e. The objectives, and the graphs on which their optimum is known, are:

    fastest_mixing      maximise lambda_2
    gradient_rate       maximise sqrt(lambda_2 / R_max)
    fewest_messages     minimise C sqrt(R_max / lambda_2), the "messages"
    total_resistance    minimise n tr L^+

    objective                         graphs
    fastest_mixing                    trees, Cartesian products, complete (bipartite) graphs
    fewest_messages, gradient_rate    paths with equal costs, edge-transitive graphs
    total_resistance                  trees, edge-transitive graphs
    fdla, fmmc (mixing weights)       complete graphs

By convexity, equal rates are optimal on an edge-transitive graph. Trees and complete graphs are
recognised from their edges, and others only if the instance names their `family`, such as `torus`.

Every formula comes with a dual solution (certificate), from which the bound is recomputed as for
any method. A misrecognised graph therefore cannot yield a false proof.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.resistances.trace import trace_sensitivities
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds.tangents import unscaled_terms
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
from planner.solvers.gossip_rates.common.synchronous import radius_proof, refuses_size
from planner.solvers.gossip_rates.search.symmetric.products import (
    MAX_COMPLETE_NODES,
    bipartite_points,
    complete,
    factors_of,
    is_edge_transitive,
    product_mixing,
)
from planner.solvers.gossip_rates.search.symmetric.trees import rooted, tree_mixing, tree_resistance

MAX_TRANSITIVE_NODES = 150_000
"""Size up to which the total resistance of an edge-transitive graph is verified in seconds."""
LONGEST_PATH = 2_000
"""Most nodes of a path for `path_messages`, whose certificate is checked with a dense inverse."""

Proof = EmbeddingCertificate | MessagesCertificate | ReferenceCertificate


def refuses(instance: GossipRates) -> str | None:
    """Return why no closed form is known for an instance, or `None`."""
    view = instance.view
    if (reason := refuses_limits(view)) is not None:
        return reason

    if view.objective in SYNCHRONOUS and _can_average_at_once(view):
        return refuses_size(view)

    recognisers = {
        "fastest_mixing": _has_mixing_formula,
        "fewest_messages": _has_messages_formula,
        "gradient_rate": _has_messages_formula,
        "total_resistance": _has_resistance_formula,
    }
    if view.objective not in recognisers:
        return f"it has no closed form for `{view.objective}`"
    if not recognisers[view.objective](instance):
        return f"no closed form of `{view.objective}` is known for this network"
    return None


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return the optimal rates, scaled to the total budget, and their certificate."""
    del run
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    view = instance.view
    if view.objective in SYNCHRONOUS:
        # The convergence factor is 0, a bound that any embedding proves.
        embedding = EmbeddingCertificate(value=0.0, points=np.eye(view.nodes, 1))
        plan = RatesPlan(rate=np.full(view.edges, 1 / view.nodes))
        return Answer(plan=plan, certificate=radius_proof(view, embedding))

    # Each formula returns rates up to a common factor, and a certificate whose `value` is the
    # placeholder 0. `with_bound` replaces it by the bound that the certificate proves.
    formulas = {
        "fastest_mixing": _fastest_mixing,
        "fewest_messages": _fewest_messages,
        "gradient_rate": _fewest_messages,
        "total_resistance": _min_total_resistance,
    }
    rate, proof = formulas[view.objective](instance)

    # `view.total` is the budget on C. Without one, the rates are normalised to C = 1.
    rate = rate * ((view.total or 1.0) / float(view.cost @ rate))
    return Answer(plan=RatesPlan(rate=rate), certificate=with_bound(view, proof))


def _is_tree(view: NetworkView) -> bool:
    """Return whether a connected network is a tree."""
    return view.edges == view.nodes - 1


def _is_complete(view: NetworkView) -> bool:
    """Return whether the graph is complete with equal costs, and small enough to embed."""
    has_all_pairs = 2 * view.edges == view.nodes * (view.nodes - 1)
    return has_all_pairs and bool(np.ptp(view.cost) == 0) and view.nodes <= MAX_COMPLETE_NODES


def _can_average_at_once(view: NetworkView) -> bool:
    """Return whether the mixing matrix may be 11^T / n, whose other eigenvalues are 0."""
    has_all_pairs = 2 * view.edges == view.nodes * (view.nodes - 1)
    return has_all_pairs and round(view.min_eigenvalue or 0, 12) <= 0


def _is_edge_transitive(instance: GossipRates) -> bool:
    family = instance.family
    return _is_complete(instance.view) or (family is not None and is_edge_transitive(family))


def _has_mixing_formula(instance: GossipRates) -> bool:
    view, family = instance.view, instance.family
    if _is_tree(view) or _is_complete(view):
        return True
    if family is None:
        return False
    # `factors_of` gives the graphs of which the family is the Cartesian product, if it is one.
    return family.family == "complete_bipartite" or factors_of(family) is not None


def _has_messages_formula(instance: GossipRates) -> bool:
    view = instance.view
    if view.nodes <= LONGEST_PATH and is_path(view):
        return True
    # The certificate for other graphs is that of `fastest_mixing`, so it needs that formula too.
    return _is_edge_transitive(instance) and _has_mixing_formula(instance)


def _has_resistance_formula(instance: GossipRates) -> bool:
    view = instance.view
    return _is_tree(view) or (_is_edge_transitive(instance) and view.nodes <= MAX_TRANSITIVE_NODES)


def _fastest_mixing(instance: GossipRates) -> tuple[FloatArray, Proof]:
    """Return the rates of maximum algebraic connectivity, and the node embedding that proves it."""
    view, family = instance.view, instance.family
    rate = np.ones(view.edges)
    if _is_tree(view):
        rate, points = tree_mixing(view)
    elif _is_complete(view):
        points = complete(view.nodes).points
    else:
        assert family is not None, "other structures are recognised only when given as a `family`"
        factors = factors_of(family)
        if factors is None:  # The only such family is the complete bipartite graph.
            left, right = family.size
            points = bipartite_points(left, right)
        else:
            rate, points = product_mixing(view, factors)

    # `points` has a row x_i for each node. For centred points, and over the edges e = (i, j),
    #     lambda_2 * sum_i |x_i|^2 <= sum_e rate_e |x_i - x_j|^2 <= C * dual,
    # where dual = max_e |x_i - x_j|^2 / cost_e is the budget's dual variable, `total_price`.
    i, j = view.ends.T
    edge_vectors = points[i] - points[j]
    dual = float(((edge_vectors * edge_vectors).sum(axis=1) / view.cost).max())
    return rate, EmbeddingCertificate(value=0.0, points=points, total_price=dual)


def _fewest_messages(instance: GossipRates) -> tuple[FloatArray, Proof]:
    """Return equal rates, and the certificate that they need the fewest messages.

    `gradient_rate` is the total cost divided by the messages, so it has the same optimum.
    """
    view = instance.view
    # A path of two nodes is a complete graph, and is covered below.
    if is_path(view) and view.nodes > 2:
        return np.ones(view.edges), path_messages(view)

    # Foster's theorem, sum_e rate_e R_e = n - 1, gives R_max >= (n - 1) / sum_e rate_e. Equal rates
    # attain this on an edge-transitive graph, where they make all resistances R_e equal. They also
    # maximise lambda_2, so the certificate of that is all that is needed.
    _, embedding = _fastest_mixing(instance)
    return np.ones(view.edges), embedding


def _min_total_resistance(instance: GossipRates) -> tuple[FloatArray, Proof]:
    """Return the rates of minimum total resistance, and the certificate of their optimality."""
    view = instance.view
    rate = tree_resistance(view) if _is_tree(view) else np.ones(view.edges)
    rate = rate / float(view.cost @ rate)

    # `trace` is tr L^+ at these rates, and an edge's sensitivity is minus its derivative by the
    # edge's rate. 1 / tr L^+ is concave and scales with the rates, so its tangent bounds it:
    #     1 / tr L(w)^+ <= sum_e w_e sensitivity_e / trace^2 <= C * dual / trace
    # for any rates w of total cost C.
    trace, sensitivity = trace_sensitivities(view.nodes, view.ends, rate)
    dual = float((sensitivity / view.cost).max()) / trace
    return rate, ReferenceCertificate(value=0.0, reference=rate, total_price=dual)


def path_messages(view: NetworkView) -> MessagesCertificate:
    """Return the certificate that equal rates need the fewest messages on a path of equal costs.

    The certificate has a centred unit vector x, a weight theta_e for each edge, and a factor beta.
    The stretch of an edge (i, j) is (x_i - x_j)^2. Let R be the mean of the edge resistances,
    weighted by theta, and an edge's sensitivity be minus the derivative of R by its rate. Then

        messages >= 2 beta R / max_e [(stretch_e + beta^2 sensitivity_e) / cost_e].

    Equal rates attain this bound if x is their Fiedler vector, x_i = cos(pi (i + 1/2) / n), and all
    edges attain the maximum. On a path, sensitivity_e is proportional to theta_e, so some beta
    makes each numerator stretch_e + theta_e. The choice theta_e = 2 * mean stretch - stretch_e then
    makes them all equal.
    """
    n = view.nodes
    points = np.empty((n, 1))
    points[_path_order(view), 0] = np.cos(np.pi * (np.arange(n) + 0.5) / n)
    points /= np.linalg.norm(points)

    i, j = view.ends.T
    stretch = (points[i, 0] - points[j, 0]) ** 2
    theta = np.maximum(2 * stretch.mean() - stretch, 0.0)

    # The sensitivities are taken at equal rates of total cost 1.
    rate = np.full(view.edges, 1 / float(view.cost.sum()))
    terms = unscaled_terms(view, points, theta, rate)
    assert terms is not None, "the multipliers are positive"
    beta = terms.best_beta(view)
    return MessagesCertificate(value=0.0, points=points, theta=theta, reference=rate, beta=beta)


def is_path(view: NetworkView) -> bool:
    """Return whether a connected network is a path with equal costs."""
    degree = np.bincount(view.ends.ravel(), minlength=view.nodes)
    return _is_tree(view) and int(degree.max()) <= 2 and bool(np.ptp(view.cost) == 0)


def _path_order(view: NetworkView) -> IntArray:
    """Return the nodes in their order along a path, shape (n,)."""
    degree = np.bincount(view.ends.ravel(), minlength=view.nodes)
    end = int(np.flatnonzero(degree == 1)[0])
    return rooted(view, end).order
