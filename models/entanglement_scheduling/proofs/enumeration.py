"""Brute-force optimum of a tiny instance.

A demand with period p has H / p repetitions. Together, the running protocols must never hold more
qubits than any of the P pools has.

All choices of admitted demands and their alternatives are sorted by objective value. The first one
for which backtracking finds feasible start times is optimal.
"""

import itertools
import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
from planner.models.entanglement_scheduling.evaluation.objective import alternative_values
from planner.models.entanglement_scheduling.evaluation.scope import (
    FEW_LANES,
    OFFERED,
    SHORTENED,
    UNINTERRUPTED,
)
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.view import View

SCOPES = (OFFERED, SHORTENED, FEW_LANES, UNINTERRUPTED)
"""Classes of plans for which the result is optimal: those that run candidate protocols (with the
given or with shortened periods) or fixed tasks, without preemption. Other plans may do better."""
MAX_CHOICES = 20_000
"""Most combinations of admitted demands and protocols."""
MAX_HYPERPERIOD = 64
"""Longest hyperperiod that is enumerated, in slots."""
MAX_STEPS = 60_000
"""Most starts that are tried altogether, which takes a few seconds."""

Mode = tuple[int, int]
"""An admitted demand, and the index of its alternative."""
Choice = tuple[Mode, ...]
"""One mode for each admitted demand, demands ascending."""


class EnumeratedOptimum(NamedTuple):
    """An optimal schedule, or the finding that there is none."""

    value: float | None
    """The optimum; `None` if the instance is infeasible."""
    choice: Choice = ()
    starts: tuple[IntArray, ...] = ()
    """Per admitted demand, the start slot of each repetition, (H/p,)."""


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

    # Try the best choices first. Only latency is minimised.
    sign = 1.0 if instance.objective == "latency" else -1.0
    search = _StartTimeSearch(view)
    try:
        ranked = sorted((sign * value, choice, value) for value, choice in _choices(view))
        for _, choice, value in ranked:
            starts = search.place(choice)
            if starts is not None:
                return EnumeratedOptimum(value, choice, starts)
    except SpentError:  # The search has reached `MAX_STEPS`.
        return None
    return EnumeratedOptimum(None)


def _has_few_choices(view: View) -> bool:
    """Return whether the choices are within `MAX_CHOICES`, without searching for the protocols."""
    if view.is_rigid:  # The demands are fixed tasks, so each is only admitted or rejected.
        choices: int = 2 ** len(view.demands)
        return choices <= MAX_CHOICES

    # Estimate each demand's alternatives by the input's limit on their number.
    alternatives = view.instance.protocols.most
    if view.instance.topology.qubit_budget:
        # Under a qubit budget, candidates are searched twice: with all spare qubits at each node,
        # and with them spread evenly.
        alternatives *= 2

    # An optional demand has one more option, which is to be rejected.
    options = (alternatives if demand.mandatory else alternatives + 1 for demand in view.demands)
    return math.prod(options) <= MAX_CHOICES


def _choices(view: View) -> Iterator[tuple[float, Choice]]:
    """Yield every choice that admits all mandatory demands, with its objective value."""
    value = alternative_values(view)  # By [demand][alternative].

    # List the alternatives that fit into each demand's period; `None` rejects the demand.
    options_by_demand = []
    for j, demand in enumerate(view.demands):
        options: list[int | None] = [] if demand.mandatory else [None]
        options += [a for a, shape in enumerate(view.shapes[j]) if shape.length <= demand.period]
        options_by_demand.append(options)

    for taken in itertools.product(*options_by_demand):
        choice = tuple((j, a) for j, a in enumerate(taken) if a is not None)
        yield float(sum(value[j][a] for j, a in choice)), choice


class _StartTimeSearch:
    """Backtracking over the start of each repetition, one demand after another.

    A `usage` is the number of qubits that are taken in each pool and slot, (P, H).
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.steps = 0
        self._conflicts: dict[Choice, bool] = {}
        self._usages: dict[Mode, IntArray] = {}

    def place(self, choice: Choice) -> tuple[IntArray, ...] | None:
        """Return starts of all repetitions of a choice, or `None` where there are none."""
        # Many choices share a pair of modes, so the cached test of pairs comes first.
        if any(self.conflict(pair) for pair in itertools.combinations(choice, 2)):
            return None
        return self._place(choice)

    def conflict(self, pair: Choice) -> bool:
        """Return whether two modes are infeasible together."""
        if pair not in self._conflicts:
            self._conflicts[pair] = self._place(pair) is None
        return self._conflicts[pair]

    def _place(self, choice: Choice) -> tuple[IntArray, ...] | None:
        idle = np.zeros((len(self.view.pools), self.view.hyperperiod), np.int64)
        solution = self._place_from(choice, 0, [], idle)
        if solution is None:
            return None
        return tuple(np.array(starts, np.int64) for starts in solution)

    def _usage_by_start(self, mode: Mode) -> IntArray:
        """Return the usage of one repetition of a mode for each start slot, (H, P, H)."""
        if mode not in self._usages:
            demand, alternative = mode
            pools = np.arange(len(self.view.pools))
            slots = self.view.hyperperiod

            # `profile` is the usage, (P, H), of a repetition that starts in slot 0.
            profile = self.view.shapes[demand][alternative].profile(pools, slots)
            shifted = [np.roll(profile, start, axis=1) for start in range(slots)]
            self._usages[mode] = np.stack(shifted)
        return self._usages[mode]

    def _place_from(
        self, choice: Choice, position: int, earlier_starts: list[list[int]], usage: IntArray
    ) -> list[list[int]] | None:
        """Place the modes from `position` on; return the starts of all modes, or `None`."""
        if position == len(choice):
            return earlier_starts

        for starts, new_usage in self._placements(choice[position], position == 0, [], usage):
            solution = self._place_from(choice, position + 1, [*earlier_starts, starts], new_usage)
            if solution is not None:
                return solution
        return None

    def _placements(
        self, mode: Mode, is_first: bool, starts: list[int], usage: IntArray
    ) -> Iterator[tuple[list[int], IntArray]]:
        """Yield each feasible completion of one demand's `starts`, with the resulting usage."""
        view = self.view
        demand, _ = mode
        if len(starts) == view.hyperperiod // view.demands[demand].period:
            if self._closes_within_jitter(demand, starts):
                yield starts, usage
            return

        for start in self._start_range(mode, is_first, starts):
            self.steps += 1
            if self.steps > MAX_STEPS:
                raise SpentError

            new_usage = usage + self._usage_by_start(mode)[start % view.hyperperiod]
            peak = new_usage.max(axis=1)  # By pool.

            # One distribution of the spare qubits must cover every node's peak use of communication
            # qubits.
            network = view.network
            is_affordable = not network.spare_qubits or network.affords(peak[COMMUNICATION_POOLS])
            if is_affordable and (peak <= view.pool_qubits).all():
                yield from self._placements(mode, is_first, [*starts, start], new_usage)

    def _start_range(self, mode: Mode, is_first: bool, starts: list[int]) -> range:
        """Return the slots in which the next repetition may start, given the earlier `starts`.

        The delay of repetition k is its start minus k periods, and is kept from `low` to `high`.
        The `slack` is the period minus the protocol's length. The demand's `jitter`, if it has one,
        limits the difference between consecutive delays. `is_first` marks the first demand placed.
        """
        view = self.view
        demand, alternative = mode
        spec = view.demands[demand]
        slack = spec.period - view.shapes[demand][alternative].length
        delays = [start - k * spec.period for k, start in enumerate(starts)]

        if not view.wraps:
            # Periods begin at multiples of their length, and a repetition ends within its own.
            low, high = 0, slack
        elif delays:
            # In cyclic time (`wraps`), a demand's periods may begin in any slot. Its delays need
            # then only differ from each other by at most the slack.
            low, high = max(delays) - slack, min(delays) + slack
        elif is_first:
            # A cyclic schedule can be rotated, so its very first repetition is fixed to slot 0.
            low, high = 0, 0
        else:
            # The first period begins in one of `period` slots, and the start may add the slack.
            low, high = 0, spec.period - 1 + slack

        if delays and spec.jitter is not None:
            low = max(low, delays[-1] - spec.jitter)
            high = min(high, delays[-1] + spec.jitter)

        undelayed = len(starts) * spec.period
        return range(undelayed + low, undelayed + high + 1)

    def _closes_within_jitter(self, demand: int, starts: list[int]) -> bool:
        """Return whether the jitter limit holds from the last repetition to the next first one."""
        spec = self.view.demands[demand]
        last_delay = starts[-1] - (len(starts) - 1) * spec.period
        return spec.jitter is None or abs(starts[0] - last_delay) <= spec.jitter
