"""Baseline: gossip on a shortest-path spanning tree, compared with a reduce and broadcast.

Shortest-path trees are grown from the nodes of highest degree, with the edge costs as lengths. They
are ranked by their "messages" at equal rates: the communication cost of accelerated gossip per
gradient step. The rates are then optimised on the best tree, and all other edges are dropped.

A tree also allows exact averaging by a reduce and a broadcast, so a note compares the two.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.evaluation.objectives import spectral_values
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer, Run
from planner.solvers.gossip_rates.baselines.mixing_bound import mixing_certificate
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import scale_to_limits
from planner.solvers.gossip_rates.common.refusals import refuses_clocks, refuses_objective
from planner.solvers.gossip_rates.common.with_view import with_view
from planner.solvers.gossip_rates.search.exact import newton
from planner.solvers.gossip_rates.search.symmetric import closed_forms

MAX_EDGES = 200
"""Size up to which the interior-point method optimises the rates on the tree."""
BLENDS = 9
"""Blends of rates that are tried on a larger tree."""
MAX_ROOTS = 24
"""Number of trees that are compared."""
LARGE_NODES, MAX_ROOTS_IF_LARGE = 5_000, 2
"""Above this many nodes, only this many trees are compared."""


def refuses(instance: GossipRates) -> str | None:
    """Return why a tree does not apply to an instance, or `None`."""
    view = instance.view
    if view.is_matching:
        return "rounds of matchings are for `matcha`"
    return refuses_objective(view.objective) or refuses_clocks(view)


def solve(instance: GossipRates, run: Run) -> Answer:
    """Return rates on the best of several trees of cheapest paths; the other edges are dropped."""
    if (infeasible := prove_infeasible(instance)) is not None:
        return infeasible

    view = instance.view
    trees = [_shortest_path_tree(view, root) for root in _roots(view)]
    tree_edges = min(trees, key=lambda tree: _uniform_messages(view, tree))

    rate = np.zeros(view.edges)
    rate[tree_edges] = _best_rates(instance, tree_edges, run)
    dropped = np.setdiff1d(np.arange(view.edges), tree_edges)
    plan = RatesPlan(rate=rate, dropped=dropped)

    # The certificate is a bound on lambda_2 of the whole graph, so it does not depend on the tree.
    return Answer(
        plan=plan,
        certificate=mixing_certificate(instance, run),
        notes=(_all_reduce_note(view, rate),),
    )


def _roots(view: NetworkView) -> list[int]:
    """Return the nodes with the most edges."""
    degree = np.bincount(view.ends[view.usable].ravel(), minlength=view.nodes)
    count = min(view.nodes, MAX_ROOTS if view.nodes <= LARGE_NODES else MAX_ROOTS_IF_LARGE)
    roots: list[int] = np.argsort(-degree, kind="stable")[:count].tolist()
    return roots


def _shortest_path_tree(view: NetworkView, root: int) -> IntArray:
    """Return the edges of the tree of cheapest paths from a root."""
    from scipy import sparse
    from scipy.sparse import csgraph

    used = np.flatnonzero(view.usable)
    i, j = view.ends[used].T
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((view.positive_cost[used], (i, j)), shape=shape)
    _, parent = csgraph.dijkstra(graph, directed=False, indices=root, return_predecessors=True)
    child = np.flatnonzero(parent >= 0)  # The root has a negative parent.
    pairs = np.sort(np.stack([parent[child], child], axis=1), axis=1)

    # Encode the pair (i, j) with i < j as i * nodes + j. The edges of a view are sorted by this
    # number, so binary search finds the edge of each pair.
    encoding = np.array([view.nodes, 1])
    edges: IntArray = np.sort(np.searchsorted(view.ends @ encoding, pairs @ encoding))
    return edges


def _uniform_messages(view: NetworkView, tree_edges: IntArray) -> float:
    """Return the messages for equal rates on a tree, by which trees are compared."""
    tree = _subgraph(view, tree_edges)
    # The messages depend on the resistances, which are only computed here if that is cheap.
    # Without them, a tree ranks last.
    spectral = spectral_values(
        tree, rate=np.ones(tree.edges), kept=np.full(tree.edges, True), needs_resistances=False
    )
    return math.inf if spectral.messages is None else spectral.messages


def _best_rates(instance: GossipRates, tree_edges: IntArray, run: Run) -> FloatArray:
    """Return the rates of the tree's edges: by a closed form, an exact method, or a blend."""
    tree = _subgraph(instance.view, tree_edges)
    tree_instance = with_view(instance, tree)

    plan = None
    if closed_forms.refuses(tree_instance) is None:
        plan = closed_forms.solve(tree_instance, run).plan
    elif tree.edges <= MAX_EDGES and newton.refuses(tree_instance) is None:
        plan = newton.solve(tree_instance, run).plan

    if isinstance(plan, RatesPlan):
        return plan.rate
    return scale_to_limits(tree, _blend(tree_instance, run))


def _blend(instance: GossipRates, run: Run) -> FloatArray:
    """Return the blend of equal and fastest-mixing rates that needs the fewest messages.

    Fastest-mixing rates maximise lambda_2. The result sums to 1. It has equal rates unless the
    objective is `fewest_messages` and the fastest-mixing rates have a closed form.
    """
    view = instance.view
    uniform = np.full(view.edges, 1 / view.edges)
    mixing = with_view(instance, replace(view, objective="fastest_mixing"))
    if view.objective != "fewest_messages" or closed_forms.refuses(mixing) is not None:
        return uniform
    plan = closed_forms.solve(mixing, run).plan
    if not isinstance(plan, RatesPlan):
        return uniform

    fastest = plan.rate / float(plan.rate.sum())
    blends: list[FloatArray] = [
        uniform + share * (fastest - uniform) for share in np.linspace(0, 1, BLENDS).tolist()
    ]
    all_edges = np.full(view.edges, True)

    def messages(rate: FloatArray) -> float:
        cost = spectral_values(view, rate, all_edges, needs_resistances=True).messages
        return math.inf if cost is None else cost

    return min(blends, key=messages)


def _subgraph(view: NetworkView, tree_edges: IntArray) -> NetworkView:
    """Return the network that has only the tree's edges, renumbered."""
    return replace(
        view,
        ends=view.ends[tree_edges],
        cost=view.positive_cost[tree_edges],
        duration=view.duration[tree_edges],
        min_rate=view.min_rate[tree_edges],
        max_rate=view.max_rate[tree_edges],
    )


def _all_reduce_note(view: NetworkView, rate: FloatArray) -> str:
    """Say what exact averaging along a tree costs, and whether gossip costs more."""
    spectral = spectral_values(view, rate, rate > 0, needs_resistances=False)
    exact = 2 * (view.nodes - 1)
    lambda_2 = spectral.connectivity
    if lambda_2 <= 0:  # The rates leave the tree disconnected, so gossip does not converge.
        return f"A reduce and a broadcast along the tree take {exact:,} one-way messages."

    # The squared error falls at least as exp(-lambda_2 t / 2), and so by a factor of 1e6 within
    # the time ln(1e6) / (lambda_2 / 2). An exchange is two messages.
    gossip = 2 * float(rate.sum()) * math.log(1e6) / (lambda_2 / 2)
    better = "fewer" if exact < gossip else "more"
    return (
        f"A reduce and a broadcast along the tree average exactly with {exact:,} one-way "
        f"messages, {better} than the {gossip:,.0f} that gossip on it needs to guarantee a "
        f"relative squared error of 1e-6."
    )
