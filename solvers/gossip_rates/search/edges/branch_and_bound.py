"""Best-first branch and bound for the k edges of maximum algebraic connectivity lambda_2.

A selection is a mask over the m edges, each of which runs at its maximum rate. A subproblem
includes some edges, excludes others, and may select `count` more of the undecided ones.

Bounds come from embeddings, which place the graph's vertices at centred points x. The contribution
of an edge e = (i, j) is c_e = rate_e |x_i - x_j|^2 / sum_v |x_v|^2. By the Rayleigh quotient,
lambda_2 <= sum_e c_e over the selected edges. A subproblem's bound thus adds the contributions of
its included edges and of its `count` best undecided ones.

A subproblem is bounded first by its parent's embedding, then by the dual of its own SDP relaxation.
Reduced-cost fixing decides the edges whose other branch would be pruned. The search tree, with an
embedding at each leaf, is the certificate.
"""

import heapq
import itertools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import dense_laplacian
from planner.models.gossip_rates.proofs.branch_tree import (
    NO_EMBEDDING,
    Subproblem,
    edge_contributions,
    is_infeasible,
    root_subproblem,
    subproblem_bound,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.edges.heuristics import multi_start
from planner.solvers.gossip_rates.search.edges.local_search import (
    connectivity_of,
    kruskal_selection,
)
from planner.solvers.gossip_rates.search.edges.relaxation import solve_relaxation
from planner.solvers.gossip_rates.search.edges.search_tree import Node

SEARCH_TIME_SHARE = 0.9
"""Share of the time limit that the search may take; the rest is for checking its proof."""


@dataclass(slots=True)
class EdgeBranchAndBound:
    """The search state. Submit a first selection, then call `make_root` and `explore`.

    A `Node` of the search tree has a subproblem, its bound, and the index in `embeddings` of the
    embedding that proves it. Once it has branched, it also has the `edge` and its two `children`.
    """

    view: NetworkView
    run: Run
    report: Callable[["EdgeBranchAndBound"], None]
    """Called after each new incumbent and each expanded node."""
    best: np.ndarray = field(default_factory=lambda: np.zeros(0, dtype=bool))
    """The incumbent selection."""
    connectivity: float = 0.0
    """lambda_2 of the incumbent."""
    improved: bool = False
    """Whether the incumbent has changed since it was last reported."""
    active_bound: float = np.inf
    """Bound of the subproblem in progress, which is neither queued nor pruned."""
    embeddings: list[FloatArray] = field(default_factory=list)
    contributions: list[FloatArray] = field(default_factory=list)
    """For each embedding, the contribution of every edge."""
    queue: list[tuple[float, int, Node]] = field(default_factory=list)
    """Heap of the open nodes, as (-bound, tie breaker, node)."""
    pruned_bound: float = 0.0
    """Largest bound of a pruned subproblem."""
    tie_breaker: Iterator[int] = field(default_factory=itertools.count)

    def make_root(self, points: FloatArray, share: FloatArray) -> Node:
        """Return the root, bounded by the embedding `points`, after a multi-start local search.

        That search prefers edges with a high `share`, such as their fractions in the relaxation.
        """
        subproblem = root_subproblem(self.view)
        # The bound 0 is a placeholder until the embedding is stored.
        root = Node(subproblem, self._store(points), 0.0)
        root.bound = self.active_bound = self._bound(subproblem, root.embedding)
        if not self.should_stop():
            # The local searches start from two rankings of the edges, and submit their selections.
            multi_start(self, subproblem, [share * self.view.max_rate, self.contributions[0]])
        return root

    def explore(self, root: Node) -> None:
        """Expand the node of highest bound until none is left or the time is up."""
        self.active_bound = 0.0
        self._push(root)
        while self.queue and not self.should_stop():
            # This node has the highest bound, which therefore also holds for the whole queue.
            _, _, node = heapq.heappop(self.queue)
            self.active_bound = node.bound
            self._expand(node)
            self.active_bound = 0.0
            self.report(self)

    @property
    def bound(self) -> float:
        """The global upper bound on lambda_2."""
        queued_bound = 0.0
        if self.queue:
            negated_bound, _, _ = self.queue[0]
            queued_bound = -negated_bound
        return max(self.pruned_bound, self.active_bound, queued_bound, self.connectivity)

    @property
    def cutoff(self) -> float:
        """The bound up to which a subproblem is pruned: the incumbent plus half the target gap."""
        return self.connectivity * (1 + 0.5 * self.run.budget.gap)

    def submit(self, selected: np.ndarray, connectivity: float | None = None) -> float:
        """Keep and report a selection if it is the best, and return its lambda_2."""
        if connectivity is None:
            connectivity = connectivity_of(self.view, selected)
        if connectivity > self.connectivity or not len(self.best):
            self.best = selected
            self.connectivity = connectivity
            self.improved = True
            self.report(self)
        return connectivity

    def should_stop(self) -> bool:
        """Return whether the search has used its share of the time, or should stop."""
        remaining, limit = self.run.remaining(), self.run.budget.time_limit
        if limit is not None and remaining is not None:
            if remaining < (1 - SEARCH_TIME_SHARE) * limit:
                return True
        return self.run.stopping() is not None

    def _store(self, points: FloatArray) -> int:
        """Store an embedding with the contributions of the edges, and return its index."""
        contribution = edge_contributions(self.view, points)
        assert contribution is not None, "points of a relaxed choice do not coincide"
        self.embeddings.append(points)
        self.contributions.append(contribution)
        return len(self.embeddings) - 1

    def _bound(self, subproblem: Subproblem, embedding: int) -> float:
        """Return a subproblem's bound by an embedding, whose size sets the rounding margin."""
        return subproblem_bound(
            subproblem, self.contributions[embedding], self.embeddings[embedding].size
        )

    def _prune(self, node: Node) -> bool:
        """Prune a node if its bound cannot beat the incumbent, and return whether it was pruned."""
        if node.bound <= self.cutoff:
            self.pruned_bound = max(self.pruned_bound, node.bound)
            return True
        return False

    def _push(self, node: Node) -> None:
        """Queue a node unless it is infeasible or pruned by its bound."""
        if is_infeasible(self.view, node.subproblem):
            node.embedding = NO_EMBEDDING
            node.bound = 0.0
        elif not self._prune(node):
            heapq.heappush(self.queue, (-node.bound, next(self.tie_breaker), node))

    def _expand(self, node: Node) -> None:
        """Tighten a node's bound by its relaxation, fix edges, and branch."""
        if self._prune(node):  # The incumbent may have improved since the node was queued.
            return
        subproblem = node.subproblem
        takes_none_or_all = (
            subproblem.count <= 0 or int(subproblem.undecided.sum()) <= subproblem.count
        )
        if takes_none_or_all:
            self._close_leaf(node)
            return

        # The SDP gives each edge a fraction, `share`, and its dual may give an embedding, `points`.
        relaxation = solve_relaxation(self.view, subproblem, self.cutoff, stop=self.should_stop)
        if relaxation is not None and relaxation.points is not None:
            embedding = self._store(relaxation.points)
            bound = self._bound(subproblem, embedding)
            if bound < node.bound:
                node.embedding = embedding
                node.bound = bound
            # Rounding the fractional selection may give a new incumbent.
            self.submit(kruskal_selection(self.view, subproblem, relaxation.share))
        if self._prune(node):
            return

        node = self._fix_by_reduced_cost(node)
        self._branch(node, None if relaxation is None else relaxation.share)

    def _close_leaf(self, node: Node) -> None:
        """Submit the only remaining selection of a node, and bound it by its own Fiedler vector."""
        view, subproblem = self.view, node.subproblem
        selected = subproblem.included.copy()
        if subproblem.count > 0:
            selected |= subproblem.undecided
        self.submit(selected)

        matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
        _, eigenvectors = np.linalg.eigh(matrix)
        node.embedding = self._store(eigenvectors[:, 1:2])
        node.bound = self._bound(subproblem, node.embedding)
        self.pruned_bound = max(self.pruned_bound, node.bound)

    def _fix_by_reduced_cost(self, node: Node) -> Node:
        """Decide the edges for which one of the two branches would be pruned at once.

        An edge's reduced cost is the loss in the node's bound if it is forced the other way. Each
        fixing adds a level to the tree. Return the deepest node, which has all these edges decided.
        """
        contribution = self.contributions[node.embedding]
        count = node.subproblem.count
        undecided = np.flatnonzero(node.subproblem.undecided)
        ranked = undecided[np.argsort(-contribution[undecided], kind="stable")]
        in_bound, outside = ranked[:count], ranked[count:]
        if not len(in_bound) or not len(outside):
            return node

        # Including an outside edge displaces the weakest edge that the bound counts. Excluding one
        # that the bound counts admits the strongest outside edge.
        loss_if_included = float(contribution[in_bound[-1]]) - contribution[outside]
        loss_if_excluded = contribution[in_bound] - float(contribution[outside[0]])
        gap = node.bound - self.cutoff
        for edge in outside[loss_if_included > gap].tolist():
            node = self._fix_edge(node, edge, exclude=True)
        for edge in in_bound[loss_if_excluded > gap].tolist():
            node = self._fix_edge(node, edge, exclude=False)
        return node

    def _children(self, node: Node, edge: int) -> tuple[Node, Node]:
        """Return the children with and without an edge, bounded by the node's embedding."""
        including, excluding = node.subproblem.with_edge(edge), node.subproblem.without(edge)
        return (
            Node(including, node.embedding, self._bound(including, node.embedding)),
            Node(excluding, node.embedding, self._bound(excluding, node.embedding)),
        )

    def _fix_edge(self, node: Node, edge: int, *, exclude: bool) -> Node:
        """Record a fixing as a branch with one pruned child; return the other child."""
        children = self._children(node, edge)
        # The first child includes the edge, so it is the one to prune if the edge is excluded.
        pruned, surviving = children if exclude else reversed(children)
        if not self._prune(pruned):
            return node  # With its rounding margin, the bound does not decide the edge after all.

        node.edge = edge
        node.children = children
        return surviving

    def _branch(self, node: Node, share: FloatArray | None) -> None:
        """Split a node on one edge; `share` holds the fractions of its relaxation, if solved."""
        undecided = np.flatnonzero(node.subproblem.undecided)
        if not len(undecided) or node.subproblem.count <= 0:
            self._push(node)  # One selection is left, so its next expansion closes it as a leaf.
            return

        if share is None:
            score = self.contributions[node.embedding][undecided]
        else:
            # Prefer the most fractional edge, weighted by its rate.
            fraction = share[undecided]
            score = self.view.max_rate[undecided] * fraction * (1 - fraction)

        node.edge = int(undecided[score.argmax()])
        node.children = self._children(node, node.edge)
        for child in node.children:
            self._push(child)
