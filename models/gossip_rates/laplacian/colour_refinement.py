"""Discrete colourings of a graph's nodes, by individualisation-refinement with hashing.

Colour refinement (Weisfeiler and Leman 1968) recolours each node by its own and its neighbours'
colours. It alternates with individualising a node, that is, giving it a colour of its own, until
all colours differ (McKay and Piperno 2014). Such a colouring is called discrete.

Two discrete colourings with the same colours define a permutation of the nodes, which is a
candidate for an automorphism of the graph. A colour is a 64-bit hash.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray

MAX_INDIVIDUALISED = 40
"""Depth limit of the search for a discrete colouring."""

_Hashes = np.ndarray[Any, np.dtype[np.uint64]]


class ColourRefinement:
    """Finds discrete colourings, in which all nodes have different colours.

    A cell is the set of nodes that have one colour. The choices of which node of a cell to
    individualise form a search tree, whose leaves are the discrete colourings.

    `rate_class` (edges,) holds an integer below 256 for each edge; an automorphism may map an edge
    only to one of the same class.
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
        """The path to the first leaf: for each individualised node, its former colour and the
        number of refinement rounds that followed."""

    def first_leaf(self, max_orbits: int) -> _Hashes | None:
        """Return a discrete colouring and record its `steps`; `None` if the search gives up.

        It gives up if it gets too deep, or if the edges must form more than `max_orbits` orbits,
        that is, classes that the graph's automorphisms map to each other.
        """
        colour, _ = self._refine(self.root)
        self.root = colour

        while len(self.steps) <= MAX_INDIVIDUALISED:
            distinct, cell_size = np.unique(colour, return_counts=True)
            if len(distinct) == len(colour):
                return colour
            # Automorphisms preserve the root's colours, so the edges of one orbit touch at most two
            # of these colours. With more than 2 * max_orbits colours, there are too many orbits.
            is_at_root = not self.steps
            if is_at_root and len(distinct) > 2 * max_orbits:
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
        # A sum does not depend on the order of the neighbours. It wraps around at 2^64. The
        # neighbours are hashed once more, which tells their colours from the node's own.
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
    hashes: _Hashes = colour ^ (colour >> np.uint64(31))
    return hashes
