"""The conflict graph: pairs of periodic demands that no schedule can admit together.

Whether two shapes (qubit reservation tables) overload a pool depends only on the difference d of
their starts. Strictly periodic demands meet at exactly the d of one residue class modulo the gcd of
their periods (Korst, Aarts, Lenstra and Wessels 1991), so their test is exact. With jitter the test
is only sufficient: two demands conflict if some repetition of one, wherever it starts, forbids
every start in some window of the other.
"""

import itertools
import math
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.shape import Levels, Shape, levels_of, peak_use
from planner.models.entanglement_scheduling.view import View

MAX_DEMANDS = 3_000
"""Most demands for which the conflict graph is built."""


class ForbiddenOffsets(NamedTuple):
    """Differences of two starts at which two shapes hold too many qubits together."""

    least: int
    """Difference of the first entry."""
    mask: np.ndarray[tuple[int], np.dtype[np.bool_]]
    """(differences,): whether each is forbidden; all others are allowed."""


def forbidden_offsets(
    first: Shape, held: Levels, second: Shape, other: Levels, capacity: IntArray
) -> ForbiddenOffsets:
    """Return the start differences, first minus second, at which two shapes overload a pool."""
    least = 1 - first.length
    change = np.zeros(first.length + second.length, dtype=np.int64)
    for pool in held.keys() & other.keys():
        size = int(capacity[pool])
        for level, spans in enumerate(held[pool]):
            # If the first holds more than `level` qubits, the second may hold at most `rest`.
            rest = size - level - 1
            if not 0 <= rest < len(other[pool]):
                continue
            theirs = other[pool][rest]
            lower = theirs[None, :, 0] - spans[:, None, 1] + 1
            upper = theirs[None, :, 1] - spans[:, None, 0]
            np.add.at(change, lower.ravel() - least, 1)
            np.add.at(change, upper.ravel() - least, -1)
    return ForbiddenOffsets(least, np.cumsum(change)[:-1] > 0)


def free_phases(differences: ForbiddenOffsets, modulus: int) -> np.ndarray:
    """Return which residues of the difference of two strictly periodic starts are allowed, (g,).

    Parameters
    ----------
    modulus
        Greatest common divisor g of the two periods.

    """
    free = np.ones(modulus, dtype=bool)
    free[(differences.least + np.flatnonzero(differences.mask)) % modulus] = False
    return free


class ConflictOracle:
    """A cached test of whether two demands conflict under every choice of their protocols."""

    def __init__(self, view: View) -> None:
        self.view = view
        self._usable: dict[int, list[int]] = {}
        self._levels: dict[tuple[int, int], Levels] = {}
        self._cache: dict[tuple[int, int], bool] = {}

    def usable(self, demand: int) -> list[int]:
        """Return the alternatives of a demand that fit into its period and the pools at all."""
        if demand not in self._usable:
            self._usable[demand] = self._find_usable(demand)
        return self._usable[demand]

    def _find_usable(self, demand: int) -> list[int]:
        view = self.view
        return [
            index
            for index, shape in enumerate(view.shapes[demand])
            if shape.length <= view.period[demand]
            and (peak_use(shape, len(view.capacity)) <= view.capacity).all()
        ]

    def levels(self, demand: int, alternative: int) -> Levels:
        """Return the level sets of an alternative's resource profile."""
        key = demand, alternative
        if key not in self._levels:
            self._levels[key] = levels_of(self.view.shapes[demand][alternative])
        return self._levels[key]

    def conflict(self, i: int, j: int) -> bool:
        """Return whether it is proved that no schedule admits both demands.

        A demand without a usable alternative conflicts with every other.
        """
        key = min(i, j), max(i, j)
        if key not in self._cache:
            pairs = itertools.product(self.usable(i), self.usable(j))
            self._cache[key] = all(self._clash(i, a, j, b) for a, b in pairs)
        return self._cache[key]

    def _clash(self, i: int, a: int, j: int, b: int) -> bool:
        """Return whether alternative a of demand i conflicts with alternative b of demand j."""
        view = self.view
        first, second = view.shapes[i][a], view.shapes[j][b]
        offsets = forbidden_offsets(
            first, self.levels(i, a), second, self.levels(j, b), view.capacity
        )
        if not offsets.mask.any():
            return False
        slack = int(view.period[i]) - first.length, int(view.period[j]) - second.length
        if view.demands[i].jitter == 0 and view.demands[j].jitter == 0:
            return not self._feasible_phases(i, j, offsets, slack).any()
        mirrored = ForbiddenOffsets(1 - second.length, offsets.mask[::-1])
        return self._blocks_window(i, j, offsets, slack) or self._blocks_window(
            j, i, mirrored, slack[::-1]
        )

    def _feasible_phases(
        self, i: int, j: int, offsets: ForbiddenOffsets, slack: tuple[int, int]
    ) -> np.ndarray:
        """Return, for each reachable phase difference, whether it is free of collisions."""
        period = self.view.period
        modulus = math.gcd(int(period[i]), int(period[j]))
        free = free_phases(offsets, modulus)
        if self.view.wraps or sum(slack) + 1 >= modulus:
            return free
        return free[np.arange(-slack[1], slack[0] + 1) % modulus]

    def _blocks_window(
        self, victim: int, blocker: int, offsets: ForbiddenOffsets, slack: tuple[int, int]
    ) -> bool:
        """Return whether a repetition of `blocker` always blocks an entire window of `victim`.

        `offsets` are starts of `victim` minus starts of `blocker`; `slack` is in the same order.
        """
        period = int(self.view.period[victim])
        victim_slack, blocker_slack = slack
        if victim_slack >= len(offsets.mask):
            return False
        forbidden_starts = np.convolve(
            offsets.mask, np.ones(victim_slack + 1, dtype=np.int64), mode="valid"
        )
        if not (forbidden_starts > victim_slack).any():
            return False
        # Windows that open at these offsets from the blocker's start are blocked entirely.
        opens = offsets.least + np.flatnonzero(forbidden_starts > victim_slack)
        blocked = np.zeros(period, dtype=bool)
        blocked[-opens % period] = True
        if self.view.wraps or blocker_slack + 1 >= period:
            return bool(blocked.all())
        other = int(self.view.period[blocker])
        first = np.arange(period // math.gcd(period, other)) * other % period
        starts = (first[:, None] + np.arange(blocker_slack + 1)) % period
        return bool(blocked[starts].all(axis=1).any())


def find_conflicts(view: View) -> list[tuple[int, int]]:
    """Return all pairs i < j of servable demands that are proved to exclude each other.

    The result is empty if there are more than `MAX_DEMANDS` demands.
    """
    if len(view.demands) > MAX_DEMANDS:
        return []
    oracle = ConflictOracle(view)
    served = [demand for demand in range(len(view.demands)) if oracle.usable(demand)]
    shapes = [view.shapes[demand][oracle.usable(demand)[0]] for demand in served]
    uses = np.zeros((len(served), len(view.capacity)), dtype=np.float32)
    for row, shape in enumerate(shapes):
        uses[row, shape.pool] = 1
    length = np.array([shape.length for shape in shapes], dtype=np.int64)
    slack = view.period[served] - length
    # Filter cheaply: shapes of lengths a and b forbid at most a + b - 1 differences.
    freedom = np.minimum(slack[:, None], slack[None, :])
    if any(spec.jitter == 0 for spec in view.demands):
        period = view.period[served]
        both = np.minimum(np.gcd.outer(period, period) - 1, slack[:, None] + slack[None, :])
        freedom = np.minimum(freedom, both)
    may_conflict = (uses @ uses.T > 0) & (length[:, None] + length[None, :] - 1 > freedom)
    return [
        (served[i], served[j])
        for i, j in zip(
            *(axis.tolist() for axis in np.nonzero(np.triu(may_conflict, 1))), strict=True
        )
        if oracle.conflict(served[i], served[j])
    ]
