"""Brute-force optimum of a tiny instance.

All choices of admitted demands and their protocols are sorted by objective value. The first one for
which backtracking finds feasible start times is optimal.
"""

import itertools
import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.entanglement_scheduling.evaluation.objective import alternative_values
from planner.models.entanglement_scheduling.evaluation.scope import (
    OFFERED,
    SHORTENED,
    UNINTERRUPTED,
)
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.view import View

SCOPES = (OFFERED, SHORTENED, UNINTERRUPTED)
"""Classes of plans that are enumerated; preemption or other protocols may do better."""
MAX_CHOICES = 20_000
"""Most combinations of admitted demands and protocols."""
MAX_HYPERPERIOD = 64
"""In slots."""
MAX_STEPS = 60_000
"""Most repetitions that are placed altogether; a few seconds."""
Choice = tuple[tuple[int, int], ...]
"""Pairs of an admitted demand and its alternative, demands ascending."""


class EnumeratedOptimum(NamedTuple):
    """An optimal schedule, or the finding that there is none."""

    value: float | None
    """The optimum; `None` if the instance is infeasible."""
    choice: Choice = ()
    starts: tuple[IntArray, ...] = ()
    """Per admitted demand, (H/p,)."""


def optimum(instance: EntanglementScheduling) -> float | None:
    """Return the optimal objective over the candidate protocols.

    `None` where there is no schedule, or too much to enumerate.
    """
    solution = enumerate_all(instance)
    return None if solution is None else solution.value


def enumerate_all(instance: EntanglementScheduling) -> EnumeratedOptimum | None:
    """Return an optimal schedule of a tiny instance, or `None` where there is too much to try."""
    view = instance.view
    if view.hyperperiod > MAX_HYPERPERIOD or not _has_few_choices(view):
        return None
    search = _StartTimeSearch(view)
    try:
        sign = 1.0 if instance.objective == "latency" else -1.0
        for value, choice in sorted(
            _choices(view), key=lambda scored: (sign * scored[0], scored[1])
        ):
            starts = search.place(choice)
            if starts is not None:
                return EnumeratedOptimum(value, choice, starts)
    except SpentError:
        return None
    return EnumeratedOptimum(None)


def _has_few_choices(view: View) -> bool:
    if view.is_rigid:
        return 1 << len(view.demands) <= MAX_CHOICES
    # Under a budget, the candidates of two allocations are combined.
    most = view.instance.protocols.most * (2 if view.instance.topology.qubit_budget else 1)
    options = (most if demand.mandatory else most + 1 for demand in view.demands)
    return math.prod(options) <= MAX_CHOICES


def _choices(view: View) -> Iterator[tuple[float, Choice]]:
    """Yield every set of demands with all mandatory ones, each with each of its alternatives."""
    value = alternative_values(view)
    options = []
    for j, demand in enumerate(view.demands):
        modes: list[int | None] = [] if demand.mandatory else [None]
        modes += [a for a, shape in enumerate(view.shapes[j]) if shape.length <= demand.period]
        options.append(modes)
    for taken in itertools.product(*options):
        choice = tuple((j, a) for j, a in enumerate(taken) if a is not None)
        yield float(sum(value[j][a] for j, a in choice)), choice


class _StartTimeSearch:
    """Backtracking over the start of each repetition; a mode is a pair (demand, alternative)."""

    def __init__(self, view: View) -> None:
        self.view = view
        self.steps = 0
        self.clash: dict[Choice, bool] = {}
        self.masks: dict[tuple[int, int], IntArray] = {}

    def place(self, choice: Choice) -> tuple[IntArray, ...] | None:
        """Return starts of all repetitions of a choice, or `None` where there are none."""
        if any(self.conflict(pair) for pair in itertools.combinations(choice, 2)):
            return None
        return self._place(choice)

    def conflict(self, pair: Choice) -> bool:
        """Return whether two modes are infeasible together."""
        if pair not in self.clash:
            self.clash[pair] = self._place(pair) is None
        return self.clash[pair]

    def _place(self, choice: Choice) -> tuple[IntArray, ...] | None:
        held = np.zeros_like(self.mask(choice[0])[0]) if choice else np.zeros(0, np.int64)
        solution = self._place_from(choice, 0, [], held)
        return (
            None if solution is None else tuple(np.array(starts, np.int64) for starts in solution)
        )

    def mask(self, mode: tuple[int, int]) -> IntArray:
        """Return what an alternative holds if it starts in each slot, (H, P, H)."""
        if mode not in self.masks:
            pools, slots = np.arange(len(self.view.pools)), self.view.hyperperiod
            demand, alternative = mode
            held = self.view.shapes[demand][alternative].profile(pools, slots)
            self.masks[mode] = np.stack([np.roll(held, start, axis=1) for start in range(slots)])
        return self.masks[mode]

    def _place_from(
        self, choice: Choice, row: int, done: list[list[int]], held: IntArray
    ) -> list[list[int]] | None:
        if row == len(choice):
            return done
        for starts, total in self._placements(choice[row], row == 0, [], held):
            solution = self._place_from(choice, row + 1, [*done, starts], total)
            if solution is not None:
                return solution
        return None

    def _placements(
        self, mode: tuple[int, int], is_first: bool, starts: list[int], held: IntArray
    ) -> Iterator[tuple[list[int], IntArray]]:
        """Yield all feasible starts of one demand's repetitions, with the resulting usage."""
        view, j = self.view, mode[0]
        period = view.demands[j].period
        if len(starts) == view.hyperperiod // period:
            if self._closes_within_jitter(j, starts):
                yield starts, held
            return
        for start in self._start_range(mode, is_first, starts):
            self.steps += 1
            if self.steps > MAX_STEPS:
                raise SpentError
            total = held + self.mask(mode)[start % view.hyperperiod]
            peak = total.max(axis=1)
            is_affordable = not view.network.spare or view.network.affords(peak[::2])
            if is_affordable and (peak <= view.capacity).all():
                yield from self._placements(mode, is_first, [*starts, start], total)

    def _start_range(self, mode: tuple[int, int], is_first: bool, starts: list[int]) -> range:
        """Return where the next repetition may start, given those before it.

        A cyclic schedule can be rotated, so its very first repetition is fixed to slot 0.
        """
        view = self.view
        demand, alternative = mode
        spec, shape = view.demands[demand], view.shapes[demand][alternative]
        slack, offset = spec.period - shape.length, len(starts) * spec.period
        offsets = [start - k * spec.period for k, start in enumerate(starts)]
        if not view.wraps:
            low, high = 0, slack
        elif not offsets:
            low, high = 0, 0 if is_first else spec.period - 1 + slack
        else:
            low, high = max(offsets) - slack, min(offsets) + slack
        if offsets and spec.jitter is not None:
            low, high = max(low, offsets[-1] - spec.jitter), min(high, offsets[-1] + spec.jitter)
        return range(offset + low, offset + high + 1)

    def _closes_within_jitter(self, j: int, starts: list[int]) -> bool:
        """Return whether the last and the first repetition are close enough to a period apart."""
        demand = self.view.demands[j]
        last = starts[-1] - (len(starts) - 1) * demand.period
        return demand.jitter is None or abs(starts[0] - last) <= demand.jitter
