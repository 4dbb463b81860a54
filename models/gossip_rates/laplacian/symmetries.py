"""Graph automorphisms by individualisation-refinement, and resistances from one solve per orbit.

An automorphism is a permutation of the nodes that maps every edge to an edge of the same rate. An
orbit is a class of nodes or edges that automorphisms map to each other. Edges in one orbit have the
same effective resistance. A few conjugate gradient solves thus replace a factorisation, which would
fill in on hypercubes, 3D tori and circulant graphs.

Colour refinement (Weisfeiler and Leman 1968) alternates with individualising a node, that is,
giving it a colour of its own, until all colours differ (McKay and Piperno 2014). Such a colouring
is called discrete, and matching the colours of two of them gives a permutation. Colours are hashes,
so each permutation is verified. The search is random and may miss automorphisms, which only costs
more solves.

The graph has n nodes, and m edges with the nodes `ends` (m, 2) and the weights `rate` (m,). L^+ is
the pseudo-inverse of its Laplacian, and b_e the incidence vector of edge e.
"""

import functools
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.fill_in import is_unfactorisable

RATE_TOLERANCE = 1e-12
"""Relative difference up to which two rates count as equal."""
MAX_ORBITS, MAX_EDGES = 100, 1_200_000
"""Orbits and edges up to which solves are quicker than factors."""
MAX_INDIVIDUALISED = 40
"""Depth limit of the search for a discrete colouring."""
TRIALS = 12
"""Random colourings that are compared with the first."""
PATIENCE = 2
"""Consecutive automorphisms that merge no orbits, after which the search stops."""
CG_TOLERANCE = 1e-10
"""Relative residual of the first solve; the error of a resistance is its square."""
REFINEMENT_TOLERANCE = 1e-4
"""Further reduction of the residual by one step of iterative refinement."""
MAX_CG_STEPS = 2_000

_Hashes = np.ndarray[Any, np.dtype[np.uint64]]


@dataclass(frozen=True, slots=True)
class Orbits:
    """The class of each node, (n,), and of each edge, (m,), numbered from 0 without gaps."""

    node: IntArray
    edge: IntArray


class _Automorphism(NamedTuple):
    """The image of each node, (n,), and of each edge, (m,)."""

    node: IntArray
    edge: IntArray


class _OrbitPotentials(NamedTuple):
    """The potentials of a unit current across one representative edge of each of k orbits."""

    ends: IntArray
    """The nodes of the representatives, shape (2, k)."""
    potential: FloatArray
    """L^+ b_e of each representative, shape (n, k)."""
    orbit: IntArray
    """The orbit of every edge, shape (m,)."""


def resistances_tractable(nodes: int, ends: IntArray, rate: FloatArray) -> bool:
    """Return whether resistances can be computed, by factorisation or by symmetry."""
    return not is_unfactorisable(nodes, ends) or orbits(nodes, ends, rate) is not None


def orbits(nodes: int, ends: IntArray, rate: FloatArray) -> Orbits | None:
    """Return the orbits of a connected network; `None` if it is too large or has too many."""
    # An orbit has only one rate, so there are at least as many orbits as distinct rates.
    order = np.argsort(rate, kind="stable")
    is_new_rate = np.diff(rate[order]) > RATE_TOLERANCE * rate[order][1:]
    if len(ends) > MAX_EDGES or is_new_rate.sum() >= MAX_ORBITS:
        return None

    # Edges of equal rate get the same class number.
    rate_class = np.empty(len(ends), dtype=np.uint8)
    rate_class[order] = np.append(0, np.cumsum(is_new_rate))
    return _orbits(nodes, np.asarray(ends, dtype=np.int64).tobytes(), rate_class.tobytes())


@functools.lru_cache(maxsize=1)
def _orbits(nodes: int, ends_bytes: bytes, rate_class_bytes: bytes) -> Orbits | None:
    """Return the orbits of a graph, whose arrays are passed as bytes to serve as the cache key."""
    ends = np.frombuffer(ends_bytes, dtype=np.int64).reshape(-1, 2)
    rate_class = np.frombuffer(rate_class_bytes, dtype=np.uint8)

    # Every node and edge starts in its own orbit, and each automorphism merges some of them.
    partition = Orbits(np.arange(nodes), np.arange(len(ends)))
    without_merge = 0
    for image in _automorphisms(nodes, ends, rate_class):
        previous_count = partition.edge.max() + 1
        partition = Orbits(
            _merge_orbits(partition.node, image.node), _merge_orbits(partition.edge, image.edge)
        )
        edge_orbit_count = partition.edge.max() + 1
        has_merged = edge_orbit_count != previous_count
        without_merge = 0 if has_merged else without_merge + 1
        if without_merge == PATIENCE or edge_orbit_count == 1:
            break

    return partition if partition.edge.max() < MAX_ORBITS else None


def _merge_orbits(label: IntArray, image: IntArray) -> IntArray:
    """Return the new orbit labels, after merging the orbit of each item with that of its image."""
    from scipy import sparse
    from scipy.sparse import csgraph

    # Link each item's orbit to the orbit of its image. The components are the new orbits.
    size = int(label.max()) + 1
    pairs = (np.ones(len(label)), (label, label[image]))
    graph = sparse.coo_array(pairs, shape=(size, size))
    partition: IntArray = csgraph.connected_components(graph, directed=False)[1].astype(np.int64)
    return partition[label]


def _automorphisms(nodes: int, ends: IntArray, rate_class: Any) -> Iterator[_Automorphism]:
    """Yield the automorphisms that map the first discrete colouring to random other ones."""
    refinement = _ColourRefinement(nodes, ends, rate_class)
    rng = np.random.default_rng(0)
    first_colours = refinement.first_leaf()
    if first_colours is None:
        return

    by_colour = np.argsort(first_colours)
    edge_key = ends[:, 0] * nodes + ends[:, 1]
    by_key = np.argsort(edge_key)
    for _ in range(TRIALS):
        colours = refinement.random_leaf(rng)
        if colours is None or not np.array_equal(first_colours[by_colour], np.sort(colours)):
            continue

        # Each node maps to the node that has its colour in the other colouring.
        node_image = np.empty(nodes, dtype=np.int64)
        node_image[by_colour] = np.argsort(colours)

        # Look up the image of each edge by its key. It must exist and have the same rate.
        image_ends = np.sort(node_image[ends], axis=1)
        image_key = image_ends[:, 0] * nodes + image_ends[:, 1]
        position = np.searchsorted(edge_key, image_key, sorter=by_key)
        edge_image = by_key[np.minimum(position, len(edge_key) - 1)]
        keeps_edges = np.array_equal(edge_key[edge_image], image_key)
        if keeps_edges and np.array_equal(rate_class[edge_image], rate_class):
            yield _Automorphism(node_image, edge_image)


class _ColourRefinement:
    """Finds discrete colourings, in which all nodes have different colours.

    A cell is the set of nodes that have one colour. The choices of which node of a cell to
    individualise form a search tree, whose leaves are the discrete colourings.
    """

    def __init__(self, nodes: int, ends: IntArray, rate_class: Any) -> None:
        from scipy import sparse

        # Each of the 256 possible rate classes gets a random multiplier for the hashes.
        rng = np.random.default_rng(1)
        weight = rng.integers(1, 2**63, 256, dtype=np.uint64)[rate_class]
        i, j = ends.T
        arcs = (np.concatenate([i, j]), np.concatenate([j, i]))
        arc_weight = np.concatenate([weight, weight])
        self.adjacency = sparse.csr_array((arc_weight, arcs), shape=(nodes, nodes))

        self.root = np.zeros(nodes, dtype=np.uint64)
        """The colours before any node is individualised; `first_leaf` refines them."""
        self.steps: list[tuple[Any, int]] = []
        """Colour of each individualised node, and the number of refinement rounds after it."""

    def first_leaf(self) -> _Hashes | None:
        """Return a discrete colouring and record its `steps`; `None` if the search gives up."""
        colour, _ = self._refine(self.root)
        self.root = colour

        while len(self.steps) <= MAX_INDIVIDUALISED:
            distinct, cell_size = np.unique(colour, return_counts=True)
            if len(distinct) == len(colour):
                return colour
            # Automorphisms preserve the root's colours, so the edges of one orbit touch at most two
            # of these colours. With more than 2 * MAX_ORBITS colours, there are too many orbits.
            if not self.steps and len(distinct) > 2 * MAX_ORBITS:
                return None

            # Individualise the first node of the largest cell.
            cell_colour = distinct[cell_size.argmax()]
            node = int((colour == cell_colour).argmax())
            colour, rounds = self._refine(_individualise(colour, node))
            self.steps.append((cell_colour, rounds))
        return None

    def random_leaf(self, rng: np.random.Generator) -> _Hashes | None:
        """Repeat the `steps` with random nodes of the same colours; `None` if a cell is empty."""
        colour = self.root
        for cell_colour, rounds in self.steps:
            cell = np.flatnonzero(colour == cell_colour)
            if not len(cell):
                return None

            colour = _individualise(colour, int(rng.choice(cell)))
            for _ in range(rounds):
                colour = self._round(colour)
        return colour

    def _refine(self, colour: _Hashes) -> tuple[_Hashes, int]:
        """Return the colours once no round tells more nodes apart, and the number of rounds."""
        previous_cells = 0
        rounds = 0
        while (cells := len(np.unique(colour))) > previous_cells:
            colour = self._round(colour)
            previous_cells = cells
            rounds += 1
        return colour, rounds

    def _round(self, colour: _Hashes) -> _Hashes:
        """Return a hash of each node's colour and of the multiset of its neighbours' colours."""
        # A sum does not depend on the order of the neighbours. It wraps around at 2^64.
        mixed = _splitmix(colour)
        result: _Hashes = mixed + self.adjacency @ _splitmix(mixed)
        return result


def _individualise(colour: _Hashes, node: int) -> _Hashes:
    """Return the colours with a new one for `node`: the bitwise complement of its old one."""
    colour = colour.copy()
    colour[node] = ~colour[node]
    return colour


def _splitmix(colour: _Hashes) -> _Hashes:
    """Return well-spread hashes of hashes (finaliser of splitmix64; Steele, Lea, Flood 2014)."""
    colour = colour + np.uint64(0x9E3779B97F4A7C15)
    colour = (colour ^ (colour >> np.uint64(30))) * np.uint64(0xBF58476D1CE4E5B9)
    colour = (colour ^ (colour >> np.uint64(27))) * np.uint64(0x94D049BB133111EB)
    return colour ^ (colour >> np.uint64(31))


def resistances(matrix: Any, ends: IntArray, rate: FloatArray) -> FloatArray | None:
    """Return the effective resistance of every edge, (m,), from one solve for each orbit.

    `matrix` is the sparse Laplacian of the rates, which connect the network. Returns `None` if
    there are too many orbits, or if a solve does not converge.
    """
    solved = _potentials(matrix, ends, rate)
    if solved is None:
        return None

    i, j = solved.ends
    column = np.arange(len(i))
    by_orbit: FloatArray = solved.potential[i, column] - solved.potential[j, column]
    return by_orbit[solved.orbit]


def sensitivities(matrix: Any, ends: IntArray, rate: FloatArray) -> FloatArray | None:
    """Return |L^+ b_e|^2 of every edge, (m,). Arguments and `None` are as in `resistances`."""
    solved = _potentials(matrix, ends, rate)
    if solved is None:
        return None
    return np.asarray((solved.potential**2).sum(axis=0)[solved.orbit])


def trace(matrix: Any, ends: IntArray, rate: FloatArray) -> float | None:
    """Return tr L^+, from one solve per orbit of nodes. Arguments are as in `resistances`."""
    partition = orbits(matrix.shape[0], ends, rate)
    if partition is None:
        return None

    # Nodes in one orbit have the same diagonal entry, so solve L x = e_i - 1 / n for one of each.
    nodes = len(partition.node)
    _, representative, orbit_size = np.unique(partition.node, return_index=True, return_counts=True)
    column = np.arange(len(representative))
    rhs = np.full((nodes, len(representative)), -1 / nodes)
    rhs[representative, column] += 1

    potential = _solve_by_cg(matrix, rhs)
    if potential is None:
        return None
    return float(orbit_size @ potential[representative, column])


def _potentials(matrix: Any, ends: IntArray, rate: FloatArray) -> _OrbitPotentials | None:
    """Solve L x = b_e for the first edge of each orbit; `None` as in `resistances`."""
    partition = orbits(matrix.shape[0], ends, rate)
    if partition is None:
        return None

    _, representative = np.unique(partition.edge, return_index=True)
    representative_ends = ends[representative].T
    i, j = representative_ends
    column = np.arange(len(representative))
    rhs = np.zeros((matrix.shape[0], len(representative)))
    rhs[i, column] = 1
    rhs[j, column] = -1

    potential = _solve_by_cg(matrix, rhs)
    if potential is None:
        return None
    return _OrbitPotentials(representative_ends, potential, partition.edge)


def _solve_by_cg(matrix: Any, rhs: FloatArray) -> FloatArray | None:
    """Return L^+ rhs, shape (n, k); `None` if conjugate gradients do not converge."""
    from scipy.sparse.linalg import cg

    matrix = matrix.tocsr()
    potential = np.zeros_like(rhs)
    for index, column in enumerate(rhs.T):
        # The second pass is a step of iterative refinement.
        for accuracy in (CG_TOLERANCE, REFINEMENT_TOLERANCE):
            residual = column - matrix @ potential[:, index]
            solution, failed = cg(
                matrix, residual - residual.mean(), rtol=accuracy, maxiter=MAX_CG_STEPS
            )
            if failed:
                return None
            potential[:, index] += solution - solution.mean()
    return potential
