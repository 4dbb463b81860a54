"""The spanning tree of maximum algebraic connectivity lambda_2, by depth-first branch and bound.

The solver and the certificate check both grow a forest edge by edge, with three pruning rules:

- Cut bound: a tree edge of weight w with s nodes on one side gives lambda_2 <= n w / (s (n - s)).
  The forest's components at its two ends limit the range of s.
- Subtree bound: lambda_2 of a tree is at most that of any subtree, whose Fiedler vector extends by
  constants with the same energy and a larger norm.
- Fail first: branching is on the component with the fewest candidate edges.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import CheckedBound, Violation
from planner.models.base.refusals import refused
from planner.models.base.rounding import upper
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian
from planner.models.gossip_rates.proofs.certificate import TreesCertificate
from planner.models.gossip_rates.view import NetworkView

MIN_IMPROVEMENT = 1e-9
"""Relative improvement that counts; trees within it of the best are not sought."""

MAX_NODES_VISITED = 1_000_000
"""Work limit: forests visited times the number of nodes."""


@dataclass
class SpanningTreeSearch:
    """Depth-first search; `best` holds the edges of the best tree so far."""

    nodes: int
    ends: IntArray
    weight: FloatArray
    stop: Callable[[], bool] = lambda: False
    best: IntArray = field(default_factory=lambda: np.zeros(0, dtype=np.int64))
    cutoff: float = 0.0
    """lambda_2 that a tree must exceed to be found."""
    margin: float = 0.0
    """Rounding margin: a tree this far below the cutoff still counts as exceeding it."""
    max_visits: int | None = None
    visited: int = 0
    complete: bool = True

    @property
    def rounding(self) -> float:
        """How far off a computed eigenvalue may be: some units in the last place of the norm."""
        return 16 * self.nodes * math.ulp(1.0) * float(self.weight.max())

    def run(self, view: NetworkView) -> None:
        """Search all trees of usable edges that hold those with a minimum rate."""
        forced = np.flatnonzero((view.min_rate > 0) & view.usable).tolist()
        allowed = np.flatnonzero((view.min_rate <= 0) & view.usable).tolist()
        self.pairs = [tuple(pair) for pair in self.ends.tolist()]
        self._visit(forced, sorted(allowed, key=lambda edge: -self.weight[edge]))

    def _update_best(self, chosen: list[int]) -> None:
        if len(chosen) == self.nodes - 1:
            connectivity = self._connectivity(chosen, list(range(self.nodes)))
            if connectivity + self.margin > self.cutoff * (1 + MIN_IMPROVEMENT):
                # Within the margin, a tree may lie below the cutoff, which must never decrease.
                self.cutoff = max(self.cutoff, connectivity)
                self.best = np.array(sorted(chosen), dtype=np.int64)

    def _visit(self, chosen: list[int], candidates: list[int]) -> None:
        """Extend the forest by each candidate edge of its most constrained component."""
        self.visited += 1
        if len(chosen) == self.nodes - 1:
            self._update_best(chosen)
            return
        label = self._labels(chosen)
        candidates = [edge for edge in candidates if self._is_candidate(edge, label)]
        branches = self._branching_edges(label, candidates)
        for edge in branches:
            if self.stop() or self.visited == self.max_visits:
                self.complete = False
            if not self.complete:
                return
            candidates = [other for other in candidates if other != edge]
            grown = [*chosen, edge]
            if self._is_candidate(edge, label) and self._may_exceed(grown, edge):
                self._visit(grown, candidates)

    def _branching_edges(self, label: list[int], candidates: list[int]) -> list[int]:
        """Return the candidate edges of the component that has the fewest."""
        outgoing: dict[int, list[int]] = {component: [] for component in label}
        for edge in candidates:
            for node in self.pairs[edge]:
                outgoing[label[node]].append(edge)
        return min(outgoing.values(), key=len)

    def _is_candidate(self, edge: int, label: list[int]) -> bool:
        """Return whether an edge joins two components and passes the cut bound."""
        a, b = (label[node] for node in self.pairs[edge])
        if a == b:
            return False
        sides = min(s * (self.nodes - s) for s in (label.count(a), label.count(b)))
        return float(self.weight[edge]) * self.nodes > self.cutoff * (1 + MIN_IMPROVEMENT) * sides

    def _may_exceed(self, chosen: list[int], edge: int) -> bool:
        """Return whether the component of the new edge passes the cut and subtree bounds."""
        cutoff = self.cutoff * (1 + MIN_IMPROVEMENT)
        label = self._labels(chosen)
        component = label[self.pairs[edge][0]]
        members = [node for node in range(self.nodes) if label[node] == component]
        subtree = [e for e in chosen if label[self.pairs[e][0]] == component]
        for cut in subtree:
            rest = self._labels([e for e in subtree if e != cut])
            a, b = (rest.count(rest[node]) for node in self.pairs[cut])
            sides = min(a * (self.nodes - a), b * (self.nodes - b))
            if float(self.weight[cut]) * self.nodes <= cutoff * sides:
                return False
        return self._connectivity(subtree, members) + self.rounding > cutoff

    def _connectivity(self, chosen: list[int], members: list[int]) -> float:
        index = {node: k for k, node in enumerate(members)}
        ends = np.array([[index[a], index[b]] for a, b in (self.pairs[e] for e in chosen)])
        matrix = dense_laplacian(len(members), ends, self.weight[chosen])
        return float(np.linalg.eigvalsh(matrix)[1])

    def _labels(self, chosen: list[int]) -> list[int]:
        """Return a label of the tree that each node belongs to."""
        label = list(range(self.nodes))
        for edge in chosen:
            a, b = (label[node] for node in self.pairs[edge])
            if a != b:
                label = [a if x == b else x for x in label]
        return label


def wants_tree(view: NetworkView) -> bool:
    """Return whether the edges to choose are just enough to connect the network."""
    fixed = np.flatnonzero((view.min_rate > 0) & view.usable)
    component_count = int(components(view.nodes, view.ends[fixed]).max()) + 1
    return len(fixed) == view.nodes - component_count and view.max_edges == component_count - 1


def tree_search(view: NetworkView, cutoff: float) -> SpanningTreeSearch:
    """Return a search, not yet run, for spanning trees whose lambda_2 exceeds `cutoff`."""
    weight = np.where(view.usable, view.max_rate, 0.0)
    visits = MAX_NODES_VISITED // view.nodes
    return SpanningTreeSearch(view.nodes, view.ends, weight, cutoff=cutoff, max_visits=visits)


def check_trees(view: NetworkView, proof: TreesCertificate) -> CheckedBound:
    """Verify by enumeration that no spanning tree exceeds the claimed bound.

    If one does, return the true optimum as the bound, with the violation `certificate-value`.
    """
    if view.objective != "edge_selection" or not wants_tree(view):
        return refused("certificate-kind", "`trees` bounds the choice of a spanning tree")
    if not (math.isfinite(proof.value) and proof.value > 0):
        return refused("certificate-value", f"value: claimed {proof.value!r}")
    search = tree_search(view, proof.value / (1 + MIN_IMPROVEMENT))
    search.margin = search.rounding
    search.run(view)
    if not search.complete:
        return refused("certificate-kind", f"more than {search.max_visits:,} forests to enumerate")
    if len(search.best):
        # The search went on from that tree to the best one, which is a bound itself.
        bound = upper(search.cutoff * (1 + MIN_IMPROVEMENT) + search.rounding, 4)
        where = f"value: claimed {proof.value!r}, and a tree has {search.cutoff!r}"
        violation = Violation(code="certificate-value", constraint="certificate", where=where)
        return CheckedBound(
            bounds={view.objective: bound}, source="enumeration", violations=(violation,)
        )
    return CheckedBound(bounds={view.objective: proof.value}, source="enumeration")
