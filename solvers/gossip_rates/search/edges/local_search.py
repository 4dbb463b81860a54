"""Greedy construction and edge-swap local search for maximum algebraic connectivity lambda_2.

With v the Fiedler vector, edge (i, j) of rate w changes lambda_2 by w (v_i - v_j)^2 to first order
(Ghosh and Boyd 2006). This score ranks both additions and swaps. A selection is a mask of shape
(m,), whose edges run at their maximum rates.
"""

from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler, lowest_vectors
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian, node_sums
from planner.models.gossip_rates.proofs.branch_tree import Subproblem
from planner.models.gossip_rates.view import NetworkView

MIN_IMPROVEMENT = 1e-9
"""Relative improvement below which a swap counts as none."""
MAX_SWAPS = 2_000
"""Swaps that are tried before a selection counts as a local optimum."""
MIN_SWAPS = 20
SMALL_NODES = 100
"""Nodes up to which a swap takes well below a millisecond; beyond, fewer are tried."""
REMOVAL_CANDIDATES, ADDITION_CANDIDATES = 500, 2_000
"""Selected edges of lowest score, and other edges of highest score, that swaps may use."""
SWAP_BATCH = 100
"""Swaps that are evaluated at once on a small graph; the best one is applied."""
CENTRES = 30
"""Number of roots of breadth-first rankings."""
RANKING_TOLERANCE = 1e-3
"""Relative tolerance of an eigenvector that only ranks edges."""


def fiedler_pair(view: NetworkView, selected: np.ndarray) -> tuple[float, FloatArray]:
    """Return lambda_2 and the Fiedler vector of a selection."""
    if view.nodes > SMALL_NODES:
        return fiedler(view.nodes, view.ends[selected], view.max_rate[selected])
    matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
    values, vectors = np.linalg.eigh(matrix)
    return float(values[1]), vectors[:, 1]


def connectivity_of(view: NetworkView, selected: np.ndarray) -> float:
    """Return lambda_2 of a selection."""
    if view.nodes > SMALL_NODES:
        return fiedler_pair(view, selected)[0]
    matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
    return float(np.linalg.eigvalsh(matrix)[1])


def breadth_first_rankings(view: NetworkView) -> list[FloatArray]:
    """Return edge priorities by distance from each of the nodes of highest weighted degree.

    On a complete graph they yield stars, which are the optimal trees at equal rates.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    rate = np.where(view.usable, view.max_rate, 0.0)
    load = node_sums(view.nodes, view.ends, rate)
    centre = np.argsort(-load, kind="stable")[:CENTRES]
    ends = view.ends[view.usable]
    shape = (view.nodes, view.nodes)
    graph = sparse.csr_array((np.ones(len(ends)), (ends[:, 0], ends[:, 1])), shape=shape)
    depth = csgraph.dijkstra(graph, directed=False, indices=centre, unweighted=True)
    edge_depth = depth[:, view.ends].sum(axis=2)
    # Positive, as forbidden edges have an order of zero.
    return list(2 * view.nodes + 1 - edge_depth + 0.5 * rate / float(rate.max()))


def kruskal_selection(view: NetworkView, subproblem: Subproblem, order: FloatArray) -> np.ndarray:
    """Connect the graph by Kruskal's algorithm on decreasing `order`, then fill the budget."""
    selected, remaining = subproblem.included.copy(), subproblem.count
    label = components(view.nodes, view.ends[selected])
    ranked = np.flatnonzero(subproblem.undecided)[
        np.argsort(-order[subproblem.undecided], kind="stable")
    ].tolist()
    component_count = int(label.max()) + 1
    for edge in ranked:
        if remaining <= 0 or component_count == 1:
            break
        a, b = label[view.ends[edge]].tolist()
        if a != b:
            selected[edge], remaining, component_count = True, remaining - 1, component_count - 1
            label[label == b] = a
    for edge in ranked:
        if remaining <= 0:
            break
        if not selected[edge]:
            selected[edge], remaining = True, remaining - 1
    return selected


def greedy_augmentation(
    view: NetworkView,
    subproblem: Subproblem,
    tree: np.ndarray,
    steps: int,
    stop: Callable[[], bool],
) -> np.ndarray:
    """Return a connected `tree`, augmented greedily up to the edge budget.

    Each of at most `steps` steps adds the edges that the Fiedler vector stretches most. On `stop`,
    the last vector chooses all remaining edges.
    """
    selected = tree.copy()
    remaining = min(
        subproblem.count - int((tree & subproblem.undecided).sum()),
        int((subproblem.undecided & ~tree).sum()),
    )
    batch = -(-remaining // steps)
    while remaining > 0:
        if view.nodes > SMALL_NODES:
            vector = lowest_vectors(
                view.nodes, view.ends[selected], view.max_rate[selected], 1, RANKING_TOLERANCE
            )[1]
        else:
            vector = fiedler_pair(view, selected)[1]
        free = np.flatnonzero(subproblem.undecided & ~selected)
        i, j = view.ends[free].T
        score = view.max_rate[free] * (vector[i] - vector[j]).ravel() ** 2
        count = remaining if stop() else min(batch, remaining)
        selected[free[np.argpartition(-score, count - 1)[:count]]] = True
        remaining -= count
    return selected


def swap_search(
    view: NetworkView, subproblem: Subproblem, selected: np.ndarray, stop: Callable[[], bool]
) -> Iterator[tuple[np.ndarray, float]]:
    """Yield a selection and its lambda_2, then each improvement until no swap helps."""
    current: tuple[np.ndarray, float] | None = (selected, connectivity_of(view, selected))
    while current is not None:
        yield current
        current = None if stop() else _improving_swap(view, subproblem, *current, stop)


def reattach_leaves(
    view: NetworkView, subproblem: Subproblem, selected: np.ndarray, stop: Callable[[], bool]
) -> tuple[np.ndarray, float]:
    """Move leaves to their best neighbours until none gains; return selection and lambda_2."""
    best, stalled, node = connectivity_of(view, selected), 0, 0
    incident = [np.flatnonzero((view.ends == index).any(axis=1)) for index in range(view.nodes)]
    while stalled < view.nodes and not stop():
        edges = incident[node]
        attached = edges[selected[edges]]
        free = edges[subproblem.undecided[edges] & ~selected[edges]]
        node, stalled = (node + 1) % view.nodes, stalled + 1
        if len(attached) != 1 or not subproblem.undecided[attached[0]] or not len(free):
            continue
        values = _evaluate_swaps(view, selected, np.repeat(attached, len(free)), free)
        index = int(values.argmax())
        if values[index] > best * (1 + MIN_IMPROVEMENT):
            selected, best, stalled = selected.copy(), float(values[index]), 0
            selected[attached[0]], selected[free[index]] = False, True
    return selected, best


def _improving_swap(
    view: NetworkView,
    subproblem: Subproblem,
    selected: np.ndarray,
    best: float,
    stop: Callable[[], bool],
) -> tuple[np.ndarray, float] | None:
    """Return a better selection one swap away and its lambda_2, or `None`."""
    vector = fiedler_pair(view, selected)[1]
    i, j = view.ends.T
    score = np.where(view.usable, view.max_rate, 0.0) * (vector[i] - vector[j]) ** 2
    inside = np.flatnonzero(selected & subproblem.undecided)
    outside = np.flatnonzero(~selected & subproblem.undecided)
    inside = inside[np.argsort(score[inside], kind="stable")[:REMOVAL_CANDIDATES]]
    outside = outside[np.argsort(-score[outside], kind="stable")[:ADDITION_CANDIDATES]]
    max_swaps = max(MIN_SWAPS, MAX_SWAPS * SMALL_NODES // max(SMALL_NODES, view.nodes))
    gain = score[outside][None, :] - score[inside][:, None]
    # The Rayleigh quotient bounds lambda_2, so a swap without first-order gain cannot help.
    order = np.argsort(-gain, axis=None)[:max_swaps]
    order = order[gain.flat[order] > 0]
    size = SWAP_BATCH if view.nodes <= SMALL_NODES else 1
    for start in range(0, len(order), size):
        if stop():
            return None
        row, column = np.divmod(order[start : start + size], len(outside))
        values = _evaluate_swaps(view, selected, inside[row], outside[column])
        index = int(values.argmax())
        if values[index] > best * (1 + MIN_IMPROVEMENT):
            trial = selected.copy()
            trial[inside[row[index]]], trial[outside[column[index]]] = False, True
            return trial, float(values[index])
    return None


def _evaluate_swaps(
    view: NetworkView, selected: np.ndarray, removed: IntArray, added: IntArray
) -> FloatArray:
    """Return lambda_2 after each swap of `removed[k]` for `added[k]`."""
    if view.nodes > SMALL_NODES:
        trial = selected.copy()
        trial[removed], trial[added] = False, True
        return np.array([connectivity_of(view, trial)])
    matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
    trials, index = np.tile(matrix, (len(removed), 1, 1)), np.arange(len(removed))
    for edges, sign in ((removed, -1), (added, 1)):
        (i, j), rate = view.ends[edges].T, sign * view.max_rate[edges]
        for a, b, change in ((i, i, rate), (j, j, rate), (i, j, -rate), (j, i, -rate)):
            trials[index, a, b] += change
    return np.asarray(np.linalg.eigvalsh(trials)[:, 1], dtype=np.float64)
