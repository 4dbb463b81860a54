"""Simulated annealing of a timetable by ruin and recreate, guided by Lagrange multipliers.

This continues an `AdmissionSearch`, in which each admitted demand j has an option (a period and a
protocol) and a bitset of start slots. Among many demands, most rejected ones are not worth their
qubit time, and one move rarely frees enough qubits for another demand.

Each pool of qubits therefore gets a multiplier (dual), the value of one of its qubits. An option's
cost is its mean use of the pools at these values, and its profit is the demand's value less a share
of that cost. A round draws rejected demands of high value per cost, removes admitted ones that use
the same pools, and inserts all of them again. It is accepted by the Metropolis rule on the total
profit, which also rewards a move that only saves qubit time.
"""

import math
import random
from collections.abc import Collection
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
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

# All constants, including those of the random choices in `Annealing`, are tuning values.
MIN_ADMITTED = 20
"""Fewest admitted demands for annealing a mix of periods. With fewer, CP-SAT can replan most."""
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
"""Weight of a demand that shares no costly pool with the added one; the highest is about 1."""
MAX_REMOVED, MAX_ADDED, MAX_TRIED = 5, 3, 16
"""Most demands that a round takes out and adds, and most options of each."""
COST_NOISE = 0.2
"""Largest random surcharge on the costs of a period's options."""
PERIOD_NOISE = 3
"""Largest random factor on a demand's period, by which the insertions are ordered."""


class _Choice(NamedTuple):
    """An option of a demand, with its position in `AdmissionSearch.options`."""

    position: int
    option: Option
    holds: list[Hold]
    is_strict: bool
    """Whether it must repeat strictly periodically."""
    cost: float
    profit: float


def suits_annealing(
    view: View, admitted: Collection[int], min_admitted: int = MIN_ADMITTED
) -> bool:
    """Return whether a timetable can be annealed.

    The pools must have fixed sizes, so there must be no `spare` qubits of a qubit budget. The
    `admitted` demands must include all mandatory ones, and `min_admitted` with a positive value.
    """
    with_value = np.count_nonzero(demand_values(view)[list(admitted)])
    if view.network.spare or with_value < min_admitted:
        return False
    return all(j in admitted for j, demand in enumerate(view.demands) if demand.mandatory)


def pool_duals(search: AdmissionSearch) -> FloatArray:
    """Return the value of one qubit of each pool, by exponentiated subgradient steps."""
    total_value = sum(search.value[j] for j in search.options)
    duals = np.full(len(search.pool_size), total_value / search.pool_size.sum())

    for step in range(1, DUAL_STEPS + 1):
        # Each demand takes its cheapest option if that costs less than the demand is worth.
        busy = np.zeros(len(duals))
        for j, pools in search.pools.items():
            cost = search.option_use[j] @ duals[pools]
            cheapest = cost.argmin()
            if cost[cheapest] < search.value[j] or search.view.demands[j].mandatory:
                busy[pools] += search.option_use[j][cheapest]

        # Overfull pools become more expensive, and the others cheaper.
        excess = np.minimum(busy / search.pool_size - FULL_LOAD, 1)
        duals *= np.exp(excess / math.sqrt(step))

    # Pools with an even index hold communication qubits, and the others storage qubits. Every
    # option uses communication qubits, so this surcharge keeps all costs positive.
    duals[COMMUNICATION_POOLS] += MIN_DUAL_SHARE * duals.max()
    return duals


class Annealing:
    """The last stage of a search on fixed pools, within the cycle that the search has chosen.

    Attributes
    ----------
    choices
        For each demand, its cheapest options whose periods divide the cycle, the cheapest first.
    draw_weight
        For each demand of positive value, its weight in the draw of rejected demands.
    cost_profile
        (demands, pools): the cost of each demand's cheapest option by pool, as a unit vector. The
        dot product of two rows says how much the two demands compete.
    placed
        The current timetable: the choice and the starts of each admitted demand.

    """

    def __init__(self, search: AdmissionSearch) -> None:
        self.search = search
        self.rng = random.Random(0)
        self.mandatory = {j for j in search.options if search.view.demands[j].mandatory}
        self.occupancy = Occupancy(search.view.network, math.lcm(*search.periods()))

        self.duals = pool_duals(search)
        self.choices = {j: self._cheapest_choices(j) for j in search.options}
        self.draw_weight = {
            j: (search.value[j] / choices[0].cost) ** DENSITY_EXPONENT
            for j, choices in self.choices.items()
            if search.value[j] > 0
        }
        self.cost_profile = np.zeros(search.placed_use.shape)
        for j, pools in search.pools.items():
            costs = search.option_use[j][self.choices[j][0].position] * self.duals[pools]
            self.cost_profile[j, pools] = costs / np.linalg.norm(costs)

        # Take over the search's timetable, cut to this cycle, which divides that of its menu.
        self.placed: dict[int, tuple[_Choice, int]] = {}
        in_cycle = (1 << self.occupancy.cycle) - 1
        for j, placement in search.placed.items():
            self._place(j, self._choice(j, placement.option), placement.starts & in_cycle)

    def _cheapest_choices(self, j: int) -> list[_Choice]:
        search = self.search
        cost = search.option_use[j] @ self.duals[search.pools[j]]
        by_cost = np.argsort(cost, kind="stable").tolist()
        usable = [k for k in by_cost if self.occupancy.cycle % search.options[j][k].period == 0]
        return [self._choice(j, position) for position in usable[:MAX_TRIED]]

    def _choice(self, j: int, position: int) -> _Choice:
        search = self.search
        option = search.options[j][position]
        # With the scarcest pools first, an insertion that fails does so early.
        holds = sorted(holds_of(option), key=lambda hold: -self.duals[hold.pool])
        cost = float(search.option_use[j][position] @ self.duals[search.pools[j]])
        profit = search.value[j] - COST_SHARE * cost
        return _Choice(position, option, holds, search.is_strict(j, option), cost, profit)

    def run(self, rounds: int) -> None:
        """Anneal, and store each better timetable in `search.placed` at once.

        The search's own occupancy is not updated, so `search.improve` must not follow.
        """
        search = self.search
        _, best_value = search.score
        initial_temperature = TEMPERATURE * best_value / len(self.placed)

        for done in range(rounds):
            if self.draw_weight.keys() <= self.placed.keys():  # No demand of value is rejected.
                return
            raise_if_stopped()

            # An exponential threshold accepts a loss L with probability exp(-L / temperature).
            temperature = initial_temperature * (1 - done / rounds)
            allowed_loss = temperature * self.rng.expovariate(1)
            snapshot = dict(self.placed), list(self.occupancy.levels)
            if not self._replan(allowed_loss):
                self.placed, self.occupancy.levels = snapshot
                continue

            value = math.fsum(search.value[j] for j in self.placed)
            if value > best_value:
                best_value = value
                # The search's cycle is a multiple of this one; `tiled` repeats the starts over it.
                cycle = self.occupancy.cycle
                search.placed = {
                    j: Placement(choice.position, search.occupancy.tiled(starts, cycle))
                    for j, (choice, starts) in self.placed.items()
                }

    def _neighbourhood(self) -> tuple[list[int], list[int]]:
        """Draw rejected demands that compete for the same pools, and their admitted rivals."""
        rng = self.rng
        rejected = [j for j in self.draw_weight if j not in self.placed]
        (first,) = rng.choices(rejected, [self.draw_weight[j] for j in rejected])
        rivalry = (self.cost_profile @ self.cost_profile[first] + MIN_RIVALRY).tolist()

        weights = [self.draw_weight[j] * rivalry[j] for j in rejected]
        others = rng.choices(rejected, weights, k=MAX_ADDED - 1)
        added = list(dict.fromkeys([first, *others]))

        rivals = sorted(self.placed, key=lambda j: -rivalry[j] * rng.random() ** 3)
        return added, rivals[: rng.randint(1, MAX_REMOVED)]

    def _replan(self, allowed_loss: float) -> bool:
        """Ruin and recreate a neighbourhood; return whether the result is acceptable.

        It is if all mandatory demands are admitted, and at most `allowed_loss` of profit is lost.
        """
        rng = self.rng
        added, removed = self._neighbourhood()

        # `balance` is the allowed loss plus the change in profit, and must end non-negative.
        balance = allowed_loss
        for j in removed:
            choice, starts = self.placed.pop(j)
            self.occupancy.release(choice.holds, starts)
            balance -= choice.profit

        # One surcharge per period for all demands, so that their periods tend to agree.
        noise = COST_NOISE * rng.random()
        factor = {period: 1 + noise * rng.random() for period in self.search.menu}
        ranked = {
            j: sorted(self.choices[j], key=lambda item: item.cost * factor[item.option.period])
            for j in removed + added
        }

        # Short periods have the least freedom, so they tend to go first. The added demands, except
        # possibly the first, go last, and sometimes one removed demand does too.
        noisy_period = {
            j: choices[0].option.period * PERIOD_NOISE ** rng.random()
            for j, choices in ranked.items()
        }
        postponed = added[rng.randint(0, 1) :] + removed[: rng.choice((0, 0, 1))]

        # Give up as soon as the best profits of the remaining demands cannot restore the balance.
        attainable = {j: max(0.0, self.choices[j][0].profit) for j in ranked}
        for j in sorted(ranked, key=lambda j: (j in postponed, noisy_period[j])):
            if balance + sum(attainable.values()) < 0:
                return False
            del attainable[j]
            balance += self._insert(j, ranked[j])
        return balance >= 0 and self.mandatory <= self.placed.keys()

    def _insert(self, j: int, choices: list[_Choice]) -> float:
        """Place a demand with the first choice that fits; return its profit, or else zero."""
        occupancy = self.occupancy
        for choice in choices:
            feasible = occupancy.free_starts(
                choice.option, choice.holds, is_strict=choice.is_strict, may_spend=False
            )
            if feasible:
                # Alternating between early and late starts joins two periods' idle slots.
                period = choice.option.period
                alternates = not choice.is_strict and occupancy.cycle <= MAX_ALTERNATING * period
                starts = occupancy.one_per_period(feasible, period, alternates=alternates)
                self._place(j, choice, starts)
                return choice.profit
        return 0.0

    def _place(self, j: int, choice: _Choice, starts: int) -> None:
        self.occupancy.reserve(choice.holds, starts)
        self.placed[j] = choice, starts
