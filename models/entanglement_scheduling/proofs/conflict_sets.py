"""Conflict sets: proof by memoised backtracking that some demands cannot all be admitted.

With harmonic periods (each divides the next) and non-cyclic time, windows nest. Once the demands
with longer periods are placed, the windows of a shorter period are independent subproblems. The
search therefore places the longest periods first, and solves windows with equal usage only once.
Certificates store conflict sets under the name `crowds`.
"""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.proofs.conflicts import ConflictOracle
from planner.models.entanglement_scheduling.view import View

MAX_STEPS = 20_000
"""Most starts that are tried for one set, which takes a few seconds."""
MAX_COMBINATIONS = 64
"""Most combinations of alternatives (protocols) for the demands of a set."""


class ConflictSetOracle:
    """A cached test of whether a set of demands is infeasible.

    `steps` limits the starts tried for one set, and `spent` counts those tried for all sets.
    """

    def __init__(self, view: View, steps: int = MAX_STEPS) -> None:
        self.view, self.steps = view, steps
        self.spent = 0
        self.pairs = ConflictOracle(view)
        self._cache: dict[tuple[int, ...], bool] = {}

    def conflict(self, members: Sequence[int]) -> bool:
        """Return whether it is proved that no schedule admits all of them.

        The answer is `False` in cyclic time, for non-harmonic periods and at the step limit, unless
        two of the demands conflict. The search relaxes jitter limits.
        """
        key = tuple(sorted(set(members)))
        if key not in self._cache:
            pairs = itertools.combinations(key, 2)
            self._cache[key] = any(
                self.pairs.conflict(*pair) for pair in pairs
            ) or self._is_infeasible(key)
        return self._cache[key]

    def _is_infeasible(self, members: tuple[int, ...]) -> bool:
        view = self.view
        periods = sorted({int(view.period[j]) for j in members}, reverse=True)
        is_harmonic = all(longer % shorter == 0 for longer, shorter in itertools.pairwise(periods))
        alternatives = [self.pairs.usable(j) for j in members]
        count = np.prod([float(len(usable)) for usable in alternatives])
        if view.wraps or not is_harmonic or count > MAX_COMBINATIONS:
            return False
        steps = 0
        for choice in itertools.product(*alternatives):
            shapes = [view.shapes[j][a] for j, a in zip(members, choice, strict=True)]
            search = _NestedWindowSearch(view, members, shapes, periods, self.steps - steps)
            try:
                is_possible = search.fits()
            except SpentError:
                is_possible = True
            steps += search.steps
            self.spent += search.steps
            if is_possible:
                return False
        return True


class _NestedWindowSearch:
    """Backtracking over the starts of one shape per demand; level l has the l-th longest period."""

    def __init__(
        self,
        view: View,
        members: Sequence[int],
        shapes: Sequence[Shape],
        periods: list[int],
        max_steps: int,
    ) -> None:
        self.periods, self.steps, self.max_steps = periods, 0, max_steps
        used = np.unique(np.concatenate([shape.pool for shape in shapes]))
        self.capacity = view.capacity[used, None]
        self.profiles = [
            [
                shape.profile(used, shape.length)
                for j, shape in zip(members, shapes, strict=True)
                if view.period[j] == period
            ]
            for period in periods
        ]
        self.cache: dict[tuple[int, bytes], bool] = {}

    def fits(self) -> bool:
        """Return whether all demands find starts within one longest period."""
        held = np.zeros((len(self.capacity), self.periods[0]), dtype=np.int64)
        return self.fits_window(0, held)

    def fits_window(self, level: int, held: IntArray) -> bool:
        """Return whether this level and all below it fit into a window with the usage `held`."""
        key = level, held.tobytes()
        if key not in self.cache:
            self.cache[key] = any(
                all(
                    self.fits_window(level + 1, subwindow)
                    for subwindow in self.subwindows(level, total)
                )
                for total in self.placements(level, 0, held)
            )
        return self.cache[key]

    def subwindows(self, level: int, held: IntArray) -> list[IntArray]:
        """Return the windows of the next shorter period, none after the shortest."""
        if level + 1 == len(self.periods):
            return []
        shorter = self.periods[level + 1]
        count = held.shape[1] // shorter
        return [held[:, k * shorter : (k + 1) * shorter].copy() for k in range(count)]

    def placements(self, level: int, number: int, held: IntArray) -> Iterator[IntArray]:
        """Yield the usage after each feasible placement of a level's demands from `number` on."""
        if number == len(self.profiles[level]):
            yield held
            return
        profile = self.profiles[level][number]
        length = profile.shape[1]
        views = np.lib.stride_tricks.sliding_window_view(held, length, axis=1)
        free = (views + profile[:, None, :] <= self.capacity[:, :, None]).all(axis=(0, 2))
        for start in np.flatnonzero(free).tolist():
            self.steps += 1
            if self.steps > self.max_steps:
                raise SpentError
            total = held.copy()
            total[:, start : start + length] += profile
            yield from self.placements(level, number + 1, total)
