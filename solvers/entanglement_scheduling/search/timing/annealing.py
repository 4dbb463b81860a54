"""Simulated annealing of a timetable by ruin and recreate, guided by Lagrange multipliers.

This continues an `AdmissionSearch`, in which each admitted demand j has an option (a period and a
protocol) and a bitset of start slots. The timetable repeats after a cycle of slots.

Each pool of qubits gets a multiplier (dual), the value of one of its qubits. An option's *cost* is
its mean use of the pools at these values, and its *profit* is the demand's value less a share of
that cost. A round draws rejected demands of high value per cost, removes admitted ones that use the
same pools, and inserts all of them again. It is accepted by the Metropolis rule on the total
profit. Unlike the value, the profit also rewards a round that only saves qubit time.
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
from planner.solvers.entanglement_scheduling.search.timing.admission import AdmissionSearch
from planner.solvers.entanglement_scheduling.search.timing.occupancy import (
    Hold,
    Occupancy,
    holds_of,
)
from planner.solvers.entanglement_scheduling.search.timing.packing import MAX_ALTERNATING, Placement
from planner.solvers.entanglement_scheduling.search.timing.pool_duals import pool_duals

MIN_ADMITTED = 20
"""Fewest admitted demands for annealing a mix of periods. With fewer, CP-SAT can replan most."""
COST_SHARE = 0.5
"""Share of an option's dual cost that is deducted from its value: not all saved time is usable."""
TEMPERATURE = 0.1
"""Initial temperature, in mean values of an admitted demand. It falls linearly to zero."""
DENSITY_EXPONENT = 6
"""A rejected demand is drawn in proportion to this power of its value per cost."""
MIN_RIVALRY = 0.05
"""Weight of a demand that shares no costly pool with the added one; the highest is about 1."""
RIVALRY_NOISE_EXPONENT = 3
"""Rivals are ranked by their weight times this power of a uniform random number."""
MAX_REMOVED = 5
"""Most admitted demands that a round takes out."""
MAX_ADDED = 3
"""Most rejected demands that a round tries to add."""
MAX_TRIED = 16
"""Most options that are tried for a demand."""
COST_NOISE = 0.2
"""Largest random surcharge on the costs of a period's options."""
PERIOD_NOISE = 3
"""Largest random factor on a demand's period, by which the insertions are ordered."""


class _Choice(NamedTuple):
    """An option of a demand, with its position in `AdmissionSearch.options`."""

    position: int
    option: Option
    holds: list[Hold]
    """When it occupies which pool, with the pools of the highest duals first."""
    is_strict: bool
    """Whether it must repeat strictly periodically."""
    cost: float
    profit: float


def suits_annealing(
    view: View, admitted: Collection[int], min_admitted: int = MIN_ADMITTED
) -> bool:
    """Return whether a timetable can be annealed.

    The pools must have fixed sizes, so no spare qubits may be left to divide among the nodes. The
    `admitted` demands must include all mandatory ones, and `min_admitted` with a positive value.
    """
    with_value = np.count_nonzero(demand_values(view)[list(admitted)])
    if view.network.spare_qubits or with_value < min_admitted:
        return False
    return all(j in admitted for j, demand in enumerate(view.demands) if demand.mandatory)


class Annealing:
    """Anneals the timetable of a finished search.

    `search.table` has the data of each demand j: its `value[j]`, its `options[j]`, the indices
    `pools[j]` of the pools that these use, and their mean use `option_use[j]`, as (option, pool).

    The search's cycle is a multiple of the periods of all options, `table.menu`. The cycle here
    covers only the periods that the search has chosen, and so divides that of the search.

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

        self.duals = pool_duals(search.table)
        self.choices = {j: self._cheapest_choices(j) for j in search.options}
        self.draw_weight = {
            j: (search.table.value[j] / choices[0].cost) ** DENSITY_EXPONENT
            for j, choices in self.choices.items()
            if search.table.value[j] > 0
        }
        self.cost_profile = self._cost_profiles()

        # Take over the search's timetable, as far as it lies within the shorter cycle.
        self.placed: dict[int, tuple[_Choice, int]] = {}
        slots_of_cycle = (1 << self.occupancy.cycle) - 1  # A bitset, like the starts.
        for j, placement in search.placed.items():
            self._place(j, self._choice(j, placement.option), placement.starts & slots_of_cycle)

    def _cost_profiles(self) -> FloatArray:
        """Return the attribute `cost_profile`, (demands, pools)."""
        table = self.search.table
        profiles = np.zeros((len(table.view.demands), len(self.duals)))
        for j, pools in table.pools.items():
            cheapest = self.choices[j][0]
            cost_by_pool = table.option_use[j][cheapest.position] * self.duals[pools]
            profiles[j, pools] = cost_by_pool / np.linalg.norm(cost_by_pool)
        return profiles

    def _cheapest_choices(self, j: int) -> list[_Choice]:
        table = self.search.table
        cost = table.option_use[j] @ self.duals[table.pools[j]]
        by_cost = np.argsort(cost, kind="stable").tolist()
        usable = [k for k in by_cost if self.occupancy.cycle % table.options[j][k].period == 0]
        return [self._choice(j, position) for position in usable[:MAX_TRIED]]

    def _choice(self, j: int, position: int) -> _Choice:
        table = self.search.table
        option = table.options[j][position]
        # With the scarcest pools first, an insertion that fails does so early.
        holds = sorted(holds_of(option), key=lambda hold: -self.duals[hold.pool])
        cost = float(table.option_use[j][position] @ self.duals[table.pools[j]])
        profit = table.value[j] - COST_SHARE * cost
        return _Choice(position, option, holds, table.is_strict(j, option), cost, profit)

    def run(self, rounds: int) -> None:
        """Anneal for some rounds, and hand each better timetable to the search at once."""
        search = self.search
        _mandatory_count, best_value = search.score
        initial_temperature = TEMPERATURE * best_value / len(self.placed)

        for done in range(rounds):
            if self.draw_weight.keys() <= self.placed.keys():  # No demand of value is rejected.
                return
            raise_if_stopped()

            # An exponential threshold accepts a loss L with probability exp(-L / temperature).
            temperature = initial_temperature * (1 - done / rounds)
            allowed_loss = temperature * self.rng.expovariate(1)

            # `levels` has each pool's occupied slots. Its entries are replaced, never changed, so
            # a shallow copy suffices to undo the round.
            snapshot = dict(self.placed), list(self.occupancy.levels)
            if not self._replan(allowed_loss):
                self.placed, self.occupancy.levels = snapshot
                continue

            value = math.fsum(search.table.value[j] for j in self.placed)
            if value > best_value:
                best_value = value
                self._store_timetable()

    def _store_timetable(self) -> None:
        """Give the search the current timetable, with its starts repeated over the longer cycle."""
        packing = self.search.packing
        tiled = packing.occupancy.tiled
        placed = {
            j: Placement(choice.position, tiled(starts, self.occupancy.cycle))
            for j, (choice, starts) in self.placed.items()
        }
        packing.restart_from(placed)

    def _neighbourhood(self) -> tuple[list[int], list[int]]:
        """Draw the rejected demands to add, and the admitted ones to remove."""
        rng = self.rng
        rejected = [j for j in self.draw_weight if j not in self.placed]
        (first,) = rng.choices(rejected, [self.draw_weight[j] for j in rejected])

        # The other draws favour the rivals of the first demand, which compete for its pools.
        rivalry = (self.cost_profile @ self.cost_profile[first] + MIN_RIVALRY).tolist()
        weights = [self.draw_weight[j] * rivalry[j] for j in rejected]
        others = rng.choices(rejected, weights, k=MAX_ADDED - 1)
        added = list(dict.fromkeys([first, *others]))  # A demand may have been drawn twice.

        rivals = sorted(
            self.placed, key=lambda j: -rivalry[j] * rng.random() ** RIVALRY_NOISE_EXPONENT
        )
        removed = rivals[: rng.randint(1, MAX_REMOVED)]
        return added, removed

    def _replan(self, allowed_loss: float) -> bool:
        """Ruin and recreate a neighbourhood; return whether the result is acceptable.

        It is if all mandatory demands are admitted, and at most `allowed_loss` of profit is lost.
        """
        added, removed = self._neighbourhood()

        slack = allowed_loss  # The profit that may still be lost; it must end non-negative.
        for j in removed:
            choice, starts = self.placed.pop(j)
            self.occupancy.release(choice.holds, starts)
            slack -= choice.profit

        choices = self._choices_by_noisy_cost(removed + added)
        # The cheapest choice has the highest profit, and a demand that stays out earns zero.
        best_pending_profit = {j: max(0.0, self.choices[j][0].profit) for j in choices}
        for j in self._insertion_order(choices, added, removed):
            if slack + sum(best_pending_profit.values()) < 0:
                return False  # Even if all pending demands fit, too much profit is lost.
            del best_pending_profit[j]
            slack += self._insert(j, choices[j])
        return slack >= 0 and self.mandatory <= self.placed.keys()

    def _choices_by_noisy_cost(self, demands: list[int]) -> dict[int, list[_Choice]]:
        """Return the choices of each demand, sorted by their cost with a random surcharge."""
        # The surcharge on a period is the same for all demands, so their periods tend to agree.
        noise = COST_NOISE * self.rng.random()
        factor = {period: 1 + noise * self.rng.random() for period in self.search.table.menu}
        return {
            j: sorted(self.choices[j], key=lambda item: item.cost * factor[item.option.period])
            for j in demands
        }

    def _insertion_order(
        self, choices: dict[int, list[_Choice]], added: list[int], removed: list[int]
    ) -> list[int]:
        """Return the demands in an early group and then a late one, each roughly by period."""
        rng = self.rng

        # Short periods have the least freedom, so they tend to go first.
        noisy_period = {
            j: of_demand[0].option.period * PERIOD_NOISE ** rng.random()
            for j, of_demand in choices.items()
        }

        # Normally the removed demands are early and the added ones late. In half of the rounds one
        # added demand is early, and in a third of them one removed demand is late.
        early_added_count = rng.randint(0, 1)
        late_removed_count = rng.choice((0, 0, 1))
        late = added[early_added_count:] + removed[:late_removed_count]
        return sorted(choices, key=lambda j: (j in late, noisy_period[j]))

    def _insert(self, j: int, choices: list[_Choice]) -> float:
        """Place a demand with the first choice that fits; return its profit, or else zero."""
        occupancy = self.occupancy
        for choice in choices:
            # The bitset of possible starts is 0 if some period has none. No pool may grow by
            # spending a spare qubit.
            feasible = occupancy.free_starts(
                choice.option, choice.holds, is_strict=choice.is_strict, may_spend=False
            )
            if feasible:
                # If periods alternate between their earliest and their latest start, the idle slots
                # of two periods join into one long gap.
                period = choice.option.period
                has_few_repetitions = occupancy.cycle <= MAX_ALTERNATING * period
                alternates = has_few_repetitions and not choice.is_strict
                starts = occupancy.one_per_period(feasible, period, alternates=alternates)
                self._place(j, choice, starts)
                return choice.profit
        return 0.0

    def _place(self, j: int, choice: _Choice, starts: int) -> None:
        self.occupancy.reserve(choice.holds, starts)
        self.placed[j] = choice, starts
