"""Good choices of edges at once: heaviest shares first or greedy growth, then swaps."""

from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler, lowest_vectors
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian, node_sums
from planner.models.gossip_rates.proofs.cases import Case
from planner.models.gossip_rates.view import View

ENOUGH = 1e-9
"""Relative improvement below which a swap counts as none."""
MOST_SWAPS = 2_000
"""Swaps that are tried before a choice counts as one that none betters."""
SMALL = 100
"""Nodes up to which a swap takes well below a millisecond; beyond, fewer are tried."""
INSIDE, OUTSIDE = 500, 2_000
"""Edges taken that the second eigenvector values least, and others that it values most."""
TOGETHER = 100
"""Swaps in a small network that are looked at together, the best of which is taken."""
CENTRES = 30
"""Workers that choices are grown around."""
ROUGHLY = 1e-3
"""Relative tolerance of an eigenvector that only ranks edges."""


def slowest(view: View, taken: np.ndarray) -> tuple[float, FloatArray]:
    """Return lambda_2 of the edges taken, each at its most rate, and its vector."""
    if view.nodes > SMALL:
        return fiedler(view.nodes, view.ends[taken], view.most[taken])
    matrix = dense_laplacian(view.nodes, view.ends[taken], view.most[taken])
    values, vectors = np.linalg.eigh(matrix)
    return float(values[1]), vectors[:, 1]


def mixing(view: View, taken: np.ndarray) -> float:
    """Return lambda_2 of the edges taken, each at its most rate."""
    if view.nodes > SMALL:
        return slowest(view, taken)[0]
    matrix = dense_laplacian(view.nodes, view.ends[taken], view.most[taken])
    return float(np.linalg.eigvalsh(matrix)[1])


def around_centres(view: View) -> list[FloatArray]:
    """Return orders of edges that grow a choice around each of the workers with the fastest edges.

    Where every pair may exchange these are stars, the best trees of equal rates.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    rate = np.where(view.usable, view.most, 0.0)
    load = node_sums(view.nodes, view.ends, rate)
    centre = np.argsort(-load, kind="stable")[:CENTRES]
    ends = view.ends[view.usable]
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((np.ones(len(ends)), (ends[:, 0], ends[:, 1])), shape=shape)
    depth = csgraph.dijkstra(graph, directed=False, indices=centre, unweighted=True)
    far = depth[:, view.ends].sum(axis=2)
    # Positive, as forbidden edges have an order of zero.
    return list(2 * view.nodes + 1 - far + 0.5 * rate / float(rate.max()))


def completed(view: View, case: Case, order: FloatArray) -> np.ndarray:
    """Return a choice of the case, a mask: edges of high `order` first, joining ones before."""
    taken, left = case.taken.copy(), case.count
    label = components(view.nodes, view.ends[taken])
    ranked = np.flatnonzero(case.open)[np.argsort(-order[case.open], kind="stable")].tolist()
    pieces = int(label.max()) + 1
    for edge in ranked:
        if left <= 0 or pieces == 1:
            break
        a, b = label[view.ends[edge]].tolist()
        if a != b:
            taken[edge], left, pieces = True, left - 1, pieces - 1
            label[label == b] = a
    for edge in ranked:
        if left <= 0:
            break
        if not taken[edge]:
            taken[edge], left = True, left - 1
    return taken


def grown(
    view: View, case: Case, tree: np.ndarray, steps: int, stop: Callable[[], bool]
) -> np.ndarray:
    """Return a choice of the case that contains a connected `tree`; both are masks, (m,).

    Each of at most `steps` steps adds the edges that the Fiedler vector stretches most. On `stop`,
    the last vector chooses all remaining edges.
    """
    taken = tree.copy()
    left = min(case.count - int((tree & case.open).sum()), int((case.open & ~tree).sum()))
    batch = -(-left // steps)
    while left > 0:
        if view.nodes > SMALL:
            vector = lowest_vectors(view.nodes, view.ends[taken], view.most[taken], 1, ROUGHLY)[1]
        else:
            vector = slowest(view, taken)[1]
        free = np.flatnonzero(case.open & ~taken)
        i, j = view.ends[free].T
        worth = view.most[free] * (vector[i] - vector[j]).ravel() ** 2
        count = left if stop() else min(batch, left)
        taken[free[np.argpartition(-worth, count - 1)[:count]]] = True
        left -= count
    return taken


def swapped(
    view: View, case: Case, taken: np.ndarray, stop: Callable[[], bool]
) -> Iterator[tuple[np.ndarray, float]]:
    """Yield a choice and its lambda_2, then ever better ones until no swap of two edges helps.

    Swaps are tried in the order of what the second eigenvector promises of them.
    """
    found: tuple[np.ndarray, float] | None = (taken, mixing(view, taken))
    while found is not None:
        yield found
        found = None if stop() else _better(view, case, *found, stop)


def rehung(
    view: View, case: Case, taken: np.ndarray, stop: Callable[[], bool]
) -> tuple[np.ndarray, float]:
    """Return a choice in which no worker of a single edge is better off, and its lambda_2."""
    best, idle, node = mixing(view, taken), 0, 0
    around = [np.flatnonzero((view.ends == place).any(axis=1)) for place in range(view.nodes)]
    while idle < view.nodes and not stop():
        own = around[node]
        held, free = own[taken[own]], own[case.open[own] & ~taken[own]]
        node, idle = (node + 1) % view.nodes, idle + 1
        if len(held) != 1 or not case.open[held[0]] or not len(free):
            continue
        values = _swaps(view, taken, np.repeat(held, len(free)), free)
        place = int(values.argmax())
        if values[place] > best * (1 + ENOUGH):
            taken, best, idle = taken.copy(), float(values[place]), 0
            taken[held[0]], taken[free[place]] = False, True
    return taken, best


def _better(
    view: View, case: Case, taken: np.ndarray, best: float, stop: Callable[[], bool]
) -> tuple[np.ndarray, float] | None:
    vector = slowest(view, taken)[1]
    i, j = view.ends.T
    worth = np.where(view.usable, view.most, 0.0) * (vector[i] - vector[j]) ** 2
    inside = np.flatnonzero(taken & case.open)
    outside = np.flatnonzero(~taken & case.open)
    inside = inside[np.argsort(worth[inside], kind="stable")[:INSIDE]]
    outside = outside[np.argsort(-worth[outside], kind="stable")[:OUTSIDE]]
    most = max(20, MOST_SWAPS * SMALL // max(SMALL, view.nodes))
    gain = worth[outside][None, :] - worth[inside][:, None]
    # Only what the vector finds better can be better: lambda_2 is at most what it says.
    order = np.argsort(-gain, axis=None)[:most]
    order = order[gain.flat[order] > 0]
    size = TOGETHER if view.nodes <= SMALL else 1
    for start in range(0, len(order), size):
        if stop():
            return None
        row, column = np.divmod(order[start : start + size], len(outside))
        values = _swaps(view, taken, inside[row], outside[column])
        place = int(values.argmax())
        if values[place] > best * (1 + ENOUGH):
            trial = taken.copy()
            trial[inside[row[place]]], trial[outside[column[place]]] = False, True
            return trial, float(values[place])
    return None


def _swaps(view: View, taken: np.ndarray, less: IntArray, more: IntArray) -> FloatArray:
    """Return lambda_2 after each of some swaps, of one edge taken and one that is not."""
    if view.nodes > SMALL:
        trial = taken.copy()
        trial[less], trial[more] = False, True
        return np.array([mixing(view, trial)])
    matrix = dense_laplacian(view.nodes, view.ends[taken], view.most[taken])
    trials, place = np.tile(matrix, (len(less), 1, 1)), np.arange(len(less))
    for edges, sign in ((less, -1), (more, 1)):
        (i, j), rate = view.ends[edges].T, sign * view.most[edges]
        for a, b, change in ((i, i, rate), (j, j, rate), (i, j, -rate), (j, i, -rate)):
            trials[place, a, b] += change
    return np.asarray(np.linalg.eigvalsh(trials)[:, 1], dtype=np.float64)
