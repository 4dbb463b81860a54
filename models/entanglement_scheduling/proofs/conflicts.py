"""The conflict graph: pairs of periodic demands that no schedule can admit together.

An admitted demand runs one of its alternatives (candidate protocols) once in each of its windows,
which are consecutive intervals of one period. Each run is a repetition. The shape of an alternative
says when it holds qubits of which pool. Its slack is the period minus its length: the latest start
within a window. In cyclic time (`view.wraps`), a demand's windows may begin in any slot.

A demand's jitter limit bounds how far the time between two starts may differ from the period. With
a limit of 0, the demand is strictly periodic.

Whether two shapes overload a pool depends only on the difference d of their starts. Strictly
periodic demands meet at exactly the d of one residue class modulo the gcd of their periods (Korst,
Aarts, Lenstra and Wessels 1991), so their test is exact. With jitter the test is only sufficient:
two demands conflict if some repetition of one, wherever it starts, forbids every start in some
window of the other.
"""

import itertools
import math
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.entanglement_scheduling.compiled.shape import Levels, Shape, levels_of, peak_use
from planner.models.entanglement_scheduling.view import View

MAX_DEMANDS = 3_000
"""Most demands for which the conflict graph is built; its matrices are quadratic in them."""


class ForbiddenOffsets(NamedTuple):
    """Differences of two starts at which two shapes hold too many qubits together."""

    least: int
    """The difference to which the first entry of `mask` belongs."""
    mask: np.ndarray[tuple[int], np.dtype[np.bool_]]
    """(differences,): whether each is forbidden; all others are allowed."""


def forbidden_offsets(
    first: Shape, first_levels: Levels, second: Shape, second_levels: Levels, capacity: IntArray
) -> ForbiddenOffsets:
    """Return the start differences, first minus second, at which two shapes overload a pool.

    `first_levels[pool][l]` lists the intervals in which the first shape holds more than l qubits.
    """
    # The shapes overlap in time only for -first.length < d < second.length.
    least = 1 - first.length
    change = np.zeros(first.length + second.length, dtype=np.int64)
    for pool in first_levels.keys() & second_levels.keys():
        size = int(capacity[pool])
        for level, spans in enumerate(first_levels[pool]):
            # If the first holds more than `level` qubits, the second may hold at most `rest`.
            rest = size - level - 1
            if not 0 <= rest < len(second_levels[pool]):
                continue

            # Two intervals overlap if other_begin - end < d < other_end - begin. For every two
            # intervals, add 1 to `change` where that range begins, and -1 just after it. The
            # running sum of `change` then counts the overlaps at each d.
            begin, end = spans.T
            other_begin, other_end = second_levels[pool][rest].T
            range_begin = other_begin - end[:, None] + 1
            range_end = other_end - begin[:, None]
            np.add.at(change, range_begin.ravel() - least, 1)
            np.add.at(change, range_end.ravel() - least, -1)
    return ForbiddenOffsets(least, np.cumsum(change)[:-1] > 0)


def free_phases(offsets: ForbiddenOffsets, modulus: int) -> BoolArray:
    """Return which residues of the difference of two strictly periodic starts are allowed.

    `modulus` is the greatest common divisor of the two periods, and the length of the result.
    """
    forbidden = offsets.least + np.flatnonzero(offsets.mask)
    is_allowed = np.ones(modulus, dtype=bool)
    is_allowed[forbidden % modulus] = False
    return is_allowed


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
        """Return per pool and level l when an alternative holds more than l qubits."""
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

        slack_i = int(view.period[i]) - first.length
        slack_j = int(view.period[j]) - second.length
        if view.demands[i].jitter == 0 and view.demands[j].jitter == 0:
            return not self._has_feasible_phase(i, j, offsets, slack_i, slack_j)

        if self._blocks_window(i, j, offsets, slack_i, slack_j):
            return True

        # Exchange the roles of the demands, which negates the differences of their starts.
        mirrored = ForbiddenOffsets(1 - second.length, offsets.mask[::-1])
        return self._blocks_window(j, i, mirrored, slack_j, slack_i)

    def _has_feasible_phase(
        self, i: int, j: int, offsets: ForbiddenOffsets, slack_i: int, slack_j: int
    ) -> bool:
        """Return whether two strictly periodic demands have first starts that never collide."""
        period = self.view.period
        modulus = math.gcd(int(period[i]), int(period[j]))
        is_allowed = free_phases(offsets, modulus)
        if self.view.wraps or slack_i + slack_j + 1 >= modulus:  # Every residue can be reached.
            return bool(is_allowed.any())

        # The first starts lie in [0, slack_i] and [0, slack_j], which limits their difference.
        reachable = np.arange(-slack_j, slack_i + 1) % modulus
        return bool(is_allowed[reachable].any())

    def _blocks_window(
        self,
        victim: int,
        blocker: int,
        offsets: ForbiddenOffsets,
        victim_slack: int,
        blocker_slack: int,
    ) -> bool:
        """Return whether a repetition of `blocker` always blocks an entire window of `victim`.

        `offsets` are starts of `victim` minus starts of `blocker`.
        """
        # A window that opens o slots after the blocker's start offers the offsets o to
        # o + victim_slack. It is blocked if all are forbidden; a moving sum finds each such o.
        starts_per_window = victim_slack + 1
        if starts_per_window > len(offsets.mask):
            return False
        forbidden_starts = np.convolve(
            offsets.mask, np.ones(starts_per_window, dtype=np.int64), mode="valid"
        )
        blocked_openings = offsets.least + np.flatnonzero(forbidden_starts == starts_per_window)
        if not blocked_openings.size:
            return False

        # The victim's windows open at multiples of its period. A start s of the blocker thus blocks
        # one of them if s + o is such a multiple, that is, if s = -o modulo the period.
        period = int(self.view.period[victim])
        is_blocking = np.zeros(period, dtype=bool)
        is_blocking[-blocked_openings % period] = True
        if self.view.wraps or blocker_slack + 1 >= period:  # The blocker can choose any residue.
            return bool(is_blocking.all())

        # Look for a window of the blocker in which every start is blocking. Modulo the victim's
        # period, the openings of these windows repeat after `distinct_windows`.
        blocker_period = int(self.view.period[blocker])
        distinct_windows = period // math.gcd(period, blocker_period)
        openings = np.arange(distinct_windows) * blocker_period % period
        starts = (openings[:, None] + np.arange(blocker_slack + 1)) % period
        always_blocks = is_blocking[starts].all(axis=1)  # `starts` is (windows, starts per window).
        return bool(always_blocks.any())


def find_conflicts(view: View) -> list[tuple[int, int]]:
    """Return all pairs i < j of servable demands that are proved to exclude each other.

    The result is empty if there are more than `MAX_DEMANDS` demands.
    """
    if len(view.demands) > MAX_DEMANDS:
        return []

    # A conflict must hold for all alternatives, so the first one of each demand serves as a filter.
    oracle = ConflictOracle(view)
    servable = [demand for demand in range(len(view.demands)) if oracle.usable(demand)]
    shapes = [view.shapes[demand][oracle.usable(demand)[0]] for demand in servable]
    rows, columns = np.nonzero(np.triu(_may_conflict(view, servable, shapes), 1))

    conflicts = []
    for row, column in zip(rows.tolist(), columns.tolist(), strict=True):
        if oracle.conflict(servable[row], servable[column]):
            conflicts.append((servable[row], servable[column]))
    return conflicts


def _may_conflict(view: View, demands: list[int], shapes: list[Shape]) -> BoolArray:
    """Return a cheap necessary condition for a conflict, for n demands with one shape each; (n, n).

    The shapes must share a pool, and be long enough to forbid all the starts that a demand has.
    """
    uses_pool = np.zeros((len(demands), len(view.capacity)), dtype=np.float32)
    for row, shape in enumerate(shapes):
        uses_pool[row, shape.pool] = 1
    share_a_pool = uses_pool @ uses_pool.T > 0

    # Two demands can conflict only if more than `freedom` differences of their starts are
    # forbidden. Blocking a window takes slack + 1 of them, so `freedom` is the smaller slack.
    period = view.period[demands]
    length = np.array([shape.length for shape in shapes], dtype=np.int64)
    slack = period - length
    freedom = np.minimum(slack[:, None], slack[None, :])
    if any(spec.jitter == 0 for spec in view.demands):
        # Strictly periodic demands conflict if every reachable residue is forbidden. They reach
        # at least min(gcd of the periods, sum of the slacks + 1), and `if_periodic` is one less.
        if_periodic = np.minimum(np.gcd.outer(period, period) - 1, slack[:, None] + slack[None, :])
        freedom = np.minimum(freedom, if_periodic)

    # Shapes of lengths a and b forbid at most a + b - 1 differences.
    max_forbidden = length[:, None] + length[None, :] - 1
    return np.asarray(share_a_pool & (max_forbidden > freedom))
