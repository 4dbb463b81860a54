"""Branch and bound over choices of edges, whose tree of cases proves what it found.

Every case is bounded by points: those of the case above it first, then those of its own relaxed
choice. What the points say of single edges decides many of them at once: an edge that cannot be
taken, or left out, without falling behind the best choice known is a case that is closed already.
"""

import heapq
import itertools
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian
from planner.models.gossip_rates.proofs.cases import (
    LEAF,
    NO_POINTS,
    Case,
    CaseTree,
    case_bound,
    first_case,
    is_hopeless,
    stretches,
)
from planner.models.gossip_rates.view import View
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.edge_choice.packing import packed_trees
from planner.solvers.gossip_rates.edge_choice.relaxation import relaxed
from planner.solvers.gossip_rates.edge_choice.swaps import (
    SMALL,
    around_centres,
    completed,
    grown,
    mixing,
    rehung,
    swapped,
)

MOST_NUMBERS = 400_000
"""Coordinates of points up to which the tree of cases is kept as a proof."""
SHORTLY = 0.9
"""Share of the time limit that the search may take; the rest is for checking its proof."""
SHAKEN = 4
"""Starts of the first choice in a random order, for each order by figures."""
TINY, EVERY_START = 12, 30
"""Workers above which trees are packed, and above which no other starts are worth their time."""
MANY, FEW = 10, 3
"""Starts, the best of all, that are bettered by swaps: in small networks, and in others."""
STEPS = (16, 128, 1024)
"""Eigenvectors that successive greedy passes compute at most; a finer pass takes longer."""


@dataclass(slots=True)
class Node:
    """A case in the tree, a leaf until it is branched."""

    case: Case
    points: int
    bound: float
    edge: int = LEAF
    children: tuple["Node", ...] = ()


@dataclass(slots=True)
class Search:
    """Best-first search; `best` is a mask of the best choice so far, `mixing` its lambda_2."""

    view: View
    run: Run
    report: Callable[["Search"], None]
    best: np.ndarray = field(default_factory=lambda: np.zeros(0, dtype=bool))
    mixing: float = 0.0
    improved: bool = False
    """Whether the best choice is a new one, nobody having been told."""
    top: float = np.inf
    """Bound of the choices that are neither queued nor closed."""
    tables: list[FloatArray] = field(default_factory=list)
    worths: list[FloatArray] = field(default_factory=list)
    queue: list[tuple[float, int, Node]] = field(default_factory=list)
    closed: float = 0.0
    """Largest bound of a case that is closed."""
    number: Iterator[int] = field(default_factory=itertools.count)

    def grow(self) -> None:
        """Offer a shortest-path tree at once, then the choices that greedy passes grow from it."""
        view, case = self.view, first_case(self.view)
        tree = next(packed_trees(view, self.run.rng("grow"), stop=lambda: True))
        if case.taken.any():
            joining = components(view.nodes, view.ends[case.taken]).max()
            tree = completed(view, replace(case, count=int(joining)), tree * view.most)
        self.offer(tree)
        spare = case.count - int((tree & case.open).sum())
        for steps in STEPS if spare > 0 else ():
            self.offer(grown(view, case, tree, steps, self.is_over))
            if steps >= spare or self.is_over():
                break

    def begin(self, points: FloatArray, share: FloatArray) -> Node:
        """Improve on `grow`, and return the case of all choices with points that bound them.

        `share` says how good each edge seems to be.
        """
        case = first_case(self.view)
        root = Node(case, self._store(points), 0.0)
        root.bound = self.top = self._bound(case, root.points)
        if not self.is_over():
            self._improve(case, [share * self.view.most, self.worths[0]])
        return root

    def go(self, root: Node) -> None:
        """Search all cases within the one of all choices."""
        self.top = 0.0
        self._push(root)
        while self.queue and not self.is_over():
            # While a case is open, its bound holds for it and for all that are queued.
            node = heapq.heappop(self.queue)[2]
            self.top = node.bound
            self._open(node)
            self.top = 0.0
            self.report(self)

    @property
    def bound(self) -> float:
        """What no choice exceeds."""
        left = -self.queue[0][0] if self.queue else 0.0
        return max(self.closed, self.top, left, self.mixing)

    @property
    def cut(self) -> float:
        """Cases that promise no more than this are closed."""
        return self.mixing * (1 + 0.5 * self.run.budget.gap)

    def offer(self, taken: np.ndarray, value: float | None = None) -> float:
        """Keep and report a choice if it is the best; return its lambda_2, `value` if given."""
        value = mixing(self.view, taken) if value is None else value
        if value > self.mixing or not len(self.best):
            self.best, self.mixing, self.improved = taken, value, True
            self.report(self)
        return value

    def better(self, case: Case, order: FloatArray) -> None:
        """Try one more start, the edges of high `order` first."""
        taken = completed(self.view, case, np.where(self.view.usable, order, 0.0))
        for found in swapped(self.view, case, taken, self.is_over):
            self.offer(*found)

    def tree(self, root: Node) -> CaseTree | None:
        """Return the tree as a proof, with the points that it needs; `None` if it is too large."""
        branch: list[int] = []
        place: list[int] = []
        tables: list[FloatArray] = []
        known: dict[int, int] = {}
        stack = [root]
        while stack:
            node = stack.pop()
            branch.append(node.edge)
            number = NO_POINTS
            if node.edge == LEAF and node.points != NO_POINTS:
                number = known.setdefault(node.points, len(known))
                if number == len(tables):
                    tables.append(self.tables[node.points])
            place.append(number)
            stack += reversed(node.children)
        width = max((table.shape[1] for table in tables), default=1)
        if width * self.view.nodes * len(tables) > MOST_NUMBERS:
            return None
        whole = [np.pad(table, ((0, 0), (0, width - table.shape[1]))) for table in tables]
        points = np.vstack([*whole, np.zeros((0, width))])
        return CaseTree(np.array(branch), np.array(place), points)

    def is_over(self) -> bool:
        """Return whether the search has used its share of the time, or should stop."""
        remaining, limit = self.run.remaining(), self.run.budget.time_limit
        late = limit is not None and remaining is not None and remaining < (1 - SHORTLY) * limit
        return late or self.run.stopping() is not None

    def _store(self, points: FloatArray) -> int:
        worth = stretches(self.view, points)
        assert worth is not None, "points of a relaxed choice do not coincide"
        self.tables.append(points)
        self.worths.append(worth)
        return len(self.tables) - 1

    def _bound(self, case: Case, points: int) -> float:
        return case_bound(case, self.worths[points], self.tables[points].size)

    def _push(self, node: Node) -> None:
        """Queue a case unless it is closed."""
        if is_hopeless(self.view, node.case):
            node.points, node.bound = NO_POINTS, 0.0
            return
        if node.bound <= self.cut:
            self.closed = max(self.closed, node.bound)
            return
        heapq.heappush(self.queue, (-node.bound, next(self.number), node))

    def _open(self, node: Node) -> None:
        """Bound a case by its own points, decide what edges they decide, and branch."""
        if node.bound <= self.cut:
            self.closed = max(self.closed, node.bound)
            return
        case = node.case
        if case.count <= 0 or int(case.open.sum()) <= case.count:
            self._single(node)
            return
        found = relaxed(self.view, case, self.cut, stop=self.is_over)
        if found is not None and found.points is not None:
            number = self._store(found.points)
            bound = self._bound(case, number)
            if bound < node.bound:
                node.points, node.bound = number, bound
            self.offer(completed(self.view, case, found.share))
        if node.bound <= self.cut:
            self.closed = max(self.closed, node.bound)
            return
        node = self._decided(node)
        share = None if found is None else found.share
        self._branch(node, share)

    def _single(self, node: Node) -> None:
        """Bound a case of one choice by its own eigenvector."""
        taken = node.case.taken | (node.case.open if node.case.count > 0 else False)
        self.offer(taken)
        matrix = dense_laplacian(self.view.nodes, self.view.ends[taken], self.view.most[taken])
        node.points = self._store(np.linalg.eigh(matrix)[1][:, 1:2])
        node.bound = self._bound(node.case, node.points)
        self.closed = max(self.closed, node.bound)

    def _decided(self, node: Node) -> Node:
        """Return the case in which all edges are decided that the points leave no choice of."""
        worth, case = self.worths[node.points], node.case
        edges = np.flatnonzero(case.open)
        order = edges[np.argsort(-worth[edges], kind="stable")]
        inside, outside = order[: case.count], order[case.count :]
        if not len(inside) or not len(outside):
            return node
        room = node.bound - self.cut
        last, first = float(worth[inside[-1]]), float(worth[outside[0]])
        for edge in outside[last - worth[outside] > room].tolist():
            node = self._close(node, edge, keep_out=True)
        for edge in inside[worth[inside] - first > room].tolist():
            node = self._close(node, edge, keep_out=False)
        return node

    def _close(self, node: Node, edge: int, *, keep_out: bool) -> Node:
        """Branch on an edge one of whose cases the points close; return the other case."""
        cases = node.case.with_edge(edge), node.case.without(edge)
        bounds = [self._bound(case, node.points) for case in cases]
        children = tuple(
            Node(case, node.points, bound) for case, bound in zip(cases, bounds, strict=True)
        )
        shut, left = children if keep_out else reversed(children)
        if shut.bound > self.cut:
            # Rounding: the edge is not decided after all.
            return node
        node.edge, node.children = edge, children
        self.closed = max(self.closed, shut.bound)
        return left

    def _branch(self, node: Node, share: FloatArray | None) -> None:
        edges = np.flatnonzero(node.case.open)
        if not len(edges) or node.case.count <= 0:
            self._push(node)
            return
        worth = self.worths[node.points][edges]
        # Heavy edges first, those above all of which the relaxed choice takes a part.
        part = None if share is None else share[edges]
        doubt = worth if part is None else self.view.most[edges] * part * (1 - part)
        edge = int(edges[doubt.argmax()])
        cases = node.case.with_edge(edge), node.case.without(edge)
        node.edge = edge
        node.children = tuple(
            Node(case, node.points, self._bound(case, node.points)) for case in cases
        )
        for child in node.children:
            self._push(child)

    def _improve(self, case: Case, orders: list[FloatArray]) -> None:
        """Offer choices that swaps do not better, begun in different orders."""
        rng = self.run.rng("select")
        is_tree = not case.taken.any() and case.count == self.view.nodes - 1
        packed = []
        if is_tree and self.view.nodes > TINY:
            trees = packed_trees(self.view, rng, self.is_over)
            packed = sorted(trees, key=lambda taken: -self.offer(taken))
        if packed and self.view.nodes > EVERY_START:
            self._swap(case, packed[: FEW if self.view.nodes <= SMALL else 1])
            return
        orders = [*orders, self.view.most]
        orders += [order * rng.random(len(order)) for order in orders for _ in range(SHAKEN)]
        starts = (
            completed(self.view, case, np.where(self.view.usable, weight, 0.0))
            for weight in [*around_centres(self.view), *orders]
        )
        self._swap(case, itertools.chain(packed or [self.best], starts))

    def _swap(self, case: Case, starts: Iterable[np.ndarray]) -> None:
        """Offer some choices, and what swaps make of the best of them."""
        is_small = self.view.nodes <= SMALL
        ranked = []
        for start in starts:
            if self.is_over():
                return
            taken = rehung(self.view, case, start, self.is_over)[0] if is_small else start
            ranked.append((self.offer(taken), taken))
        ranked.sort(key=lambda pair: -pair[0])
        for _, taken in ranked[: MANY if is_small else FEW]:
            for found in swapped(self.view, case, taken, self.is_over):
                self.offer(*found)
