"""Path column generation for minimum-congestion multi-commodity flow (Ford and Fulkerson 1958).

A commodity starts on a *first path*, and may move shares of its traffic to *added paths*. The
master LP (`PathMaster`) minimises the highest utilisation u of an arc on the paths known so far.

`PathGeneration` alternates between solving that LP and pricing. Pricing finds shortest paths with
the duals of the arcs as lengths. Let commodity k have the traffic amount_k and the shortest
distance distance_k, and let arc a have the capacity rate_a. The lengths then prove the lower bound

    u >= (sum over k of amount_k distance_k) / (sum over a of length_a rate_a).
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Trees, spans
from planner.solvers.flow_splitting.search.graph.clos import Clos
from planner.solvers.flow_splitting.search.graph.demand import Commodities
from planner.solvers.flow_splitting.search.graph.path_master import PathMaster

CLOSED_GAP = 1e-10
"""Relative gap at which the LP counts as solved."""
_MIN_GAIN = 1e-13
"""Reduced cost, relative to the utilisation, that counts as rounding error."""

VERTEX_GAP = 1e-5
"""Relative gap below which the master is solved to a vertex."""
MIN_BATCH = 1_000
"""The limit on the paths added in a round is twice the number of arcs, but at least this."""
MAX_CLOS_BATCH = 50_000
"""Most minimum-hop paths of a Clos network added in a round."""

_HASH_MULTIPLIER = np.int64(0x5851F42D4C957F2D)
"""A large odd number, which spreads the commodities over all 64-bit keys."""


class PathGeneration:
    """The loop of column generation: the master, and the best bound with its arc lengths."""

    def __init__(self, commodities: Commodities, bound: float, length: FloatArray) -> None:
        """Start from the first paths, a known bound, and the best length[arc] known."""
        self.master = PathMaster(commodities)
        self.bound = bound
        self.length = length
        self._commodities = commodities
        self._max_new_paths = max(MIN_BATCH, 2 * len(length))

        # Known paths are recognised by a hash: their length if every arc has a random integer
        # length. These sums are exact in floating point.
        self._arc_hash = np.random.default_rng(0).integers(1, 2**40, len(length)).astype(float)
        all_commodities = np.arange(len(commodities.amount))
        self._known_keys = _path_keys(
            all_commodities, commodities.first_paths.lengths(self._arc_hash)
        )

    @property
    def gap(self) -> float:
        """The relative gap between the master's value, its present u, and the bound."""
        return self.master.value / self.bound - 1

    def rounds(self, run: Run, gap: float = CLOSED_GAP) -> Iterator[None]:
        """Add paths and solve the master, yielding after each round.

        The rounds end with a vertex solution within `gap`, when no path improves a vertex solution,
        or when the run stops. A vertex of the LP is wanted because it splits few commodities. On a
        large LP it takes longer to find, so it is requested only in the last rounds.
        """
        while self.gap > gap or not self.master.is_vertex:
            if run.stopping() is not None:
                return

            has_new_paths = self._price()
            # `is_solved` says that the duals are those of the LP on all paths so far, not a guess.
            if not has_new_paths and self.master.is_solved and self.master.is_vertex:
                return

            is_nearly_done = not has_new_paths or self.gap <= max(VERTEX_GAP, gap)
            if not self.master.solve(run, lower_bound=self.bound, vertex=is_nearly_done):
                return
            yield

    def update_bound(self, bound: float, length: FloatArray) -> None:
        """Keep a bound and its lengths if it is the best so far."""
        if bound > self.bound:
            self.bound = bound
            self.length = length

    def _price(self) -> bool:
        """Add the paths with the most negative reduced cost; return whether any is new."""
        length = self.master.length

        # The LP has the known bound as a lower limit on u. All duals are zero only if u meets it.
        if not length.any():
            return False

        distance, trees = self._shortest_paths(length)
        self.update_bound(self._commodities.demand.bound(distance, length), length)

        gain = self._gains(distance)
        improvable = np.flatnonzero(gain > _MIN_GAIN * self.master.value)
        return self._add_clos_paths(improvable) or self._add_shortest_paths(improvable, gain, trees)

    def _shortest_paths(self, length: FloatArray) -> tuple[FloatArray, Trees]:
        """Return distance[source, target] under length[arc], and the tree of each source."""
        # To avoid needless detours, `trees` raises lengths of zero slightly. Its distances would
        # overstate the bound, so they are summed again with the true lengths.
        raised_distance, trees = self._commodities.demand.trees(length)
        return trees.lengths(length).reshape(raised_distance.shape), trees

    def _gains(self, distance: FloatArray) -> FloatArray:
        """Return the negated reduced cost of each commodity's shortest path.

        The LP limits the shares on a commodity's added paths to a sum of 1. The dual of that row,
        `commodity_dual`, is the length that these paths save over the first path. A new path
        improves the LP if it saves more.
        """
        master = self.master
        commodities = self._commodities

        # A commodity's `cell` is its index in a flattened [source, target] table.
        shortest_length = distance.ravel()[commodities.cell]
        saving = commodities.first_paths.lengths(master.length) - shortest_length
        gain: FloatArray = commodities.amount * (saving - master.commodity_dual)
        return gain

    def _add_shortest_paths(self, improvable: IntArray, gain: FloatArray, trees: Trees) -> bool:
        """Add the shortest paths of the commodities that gain most; return whether any is new."""
        cell = self._commodities.cell  # By commodity: its flat index of [source, target].
        hash_by_cell = trees.lengths(self._arc_hash)
        keys = _path_keys(improvable, hash_by_cell[cell[improvable]])
        is_new = ~np.isin(keys, self._known_keys)
        entering, keys = improvable[is_new], keys[is_new]
        if not len(entering):
            return False

        if len(entering) > self._max_new_paths:
            best = np.argpartition(-gain[entering], self._max_new_paths)[: self._max_new_paths]
            entering, keys = entering[best], keys[best]
        self._known_keys = np.concatenate([self._known_keys, keys])
        self.master.add(entering, trees.paths(cell[entering]))
        return True

    def _add_clos_paths(self, improvable: IntArray) -> bool:
        """On a Clos network, add all minimum-hop paths of commodities; return whether any is new.

        A Clos network consists of tiers of switches, and its minimum-hop paths are listed in
        advance. Adding them first leaves detours for last.
        """
        clos = self._commodities.clos
        if clos is None:
            return False

        # Until some path has been added, the duals are a guess, so `improvable` means little.
        has_added_paths = len(self.master.commodity) > 0
        chosen = improvable if has_added_paths else self._on_overloaded_arcs(clos.network.rate)
        commodity, path = _minimum_hop_paths(clos, self._commodities, chosen)

        keys = _path_keys(commodity, clos.paths(path).lengths(self._arc_hash))
        is_known = np.isin(keys, self._known_keys)
        new = np.flatnonzero(~is_known)[:MAX_CLOS_BATCH]
        if not len(new):
            return False

        self._known_keys = np.concatenate([self._known_keys, keys[new]])
        self.master.add(commodity[new], clos.paths(path[new]))
        return True

    def _on_overloaded_arcs(self, rate: FloatArray) -> IntArray:
        """Return the commodities whose first path has an arc with a utilisation above the bound."""
        # `first_load` is each arc's traffic if all commodities stay on their first paths.
        is_overloaded = self.master.first_load > self.bound * (1 + CLOSED_GAP) * rate
        # With the length 1 on these arcs and 0 elsewhere, the length of a path counts them.
        overloaded_arc_count = self._commodities.first_paths.lengths(is_overloaded.astype(float))
        return np.flatnonzero(overloaded_arc_count)


def _minimum_hop_paths(
    clos: Clos, commodities: Commodities, chosen: IntArray
) -> tuple[IntArray, IntArray]:
    """Return the commodity and the number in `clos` of each minimum-hop path of the `chosen`."""
    # `clos` lists its paths by pair of switches, which all flows of a commodity share.
    pair_of_commodity = np.zeros(len(commodities.amount), np.int64)
    pair_of_commodity[commodities.commodity_of_flow] = clos.pair
    pair = pair_of_commodity[chosen]

    # A pair's paths are consecutive. For the starts [4, 9] and the counts [2, 1], `spans` gives the
    # positions [0, 0, 1] and the paths [4, 5, 9].
    paths_per_pair = np.diff(clos.start)
    position, path = spans(clos.start[pair], paths_per_pair[pair])
    return chosen[position], path


def _path_keys(commodity: IntArray, path_hash: FloatArray) -> IntArray:
    """Return a hash of each pair of commodity and path."""
    keys: IntArray = commodity * _HASH_MULTIPLIER + path_hash.astype(np.int64)
    return keys
