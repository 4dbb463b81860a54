"""Detection of graphs whose edges form two classes of equivalent edges.

On a rectangular torus, for example, each direction is a class. Three tests of growing cost compare
the edges:

1. Their costs, and the degrees of their ends.
2. Their effective resistances at unit rates.
3. For a sample, the norm of the node potentials under a unit current across the edge.
"""

import functools

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.fill_in import has_heavy_fill, is_unfactorisable
from planner.models.gossip_rates.laplacian.matrices import components, incidence, laplacian_solver
from planner.models.gossip_rates.laplacian.resistances.per_edge import resistances
from planner.models.gossip_rates.laplacian.symmetries import orbits
from planner.models.gossip_rates.view import NetworkView

EQUALITY_TOLERANCE = 1e-9
"""Relative difference up to which two resistances count as equal."""
POTENTIAL_TOLERANCE = 1e-5
"""The same for the norms of potentials."""
SAMPLE = 6
"""Edges of each class whose potentials are compared."""


def two_classes(view: NetworkView) -> IntArray | None:
    """Return the class, 0 or 1, of each edge, shape (m,); `None` unless there are two classes.

    Edges count as equivalent if their costs, end degrees and effective resistances agree. They need
    not be truly symmetric: the bound that is later derived from the classes is valid either way.
    """
    return _two_classes(view.nodes, view.ends.astype(np.int64).tobytes(), view.cost.tobytes())


@functools.lru_cache(maxsize=1)
def _two_classes(nodes: int, ends_bytes: bytes, cost_bytes: bytes) -> IntArray | None:
    """Compute `two_classes`; the arrays are passed as bytes, so that the result can be cached."""
    ends = np.frombuffer(ends_bytes, dtype=np.int64).reshape(-1, 2)
    cost = np.frombuffer(cost_bytes)

    label = _label_by_degrees_and_cost(nodes, ends, cost)
    # Give up on more than two labels, or more than one connected component.
    if label.max() > 1 or components(nodes, ends).max() > 0:
        return None
    if not _can_afford_resistances(nodes, ends, cost):
        return None

    # If all edges are alike so far, split them into those of low and of high resistance.
    log_resistance = np.log(resistances(nodes, ends, np.ones(len(ends))))
    if label.max() == 0 and np.ptp(log_resistance) > EQUALITY_TOLERANCE:
        midpoint = (log_resistance.min() + log_resistance.max()) / 2
        label = (log_resistance > midpoint).astype(np.int64)

    # There must now be two classes, each with a single resistance.
    if not label.any():
        return None
    if max(np.ptp(log_resistance[label == k]) for k in (0, 1)) > EQUALITY_TOLERANCE:
        return None
    return label if _potentials_agree(nodes, ends, cost, label) else None


def _label_by_degrees_and_cost(nodes: int, ends: IntArray, cost: FloatArray) -> IntArray:
    """Label the edges from 0, so that those with equal end degrees and cost share a label."""
    degree = np.bincount(ends.ravel())
    degrees_of_ends = np.sort(degree[ends], axis=1)  # Shape (m, 2), the lower degree first.
    low_degree, high_degree = degrees_of_ends.T
    degree_pair = low_degree * nodes + high_degree  # With 10 nodes, degrees 3 and 4 give 34.

    # A complex number holds both keys, so that `np.unique` numbers their combinations.
    label: IntArray = np.unique(degree_pair + 1j * cost, return_inverse=True)[1]
    return label


def _can_afford_resistances(nodes: int, ends: IntArray, cost: FloatArray) -> bool:
    """Return whether the resistances can be computed from sparse factors of the Laplacian.

    *Heavy fill* means that factorising takes much time or memory. A graph with heavy fill and very
    many nodes is *unfactorisable*.
    """
    if is_unfactorisable(nodes, ends):
        return False
    if not has_heavy_fill(nodes, ends):
        return True

    # Heavy fill is affordable only if one edge can stand for a whole orbit of symmetric edges.
    # `orbits` looks for symmetries that keep the rates 1 / cost. It gives `None` if the graph is
    # too large or has too many orbits.
    return orbits(nodes, ends, 1 / cost) is not None


def _potentials_agree(nodes: int, ends: IntArray, cost: FloatArray, label: IntArray) -> bool:
    """Return whether unit currents across sampled edges of a class give potentials of equal norm.

    This tells bridges apart, which have the same resistance wherever they are.
    """
    rng = np.random.default_rng(0)
    sample = np.concatenate([rng.choice(np.flatnonzero(label == k), SAMPLE) for k in (0, 1)])

    # Solve L x = b_e for each sampled edge, with L the Laplacian at the rates 1 / cost, and b_e the
    # edge's incidence vector.
    solve = laplacian_solver(nodes, ends, 1 / cost)
    potential = solve(incidence(nodes, ends[sample]).toarray())  # Shape (n, 2 * SAMPLE).
    log_norm = np.log(np.linalg.norm(potential, axis=0)).reshape(2, SAMPLE)  # [class, edge]
    return bool(np.ptp(log_norm, axis=1).max() < POTENTIAL_TOLERANCE)
