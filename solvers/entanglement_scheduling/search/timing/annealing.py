"""Simulated annealing of a timetable by ruin and recreate, guided by Lagrange multipliers.

Among many demands, most rejected ones are not worth their qubit time, and one move rarely frees
enough for another. The multipliers show which to try, and reward a move that only saves qubit time.
"""

import math
import random
from collections.abc import Collection
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.protocols.fitted.options import Option
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.search.timing.admission import (
    MAX_ALTERNATING,
    AdmissionSearch,
    Placement,
)
from planner.solvers.entanglement_scheduling.search.timing.occupancy import (
    Hold,
    Occupancy,
    holds_of,
)

MIN_ADMITTED = 20
"""Admitted demands from which mixed periods are annealed; CP-SAT can replan most of fewer."""
DUAL_STEPS, FULL_LOAD = 40, 0.9
"""Subgradient steps, and the utilisation at which they count a pool as full."""
MIN_DUAL_SHARE = 0.02
"""Share of the largest multiplier that is added for all communication qubits."""
COST_SHARE = 0.5
"""Share of an option's dual cost that is deducted from its value: not all saved time is usable."""
TEMPERATURE = 0.1
"""Initial temperature, in mean values of an admitted demand. It falls linearly to zero."""
DENSITY_EXPONENT = 6
"""A rejected demand is drawn in proportion to this power of its value per cost."""
MIN_RIVALRY = 0.05
"""Weight of a demand that shares no priced pool with the added one; the highest is about 1."""
MAX_REMOVED, MAX_ADDED, MAX_TRIED = 5, 3, 16
"""Most demands that a round takes out and adds, and most options of each."""
COST_NOISE, PERIOD_NOISE = 0.2, 3
"""Largest random surcharge on the options of a period, and factor on a period's turn."""


class _Choice(NamedTuple):
    """An option of a demand, with its position in `AdmissionSearch.options`."""

    position: int
    option: Option
    holds: list[Hold]
    is_strict: bool
    cost: float
    profit: float


def suits_annealing(view: View, admitted: Collection[int], least: int = MIN_ADMITTED) -> bool:
    """Return whether a timetable has fixed pools, enough valued demands, and all mandatory ones."""
    valued = np.count_nonzero(demand_values(view)[list(admitted)])
    if view.network.spare or valued < least:
        return False
    return all(j in admitted for j, demand in enumerate(view.demands) if demand.mandatory)


def pool_duals(search: AdmissionSearch) -> FloatArray:
    """Return the value of one qubit of each pool, by exponentiated subgradient steps."""
    total = sum(search.value[j] for j in search.options)
    duals = np.full(len(search.size), total / search.size.sum())
    for step in range(1, DUAL_STEPS + 1):
        used = np.zeros(len(duals))
        for j, pools in search.pools.items():
            cost = search.use[j] @ duals[pools]
            cheapest = cost.argmin()
            if cost[cheapest] < search.value[j] or search.view.demands[j].mandatory:
                used[pools] += search.use[j][cheapest]
        excess = np.minimum(used / search.size - FULL_LOAD, 1)
        duals *= np.exp(excess / math.sqrt(step))
    duals[::2] += MIN_DUAL_SHARE * duals.max()
    return duals


class Annealing:
    """The last stage of a search on fixed pools, within the cycle that the search has chosen."""

    def __init__(self, search: AdmissionSearch) -> None:
        self.search = search
        self.rng = random.Random(0)
        self.occupancy = Occupancy(search.view.network, math.lcm(*search.periods()))
        self.mandatory = {j for j in search.options if search.view.demands[j].mandatory}
        self.duals = pool_duals(search)
        self.choices = {j: self._cheapest_choices(j) for j in search.options}
        self.appeal = {
            j: (search.value[j] / own[0].cost) ** DENSITY_EXPONENT
            for j, own in self.choices.items()
            if search.value[j] > 0
        }
        self.profile = np.zeros(search.use_of.shape)
        """(demands, pools): the dual costs of each demand's cheapest option, as a unit vector."""
        for j, pools in search.pools.items():
            costs = search.use[j][self.choices[j][0].position] * self.duals[pools]
            self.profile[j, pools] = costs / np.linalg.norm(costs)
        self.placed: dict[int, tuple[_Choice, int]] = {}
        in_cycle = (1 << self.occupancy.cycle) - 1
        for j, own in search.placed.items():
            self._place(j, self._choice(j, own.option), own.starts & in_cycle)

    def _cheapest_choices(self, j: int) -> list[_Choice]:
        search = self.search
        cost = search.use[j] @ self.duals[search.pools[j]]
        by_cost = np.argsort(cost, kind="stable").tolist()
        usable = [k for k in by_cost if self.occupancy.cycle % search.options[j][k].period == 0]
        return [self._choice(j, position) for position in usable[:MAX_TRIED]]

    def _choice(self, j: int, position: int) -> _Choice:
        search = self.search
        option = search.options[j][position]
        # An insertion that fails should fail on its first pool.
        holds = sorted(holds_of(option), key=lambda hold: -self.duals[hold.pool])
        cost = float(search.use[j][position] @ self.duals[search.pools[j]])
        profit = search.value[j] - COST_SHARE * cost
        return _Choice(position, option, holds, search.is_strict(j, option), cost, profit)

    def run(self, rounds: int) -> None:
        """Anneal, and store each better timetable in `search.placed` at once.

        The search's own occupancy is not updated, so it can only be annealed afterwards.
        """
        search = self.search
        _, best = search.score
        hottest = TEMPERATURE * best / len(self.placed)
        for done in range(rounds):
            if self.appeal.keys() <= self.placed.keys():
                return
            raise_if_stopped()
            placed = dict(self.placed)
            levels = list(self.occupancy.levels)
            allowed_loss = hottest * (1 - done / rounds) * self.rng.expovariate(1)
            if not self._replan(allowed_loss):
                self.placed = placed
                self.occupancy.levels = levels
            elif (value := math.fsum(search.value[j] for j in self.placed)) > best:
                best = value
                search.placed = {
                    j: Placement(own.position, search.occupancy.tiled(starts, self.occupancy.cycle))
                    for j, (own, starts) in self.placed.items()
                }

    def _neighbourhood(self) -> tuple[list[int], list[int]]:
        """Draw rejected demands that compete for the same pools, and their admitted rivals."""
        rng = self.rng
        rejected = [j for j in self.appeal if j not in self.placed]
        (first,) = rng.choices(rejected, [self.appeal[j] for j in rejected])
        rivalry = (self.profile @ self.profile[first] + MIN_RIVALRY).tolist()
        weights = [self.appeal[j] * rivalry[j] for j in rejected]
        added = dict.fromkeys([first, *rng.choices(rejected, weights, k=MAX_ADDED - 1)])
        rivals = sorted(self.placed, key=lambda j: -rivalry[j] * rng.random() ** 3)
        return list(added), rivals[: rng.randint(1, MAX_REMOVED)]

    def _replan(self, allowed_loss: float) -> bool:
        """Ruin and recreate a neighbourhood; return False as soon as it must lose too much."""
        rng = self.rng
        added, removed = self._neighbourhood()
        balance = allowed_loss
        for j in removed:
            choice, starts = self.placed.pop(j)
            self.occupancy.release(choice.holds, starts)
            balance -= choice.profit
        noise = COST_NOISE * rng.random()
        factor = {period: 1 + noise * rng.random() for period in self.search.menu}
        ranked = {
            j: sorted(self.choices[j], key=lambda own: own.cost * factor[own.option.period])
            for j in removed + added
        }
        # Short periods have the least freedom, so they tend to go first.
        turn = {j: own[0].option.period * PERIOD_NOISE ** rng.random() for j, own in ranked.items()}
        last = added[rng.randint(0, 1) :] + removed[: rng.choice((0, 0, 1))]
        attainable = {j: max(0.0, self.choices[j][0].profit) for j in ranked}
        for j in sorted(ranked, key=lambda j: (j in last, turn[j])):
            if balance + sum(attainable.values()) < 0:
                return False
            del attainable[j]
            balance += self._insert(j, ranked[j])
        return balance >= 0 and self.mandatory <= self.placed.keys()

    def _insert(self, j: int, choices: list[_Choice]) -> float:
        """Place a demand with the first choice that fits; return its profit, or else zero."""
        table = self.occupancy
        for own in choices:
            free = table.free_starts(
                own.option, own.holds, is_strict=own.is_strict, may_spend=False
            )
            if free:
                period = own.option.period
                alternates = not own.is_strict and table.cycle <= MAX_ALTERNATING * period
                self._place(j, own, table.one_per_period(free, period, alternates=alternates))
                return own.profit
        return 0.0

    def _place(self, j: int, choice: _Choice, starts: int) -> None:
        self.occupancy.reserve(choice.holds, starts)
        self.placed[j] = choice, starts
