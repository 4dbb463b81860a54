"""Greedy construction and edge-swap local search for maximum algebraic connectivity lambda_2.

A selection is a mask over the m edges, and each selected edge runs at its maximum rate. A
`Subproblem` says which edges are already included or excluded, and how many (`count`) of the
undecided ones may be selected. Only undecided edges are added or removed here.

With v the Fiedler vector (the eigenvector of lambda_2), an edge (i, j) of rate w changes lambda_2
by w (v_i - v_j)^2 to first order (Ghosh and Boyd 2006). This score ranks both additions and swaps.
"""

import itertools
from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler, sparse_fiedler
from planner.models.gossip_rates.laplacian.matrices import components, dense_laplacian, node_sums
from planner.models.gossip_rates.proofs.branch_tree import Subproblem
from planner.models.gossip_rates.view import NetworkView

MIN_IMPROVEMENT = 1e-9
"""Relative improvement below which a swap counts as none."""
SMALL_NODES = 100
"""Nodes up to which dense eigensolvers evaluate a swap in well below a millisecond."""

MAX_SWAPS, MIN_SWAPS = 2_000, 20
"""Swaps that are tried before a selection counts as a local optimum; fewer on larger graphs."""
REMOVAL_CANDIDATES, ADDITION_CANDIDATES = 500, 2_000
"""Selected edges of lowest score, and other edges of highest score, that swaps may use."""
SWAP_BATCH = 100
"""Swaps that are evaluated at once on a small graph; the best one is applied."""
CENTRES = 30
"""Number of nodes from which `breadth_first_rankings` searches."""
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
        connectivity, _ = fiedler_pair(view, selected)
        return connectivity
    matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
    return float(np.linalg.eigvalsh(matrix)[1])


def breadth_first_rankings(view: NetworkView) -> list[FloatArray]:
    """Return edge priorities, shape (m,), for each *centre*: a node of high weighted degree.

    Edges closer to that centre come first, and among those the faster ones. On a complete graph,
    `kruskal_selection` then yields stars, which are the optimal trees at equal rates.
    """
    from scipy import sparse
    from scipy.sparse import csgraph

    rate = np.where(view.usable, view.max_rate, 0.0)
    weighted_degree = node_sums(view.nodes, view.ends, rate)
    centres = np.argsort(-weighted_degree, kind="stable")[:CENTRES]

    i, j = view.ends[view.usable].T
    graph = sparse.csr_array((np.ones(len(i)), (i, j)), shape=(view.nodes, view.nodes))
    node_depth = csgraph.dijkstra(graph, directed=False, indices=centres, unweighted=True)
    # The depth of an edge is the sum of its two ends' hops from the centre.
    edge_depth = node_depth[:, view.ends].sum(axis=2)  # (centres, m, 2) -> (centres, m)

    # No depth exceeds twice the number of nodes, so closeness is a positive integer. The rate adds
    # at most 0.5, and thus only breaks ties.
    closeness = 2 * view.nodes + 1 - edge_depth
    return list(closeness + 0.5 * rate / float(rate.max()))


def kruskal_selection(
    view: NetworkView, subproblem: Subproblem, priority: FloatArray
) -> np.ndarray:
    """Return a selection that takes edges by decreasing `priority`, connecting the graph first."""
    selected = subproblem.included.copy()
    remaining = subproblem.count
    undecided = np.flatnonzero(subproblem.undecided)
    ranked = undecided[np.argsort(-priority[undecided], kind="stable")].tolist()

    # Kruskal's algorithm joins the components of the included edges.
    component = components(view.nodes, view.ends[selected])
    component_count = int(component.max()) + 1
    for edge in ranked:
        if remaining <= 0 or component_count == 1:
            break
        a, b = component[view.ends[edge]].tolist()
        if a != b:
            selected[edge] = True
            remaining -= 1
            component[component == b] = a
            component_count -= 1

    # The rest of the budget goes to the best edges that were skipped.
    for edge in ranked:
        if remaining <= 0:
            break
        if not selected[edge]:
            selected[edge] = True
            remaining -= 1
    return selected


def greedy_augmentation(
    view: NetworkView,
    subproblem: Subproblem,
    tree: np.ndarray,
    steps: int,
    stop: Callable[[], bool],
) -> np.ndarray:
    """Return the connected selection `tree`, augmented greedily up to the edge budget.

    Each of at most `steps` steps computes a Fiedler vector, and adds a batch of the edges with the
    highest score. Once `stop` returns true, the last vector chooses all remaining edges.
    """
    selected = tree.copy()
    unspent_budget = subproblem.count - int((tree & subproblem.undecided).sum())
    remaining = min(unspent_budget, int((subproblem.undecided & ~tree).sum()))
    batch_size = -(-remaining // steps)  # Rounded up.

    while remaining > 0:
        if view.nodes > SMALL_NODES:
            ends, rate = view.ends[selected], view.max_rate[selected]
            _, vector = sparse_fiedler(view.nodes, ends, rate, tolerance=RANKING_TOLERANCE)
        else:
            _, vector = fiedler_pair(view, selected)

        candidates = np.flatnonzero(subproblem.undecided & ~selected)
        i, j = view.ends[candidates].T
        score = view.max_rate[candidates] * (vector[i] - vector[j]) ** 2

        count = remaining if stop() else min(batch_size, remaining)
        highest = np.argpartition(-score, count - 1)[:count]
        selected[candidates[highest]] = True
        remaining -= count
    return selected


def swap_search(
    view: NetworkView, subproblem: Subproblem, selected: np.ndarray, stop: Callable[[], bool]
) -> Iterator[tuple[np.ndarray, float]]:
    """Yield a selection and its lambda_2, then each improvement until no swap helps."""
    current: tuple[np.ndarray, float] | None = (selected, connectivity_of(view, selected))
    while current is not None:
        yield current
        if stop():
            return
        selected, connectivity = current
        current = _improving_swap(view, subproblem, selected, connectivity, stop)


def reattach_leaves(
    view: NetworkView, subproblem: Subproblem, selected: np.ndarray, stop: Callable[[], bool]
) -> np.ndarray:
    """Return the selection with each leaf moved to its best neighbour, until no leaf gains.

    The graph must have at most `SMALL_NODES` nodes.
    """
    connectivity = connectivity_of(view, selected)
    incident = [np.flatnonzero((view.ends == node).any(axis=1)) for node in range(view.nodes)]

    # Visit the nodes cyclically, until a whole cycle brings no gain.
    visits_without_gain = 0
    for edges in itertools.cycle(incident):
        if visits_without_gain >= view.nodes or stop():
            break
        visits_without_gain += 1

        attached = edges[selected[edges]]
        is_alternative = subproblem.undecided[edges] & ~selected[edges]
        alternatives = edges[is_alternative]
        is_movable_leaf = len(attached) == 1 and subproblem.undecided[attached[0]]
        if not is_movable_leaf or not len(alternatives):
            continue

        removed = np.repeat(attached, len(alternatives))
        values = _evaluate_swaps(view, selected, removed, alternatives)
        best = int(values.argmax())
        if values[best] > connectivity * (1 + MIN_IMPROVEMENT):
            selected = _swapped(selected, removed[best], alternatives[best])
            connectivity = float(values[best])
            visits_without_gain = 0
    return selected


def _improving_swap(
    view: NetworkView,
    subproblem: Subproblem,
    selected: np.ndarray,
    connectivity: float,
    stop: Callable[[], bool],
) -> tuple[np.ndarray, float] | None:
    """Return a selection one swap away that exceeds `connectivity`, and its lambda_2, or `None`."""
    _, vector = fiedler_pair(view, selected)
    i, j = view.ends.T
    score = np.where(view.usable, view.max_rate, 0.0) * (vector[i] - vector[j]) ** 2

    removable = np.flatnonzero(selected & subproblem.undecided)
    removable = removable[np.argsort(score[removable], kind="stable")[:REMOVAL_CANDIDATES]]
    addable = np.flatnonzero(~selected & subproblem.undecided)
    addable = addable[np.argsort(-score[addable], kind="stable")[:ADDITION_CANDIDATES]]

    # Rank all pairs by their first-order gain. The Rayleigh quotient bounds lambda_2 from above, so
    # a swap without such a gain cannot help.
    gain = score[addable][None, :] - score[removable][:, None]  # Shape (removable, addable).
    # Above `SMALL_NODES`, the number of swaps tried falls in inverse proportion to the nodes.
    max_swaps = max(MIN_SWAPS, MAX_SWAPS * SMALL_NODES // max(SMALL_NODES, view.nodes))
    swaps = np.argsort(-gain, axis=None)[:max_swaps]  # Indices into the flattened `gain`.
    swaps = swaps[gain.flat[swaps] > 0]

    batch_size = SWAP_BATCH if view.nodes <= SMALL_NODES else 1
    for start in range(0, len(swaps), batch_size):
        if stop():
            return None
        row, column = np.divmod(swaps[start : start + batch_size], len(addable))
        removed, added = removable[row], addable[column]
        values = _evaluate_swaps(view, selected, removed, added)
        best = int(values.argmax())
        if values[best] > connectivity * (1 + MIN_IMPROVEMENT):
            return _swapped(selected, removed[best], added[best]), float(values[best])
    return None


def _swapped(selected: np.ndarray, removed: int, added: int) -> np.ndarray:
    """Return a copy of the selection with one edge replaced by another."""
    selected = selected.copy()
    selected[removed] = False
    selected[added] = True
    return selected


def _evaluate_swaps(
    view: NetworkView, selected: np.ndarray, removed: IntArray, added: IntArray
) -> FloatArray:
    """Return lambda_2 after each swap of `removed[k]` for `added[k]`.

    Above `SMALL_NODES`, the caller must pass a single swap.
    """
    if view.nodes > SMALL_NODES:
        return np.array([connectivity_of(view, _swapped(selected, removed[0], added[0]))])

    # Each swap changes its own copy of the Laplacian, and one call solves the whole stack.
    matrix = dense_laplacian(view.nodes, view.ends[selected], view.max_rate[selected])
    stack = np.tile(matrix, (len(removed), 1, 1))  # Shape (swaps, nodes, nodes).
    swap = np.arange(len(removed))
    for edges, sign in ((removed, -1), (added, 1)):
        i, j = view.ends[edges].T
        change = sign * view.max_rate[edges]
        stack[swap, i, i] += change
        stack[swap, j, j] += change
        stack[swap, i, j] -= change
        stack[swap, j, i] -= change
    return np.asarray(np.linalg.eigvalsh(stack)[:, 1], dtype=np.float64)
