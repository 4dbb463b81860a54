"""Best-first branch and bound for the k edges of maximum algebraic connectivity lambda_2.

Any embedding of the nodes bounds lambda_2 by a sum of contributions of the selected edges (the
Rayleigh quotient). A subproblem is bounded first by its parent's embedding, then by the dual of its
own SDP relaxation. Reduced-cost fixing decides the edges whose other branch would be pruned. The
tree, with an embedding at each leaf, is the certificate.
"""

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian
from planner.models.gossip_rates.proofs.branch_tree import (
    LEAF,
    NO_EMBEDDING,
    BranchTree,
    Subproblem,
    edge_contributions,
    is_infeasible,
    root_subproblem,
    subproblem_bound,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.edges.local_search import (
    SMALL_NODES,
    breadth_first_rankings,
    connectivity_of,
    greedy_augmentation,
    kruskal_selection,
    reattach_leaves,
    swap_search,
)
from planner.solvers.gossip_rates.search.edges.relaxation import solve_relaxation
from planner.solvers.gossip_rates.search.edges.tree_packing import packed_trees

MAX_CERTIFICATE_ENTRIES = 400_000
"""Embedding coordinates up to which the tree is stored as a certificate."""
SEARCH_TIME_SHARE = 0.9
"""Share of the time limit that the search may take; the rest is for checking its proof."""
RANDOM_STARTS = 4
"""Random perturbations of each edge ranking that start a local search."""
PACKING_ABOVE_NODES, ONLY_PACKING_ABOVE_NODES = 12, 30
"""Sizes above which tree packing is used, and above which it replaces the other starts."""
STARTS_IF_SMALL, STARTS_IF_LARGE = 10, 3
"""Number of the best starts that are improved by edge swaps."""
GREEDY_STEPS = (16, 128, 1024)
"""Eigenvectors that successive greedy passes compute at most; a finer pass takes longer."""


@dataclass(slots=True)
class Node:
    """A node of the search tree; `embedding` indexes the embedding that gives its bound."""

    subproblem: Subproblem
    embedding: int
    bound: float
    edge: int = LEAF
    children: tuple["Node", ...] = ()


@dataclass(slots=True)
class EdgeBranchAndBound:
    """The search state; `best` is the edge mask of the incumbent, `connectivity` its lambda_2."""

    view: NetworkView
    run: Run
    report: Callable[["EdgeBranchAndBound"], None]
    best: np.ndarray = field(default_factory=lambda: np.zeros(0, dtype=bool))
    connectivity: float = 0.0
    improved: bool = False
    """Whether the incumbent has changed since it was last reported."""
    active_bound: float = np.inf
    """Bound of the subproblem in progress, which is neither queued nor pruned."""
    embeddings: list[FloatArray] = field(default_factory=list)
    contributions: list[FloatArray] = field(default_factory=list)
    queue: list[tuple[float, int, Node]] = field(default_factory=list)
    pruned_bound: float = 0.0
    """Largest bound of a pruned subproblem."""
    tie_breaker: Iterator[int] = field(default_factory=itertools.count)

    def run_greedy(self) -> None:
        """Submit a shortest-path tree, then its greedy augmentations in ever smaller batches."""
        view, subproblem = self.view, root_subproblem(self.view)
        tree = next(packed_trees(view, self.run.rng("grow"), stop=lambda: True))
        if subproblem.included.any():
            joining = components(view.nodes, view.ends[subproblem.included]).max()
            tree = kruskal_selection(
                view, replace(subproblem, count=int(joining)), tree * view.max_rate
            )
        self.submit(tree)
        spare = subproblem.count - int((tree & subproblem.undecided).sum())
        for steps in GREEDY_STEPS if spare > 0 else ():
            self.submit(greedy_augmentation(view, subproblem, tree, steps, self.should_stop))
            if steps >= spare or self.should_stop():
                break

    def make_root(self, points: FloatArray, share: FloatArray) -> Node:
        """Return the root, bounded by `points`, after a multi-start local search.

        `share` ranks the edges for that search, shape (m,).
        """
        subproblem = root_subproblem(self.view)
        root = Node(subproblem, self._store(points), 0.0)
        root.bound = self.active_bound = self._bound(subproblem, root.embedding)
        if not self.should_stop():
            self._multi_start(subproblem, [share * self.view.max_rate, self.contributions[0]])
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
        queued = -self.queue[0][0] if self.queue else 0.0
        return max(self.pruned_bound, self.active_bound, queued, self.connectivity)

    @property
    def cutoff(self) -> float:
        """The bound at or below which a subproblem is pruned."""
        return self.connectivity * (1 + 0.5 * self.run.budget.gap)

    def submit(self, selected: np.ndarray, value: float | None = None) -> float:
        """Keep and report a selection if it is the best; return its lambda_2 (`value`)."""
        value = connectivity_of(self.view, selected) if value is None else value
        if value > self.connectivity or not len(self.best):
            self.best, self.connectivity, self.improved = selected, value, True
            self.report(self)
        return value

    def search_from(self, subproblem: Subproblem, order: FloatArray) -> None:
        """Run a local search from the selection that prefers edges of high `order`."""
        selected = kruskal_selection(self.view, subproblem, np.where(self.view.usable, order, 0.0))
        for improved in swap_search(self.view, subproblem, selected, self.should_stop):
            self.submit(*improved)

    def tree(self, root: Node) -> BranchTree | None:
        """Return the tree in preorder with its leaves' embeddings; `None` if it is too large."""
        branch: list[int] = []
        leaf_embedding: list[int] = []
        embeddings: list[FloatArray] = []
        known: dict[int, int] = {}
        stack = [root]
        while stack:
            node = stack.pop()
            branch.append(node.edge)
            index = NO_EMBEDDING
            if node.edge == LEAF and node.embedding != NO_EMBEDDING:
                index = known.setdefault(node.embedding, len(known))
                if index == len(embeddings):
                    embeddings.append(self.embeddings[node.embedding])
            leaf_embedding.append(index)
            stack += reversed(node.children)
        width = max((embedding.shape[1] for embedding in embeddings), default=1)
        if width * self.view.nodes * len(embeddings) > MAX_CERTIFICATE_ENTRIES:
            return None
        padded = [
            np.pad(embedding, ((0, 0), (0, width - embedding.shape[1]))) for embedding in embeddings
        ]
        points = np.vstack([*padded, np.zeros((0, width))])
        return BranchTree(np.array(branch), np.array(leaf_embedding), points)

    def should_stop(self) -> bool:
        """Return whether the search has used its share of the time, or should stop."""
        remaining, limit = self.run.remaining(), self.run.budget.time_limit
        late = (
            limit is not None
            and remaining is not None
            and remaining < (1 - SEARCH_TIME_SHARE) * limit
        )
        return late or self.run.stopping() is not None

    def _store(self, points: FloatArray) -> int:
        contribution = edge_contributions(self.view, points)
        assert contribution is not None, "points of a relaxed choice do not coincide"
        self.embeddings.append(points)
        self.contributions.append(contribution)
        return len(self.embeddings) - 1

    def _bound(self, subproblem: Subproblem, embedding: int) -> float:
        return subproblem_bound(
            subproblem, self.contributions[embedding], self.embeddings[embedding].size
        )

    def _push(self, node: Node) -> None:
        """Queue a node unless it is infeasible or pruned by its bound."""
        if is_infeasible(self.view, node.subproblem):
            node.embedding, node.bound = NO_EMBEDDING, 0.0
            return
        if node.bound <= self.cutoff:
            self.pruned_bound = max(self.pruned_bound, node.bound)
            return
        heapq.heappush(self.queue, (-node.bound, next(self.tie_breaker), node))

    def _expand(self, node: Node) -> None:
        """Tighten a node's bound by its relaxation, round that, fix edges, and branch."""
        if node.bound <= self.cutoff:
            self.pruned_bound = max(self.pruned_bound, node.bound)
            return
        subproblem = node.subproblem
        if subproblem.count <= 0 or int(subproblem.undecided.sum()) <= subproblem.count:
            self._close_leaf(node)
            return
        relaxation = solve_relaxation(self.view, subproblem, self.cutoff, stop=self.should_stop)
        if relaxation is not None and relaxation.points is not None:
            index = self._store(relaxation.points)
            bound = self._bound(subproblem, index)
            if bound < node.bound:
                node.embedding, node.bound = index, bound
            self.submit(kruskal_selection(self.view, subproblem, relaxation.share))
        if node.bound <= self.cutoff:
            self.pruned_bound = max(self.pruned_bound, node.bound)
            return
        node = self._fix_by_reduced_cost(node)
        share = None if relaxation is None else relaxation.share
        self._branch(node, share)

    def _close_leaf(self, node: Node) -> None:
        """Bound a fully determined selection by its own Fiedler vector."""
        selected = node.subproblem.included | (
            node.subproblem.undecided if node.subproblem.count > 0 else False
        )
        self.submit(selected)
        matrix = dense_laplacian(
            self.view.nodes, self.view.ends[selected], self.view.max_rate[selected]
        )
        node.embedding = self._store(np.linalg.eigh(matrix)[1][:, 1:2])
        node.bound = self._bound(node.subproblem, node.embedding)
        self.pruned_bound = max(self.pruned_bound, node.bound)

    def _fix_by_reduced_cost(self, node: Node) -> Node:
        """Fix every edge whose reduced cost exceeds the gap; return the remaining descendant."""
        contribution, subproblem = self.contributions[node.embedding], node.subproblem
        edges = np.flatnonzero(subproblem.undecided)
        order = edges[np.argsort(-contribution[edges], kind="stable")]
        inside, outside = order[: subproblem.count], order[subproblem.count :]
        if not len(inside) or not len(outside):
            return node
        gap = node.bound - self.cutoff
        weakest_inside = float(contribution[inside[-1]])
        strongest_outside = float(contribution[outside[0]])
        for edge in outside[weakest_inside - contribution[outside] > gap].tolist():
            node = self._fix_edge(node, edge, exclude=True)
        for edge in inside[contribution[inside] - strongest_outside > gap].tolist():
            node = self._fix_edge(node, edge, exclude=False)
        return node

    def _fix_edge(self, node: Node, edge: int, *, exclude: bool) -> Node:
        """Record a fixing as a branch with one pruned child; return the other child."""
        subproblems = node.subproblem.with_edge(edge), node.subproblem.without(edge)
        bounds = [self._bound(subproblem, node.embedding) for subproblem in subproblems]
        children = tuple(
            Node(subproblem, node.embedding, bound)
            for subproblem, bound in zip(subproblems, bounds, strict=True)
        )
        pruned, surviving = children if exclude else reversed(children)
        if pruned.bound > self.cutoff:
            # Rounding: the edge is not decided after all.
            return node
        node.edge, node.children = edge, children
        self.pruned_bound = max(self.pruned_bound, pruned.bound)
        return surviving

    def _branch(self, node: Node, share: FloatArray | None) -> None:
        edges = np.flatnonzero(node.subproblem.undecided)
        if not len(edges) or node.subproblem.count <= 0:
            self._push(node)
            return
        contribution = self.contributions[node.embedding][edges]
        # Branch on the most fractional edge, weighted by its rate.
        fraction = None if share is None else share[edges]
        score = (
            contribution
            if fraction is None
            else self.view.max_rate[edges] * fraction * (1 - fraction)
        )
        edge = int(edges[score.argmax()])
        subproblems = node.subproblem.with_edge(edge), node.subproblem.without(edge)
        node.edge = edge
        node.children = tuple(
            Node(subproblem, node.embedding, self._bound(subproblem, node.embedding))
            for subproblem in subproblems
        )
        for child in node.children:
            self._push(child)

    def _multi_start(self, subproblem: Subproblem, orders: list[FloatArray]) -> None:
        """Run local searches from packed trees and from greedy selections by several rankings."""
        rng = self.run.rng("select")
        is_tree = not subproblem.included.any() and subproblem.count == self.view.nodes - 1
        packed = []
        if is_tree and self.view.nodes > PACKING_ABOVE_NODES:
            trees = packed_trees(self.view, rng, self.should_stop)
            packed = sorted(trees, key=lambda selected: -self.submit(selected))
        if packed and self.view.nodes > ONLY_PACKING_ABOVE_NODES:
            self._improve_by_swaps(
                subproblem, packed[: STARTS_IF_LARGE if self.view.nodes <= SMALL_NODES else 1]
            )
            return
        orders = [*orders, self.view.max_rate]
        orders += [order * rng.random(len(order)) for order in orders for _ in range(RANDOM_STARTS)]
        starts = (
            kruskal_selection(self.view, subproblem, np.where(self.view.usable, weight, 0.0))
            for weight in [*breadth_first_rankings(self.view), *orders]
        )
        self._improve_by_swaps(subproblem, itertools.chain(packed or [self.best], starts))

    def _improve_by_swaps(self, subproblem: Subproblem, starts: Iterable[np.ndarray]) -> None:
        """Submit the starts, and improve the best of them by edge swaps."""
        is_small = self.view.nodes <= SMALL_NODES
        ranked = []
        for start in starts:
            if self.should_stop():
                return
            selected = (
                reattach_leaves(self.view, subproblem, start, self.should_stop)[0]
                if is_small
                else start
            )
            ranked.append((self.submit(selected), selected))
        ranked.sort(key=lambda pair: -pair[0])
        for _, selected in ranked[: STARTS_IF_SMALL if is_small else STARTS_IF_LARGE]:
            for improved in swap_search(self.view, subproblem, selected, self.should_stop):
                self.submit(*improved)
