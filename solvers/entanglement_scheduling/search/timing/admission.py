"""Ruin-and-recreate search over the admissions, periods and protocols of one menu of periods.

A demand asks for entangled pairs between two nodes, and an admitted demand runs a protocol once per
period. A menu is a set of periods that mostly divide one another, so that their common cycle is
short. An option is one way to serve a demand: a period from the menu, a protocol, and a number of
lanes (parallel copies of the protocol).

The search chooses the demands to admit, an option for each, and a start in each of its periods. It
maximises the value of the admitted demands, without overfilling any pool of qubits.

It begins with greedy insertion. Each round then draws a few rejected demands, removes some admitted
ones that use the same congested pools, and inserts all of them again in a random order. An
insertion takes the cheapest option that fits, where the cost is qubit time weighted by congestion.
A round that loses value is undone.

An insertion normally takes the earliest free start in each period. In some rounds the starts
*alternate* instead: every second period takes its latest start, so that the idle slots of two
periods join into one long gap.

The pools usually have fixed sizes. Under a *qubit budget*, each node has only a minimum, and the
remaining `spare` qubits go to the pools in which an insertion needs them.

Demands are identified by their index j. Starts are bitsets, in which bit t stands for slot t.
"""

import math
import random
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.costs.values import admission_score, demand_values
from planner.models.entanglement_scheduling.instance import Timetable, WarmStart
from planner.models.entanglement_scheduling.protocols.fitted.options import Option
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.common.edf.tuned import Modes, tuned_edf
from planner.solvers.entanglement_scheduling.search.timing.occupancy import (
    Hold,
    Occupancy,
    holds_of,
)

# All constants, including those of the random choices in `_replan`, are tuning values.
MAX_REMOVED, MAX_ADDED = 8, 3
"""Most admitted demands that a round takes out, and most rejected ones that it tries."""
MINOR_SHARE = 0.2
"""Share of the added demand's value below which a removed one is put back last."""
MAX_TRIED = 40
"""Options that an insertion tries."""
MAX_ALTERNATING = 256
"""Most repetitions of a demand whose starts may alternate between early and late in its periods."""
ALTERNATING_SHARE = 0.7
"""Share of the rounds in which starts alternate."""
HARMONIC_SHARE = 0.3
"""Share of the rounds that favour one period and its double, which leave the fewest gaps."""
LONG_PERIOD_BIAS = 0.03
"""Exponent by which costs fall with the period, since few repetitions are easier to run."""
BASE_UTILISATION = 0.1
"""Share of the highest utilisation that is added to every pool, so that none is free to use."""


class Placement(NamedTuple):
    """The index of an admitted demand's option, and its starts as a bitset."""

    option: int
    starts: int


class AdmissionSearch:
    """A timetable that begins with greedy insertion, and that no round makes worse.

    Attributes
    ----------
    options
        The options of each demand that has any.
    menu
        The periods of all options, ascending.
    placed
        The timetable: the option and starts of each admitted demand.
    pool_size
        (pools,): qubits, at least 1; under a qubit budget, those of the even allocation.
    busy
        (pools,): the mean number of qubits that the timetable holds.
    pools, option_use
        For each demand, the pools that it may use, and the mean number of qubits that each option
        holds of them, (options, these pools).
    placed_use
        (demands, pools): the mean number of qubits that each demand held when it was last placed.

    """

    def __init__(self, view: View, options: dict[int, list[Option]]) -> None:
        self.view = view
        self.value = demand_values(view).tolist()
        self.options = {j: choices for j, choices in options.items() if choices}
        self.menu = sorted({option.period for choices in options.values() for option in choices})

        self.occupancy = Occupancy(view.network, math.lcm(*self.menu))
        self.placed: dict[int, Placement] = {}
        # Only under a qubit budget is there a network `even`, with the spare qubits spread evenly.
        self.pool_size = np.maximum((view.network.even or view.network).capacity, 1)
        pool_count = len(self.pool_size)
        self.busy = np.zeros(pool_count)
        self.placed_use = np.zeros((len(view.demands), pool_count))
        self._rng = random.Random(0)
        self._holds: dict[tuple[int, int], list[Hold]] = {}  # A cache, by demand and option.

        # `_menu_index[j]` gives, for each option of j, the position of its period in `menu`.
        # `wanted` is the use of each pool if every demand had its option of least qubit time.
        self.pools, self.option_use, self._menu_index = {}, {}, {}
        wanted = np.zeros(pool_count)
        for j, choices in self.options.items():
            use = np.array([_mean_use(option, pool_count) for option in choices])
            self.pools[j] = np.flatnonzero(use.any(axis=0))
            self.option_use[j] = use[:, self.pools[j]]
            self._menu_index[j] = np.searchsorted(self.menu, [option.period for option in choices])
            wanted += use[use.sum(axis=1).argmin()]
        self._initial_costs = self._costs(list(self.options), wanted, noise=0)

        # Insert the mandatory demands first, and then the others by value per cost.
        def priority(j: int) -> tuple[bool, float]:
            return self._is_optional(j), -self.value[j] / self._initial_costs[j].min()

        for j in sorted(self.options, key=priority):
            self._insert(j, self._initial_costs[j], alternates=False)

    @property
    def score(self) -> tuple[int, float]:
        """The number of admitted mandatory demands, and the value of all admitted ones."""
        mandatory = sum(self.view.demands[j].mandatory for j in self.placed)
        return mandatory, math.fsum(self.value[j] for j in self.placed)

    @property
    def rank(self) -> tuple[tuple[int, float], int, int]:
        """The score, with ties broken in favour of the exact search that follows.

        That search does better if more demands have options, and if there are fewer repetitions.
        """
        periods = self.periods()
        cycle = math.lcm(*periods)
        repetitions = sum(cycle // period for period in periods)
        return self.score, len(self.options), -repetitions

    def edf_timetable(self) -> dict[int, Placement]:
        """Return the timetable of earliest deadline first, in the present `periods`."""
        periods = self.periods()
        usable, modes = {}, {}
        for j, options in self.options.items():
            usable[j] = [k for k, option in enumerate(options) if option.period == periods[j]]
            shapes = [options[k].shape.with_lanes(options[k].lanes) for k in usable[j]]
            modes[j] = Modes(periods[j], shapes)

        # EDF returns one start per period of its own cycle, which may be shorter than the menu's.
        # `tiled` repeats these starts until they fill the menu's cycle.
        placed = {}
        for j, scheduled in tuned_edf(self.view, modes).items():
            starts = sum(1 << start for start in scheduled.starts)
            cycle = len(scheduled.starts) * periods[j]
            placed[j] = Placement(usable[j][scheduled.shape], self.occupancy.tiled(starts, cycle))
        return placed

    def try_edf(self) -> None:
        """Continue from `edf_timetable` if it is better.

        It can be, because it schedules all demands together, whereas an insertion never moves the
        demands that are already placed.
        """
        scheduled = self.edf_timetable()
        if admission_score(self.view, scheduled) > self.score:
            self.restart_from(scheduled)

    def restart_from(self, placed: dict[int, Placement]) -> None:
        """Continue from another timetable of these options."""
        self.occupancy = Occupancy(self.view.network, self.occupancy.cycle)
        self.placed = dict(placed)
        self.busy = np.zeros(len(self.pool_size))
        for j, placement in placed.items():
            self._holds[j, placement.option] = holds_of(self.options[j][placement.option])
            self._reserve(j, placement)

    def improve(self, rounds: int) -> None:
        """Replan the neighbourhood of a rejected demand in each round, and undo any loss."""
        for _ in range(rounds):
            rejected = [j for j in self.options if j not in self.placed]
            if not rejected:
                return
            raise_if_stopped()

            score = self.score
            snapshot = dict(self.placed), self.busy.copy(), list(self.occupancy.levels)
            try:
                self._replan(self._rng.sample(rejected, min(len(rejected), MAX_ADDED)))
            finally:  # Ctrl-C may come when demands have been taken out.
                if self.score < score:
                    self.placed, self.busy, self.occupancy.levels = snapshot

    def _replan(self, added: list[int]) -> None:
        """Remove rivals of the first added demand, and insert them again with the added ones."""
        rng = self._rng
        first = added[0]

        # Ruin: make space for a random option of the first demand.
        option_use = self.option_use[first]
        wanted = np.zeros(len(self.pool_size))
        wanted[self.pools[first]] = option_use[rng.randrange(len(option_use))]
        removed = self._draw_rivals(wanted)
        costs = self._costs(removed + added, self.busy + wanted, noise=rng.random() ** 2)
        for j in removed:
            option, starts = self.placed.pop(j)
            self.occupancy.release(self._holds[j, option], starts)
            self.busy[self.pools[j]] -= self.option_use[j][option]

        # Short periods have the least freedom, so demands are ordered by the period of their
        # cheapest option, times a random factor between 1 and `spread`.
        spread = rng.choice((2, 10))
        noisy_period = {
            j: self.options[j][cost.argmin()].period * spread ** rng.random()
            for j, cost in costs.items()
        }

        # The other added demands, up to two removed ones, and those of minor value go last.
        postponed_count = min(len(removed), rng.choice((0, 0, 1, 2)))
        postponed = {*added[1:], *rng.sample(removed, postponed_count)}
        postponed |= {j for j in removed if self.value[j] < MINOR_SHARE * self.value[first]}

        # Recreate.
        alternates = rng.random() < ALTERNATING_SHARE
        order = sorted(costs, key=lambda j: (self._is_optional(j), j in postponed, noisy_period[j]))
        for j in order:
            self._insert(j, costs[j], alternates=alternates)

    def _draw_rivals(self, wanted: FloatArray) -> list[int]:
        """Draw admitted demands, favouring those that fill the `wanted` qubits, (pools,)."""
        # A pool is contended if the new demand wants a large share of it, and it is nearly full. A
        # demand's overlap is its use of the pools, weighted by their contention.
        contention = wanted * (self.busy / self.pool_size) ** 2 / self.pool_size
        # The small constant puts the demands without any overlap into random order too.
        overlap = self.placed_use @ contention + 1e-9

        # Scale each overlap by a random factor, and take the demands with the highest results.
        rivalry = {j: overlap[j] * self._rng.random() ** 3 for j in self.placed}
        count = self._rng.randint(1, MAX_REMOVED)
        return sorted(rivalry, key=rivalry.__getitem__)[-count:]

    def _is_optional(self, demand: int) -> bool:
        return not self.view.demands[demand].mandatory

    def is_strict(self, demand: int, option: Option) -> bool:
        """Return whether an option must repeat strictly periodically to keep the jitter limit."""
        # A run that ends within its period can start at any offset from 0 to period - length. Free
        # starts are therefore safe only if the jitter limit allows that whole range.
        jitter = self.view.demands[demand].jitter
        return jitter is not None and jitter < option.period - option.shape.length

    def _costs(self, demands: list[int], wanted: FloatArray, noise: float) -> dict[int, FloatArray]:
        """Return for each demand the costs of its options: qubit time, weighted by congestion.

        `wanted` (pools,) is the expected use of the pools, and `noise` the largest random surcharge
        on a period, as a fraction of its cost.
        """
        # The weight of a pool is the cost of holding one of its qubits. It rises with the cube of
        # the utilisation, which steers demands away from the fullest pools.
        utilisation = wanted / self.pool_size
        pool_weight = (utilisation + BASE_UTILISATION * utilisation.max()) ** 3 / self.pool_size

        # One factor per period for all demands, so that their periods tend to agree.
        period_factor = np.array(
            [(1 + noise * self._rng.random()) / period**LONG_PERIOD_BIAS for period in self.menu]
        )
        # In some rounds, double the costs of all periods except a random one and its double.
        if noise and self._rng.random() < HARMONIC_SHARE:
            common = self._rng.choice(self.menu)
            period_factor *= [1 if period in (common, 2 * common) else 2 for period in self.menu]

        # The cost of an option is its weighted use of the pools, times the factor of its period.
        return {
            j: self.option_use[j] @ pool_weight[self.pools[j]] * period_factor[self._menu_index[j]]
            for j in demands
        }

    def _insert(self, j: int, cost: FloatArray, *, alternates: bool) -> None:
        """Place a demand with its cheapest option that fits, if possible without further qubits."""
        # Only options whose mean use fits into the pools, up to rounding, can have starts.
        pools = self.pools[j]
        available = self.view.capacity[pools] - self.busy[pools] + 1e-9
        by_cost = np.argsort(cost, kind="stable")
        may_fit = (self.option_use[j][by_cost] <= available).all(axis=1)
        order = by_cost[may_fit][:MAX_TRIED].tolist()

        # First try the pools at their present sizes. Only if that fails may the insertion spend the
        # spare qubits of a budget to enlarge them.
        if self._place_first_fit(j, order, alternates=alternates, may_spend=False):
            return
        if self.occupancy.spare:
            # Options with fewer lanes take fewer of the budget's spare qubits.
            order.sort(key=lambda index: self.options[j][index].lanes)
            self._place_first_fit(j, order, alternates=alternates, may_spend=True)

    def _place_first_fit(
        self, j: int, order: list[int], *, alternates: bool, may_spend: bool
    ) -> bool:
        """Place a demand with the first of these options that fits; return whether one did."""
        occupancy = self.occupancy
        for index in order:
            option = self.options[j][index]
            holds = self._holds.get((j, index))
            if not holds:
                holds = self._holds[j, index] = holds_of(option)

            is_strict = self.is_strict(j, option)
            feasible = occupancy.free_starts(
                option, holds, is_strict=is_strict, may_spend=may_spend
            )
            if not feasible:
                continue

            if is_strict or occupancy.cycle > MAX_ALTERNATING * option.period:
                alternates = False
            starts = occupancy.one_per_period(feasible, option.period, alternates=alternates)
            self._reserve(j, Placement(index, starts))
            return True
        return False

    def _reserve(self, j: int, placement: Placement) -> None:
        self.occupancy.reserve(self._holds[j, placement.option], placement.starts)
        self.placed[j] = placement
        use = self.option_use[j][placement.option]
        self.busy[self.pools[j]] += use
        self.placed_use[j, self.pools[j]] = use

    def periods(self) -> list[int]:
        """Return a period for every demand of the instance, whether it is admitted or not."""
        periods = {j: self.options[j][option].period for j, (option, _) in self.placed.items()}
        cycle = math.lcm(*periods.values())

        # A rejected demand takes a cheap option that lengthens the cycle little.
        for j, options in self.options.items():
            if j not in periods:
                cycles = [math.lcm(cycle, option.period) for option in options]
                periods[j] = options[np.argmin(self._initial_costs[j] * cycles)].period
                cycle = math.lcm(cycle, periods[j])

        # A demand without options gets the whole cycle.
        return [periods.get(j, cycle) for j in range(len(self.view.demands))]

    def warm_start(self) -> WarmStart:
        """Return the timetable within the cycle of `periods`, which divides that of the menu."""
        cycle = math.lcm(*self.periods())
        timetable = {}
        for j, placement in self.placed.items():
            # The binary digits as characters, reversed so that index t is slot t.
            digits = np.frombuffer(f"{placement.starts:b}".encode(), dtype=np.uint8)[::-1]
            starts = np.flatnonzero(digits[:cycle] == ord("1")).tolist()
            protocol = self.options[j][placement.option].protocol(self.view.network)
            timetable[j] = protocol, tuple(starts)
        return timetable

    def timetable(self) -> Timetable:
        """Return the instance with the chosen `periods`, and its `warm_start`."""
        return Timetable(self.view.instance._with_periods(self.periods()), self.warm_start())


def _mean_use(option: Option, pools: int) -> FloatArray:
    """Return the mean number of qubits that all lanes of an option hold of each pool."""
    return np.asarray(option.shape.busy(pools) * (option.lanes / option.period), dtype=np.float64)
