"""Ruin-and-recreate search over the admissions, periods and protocols of one menu of periods.

A demand asks for entangled pairs between two nodes, and if admitted runs a protocol once per
period. An *option* is one way to serve it: a protocol, a number of parallel copies (lanes), and a
period from the *menu*, a set of periods with a short common cycle. The search chooses the demands
to admit, an option for each, and a start in each of its periods. It maximises the value of the
admitted demands, without overfilling any pool of qubits.

It begins with greedy insertion. Each round then draws a few rejected demands, removes some admitted
ones that use the same congested pools, and inserts all of them again in a random order. An
insertion takes the cheapest option that fits, where the cost is qubit time weighted by congestion.
A round that loses value is undone. Throughout, j is the index of a demand.
"""

import math
import random
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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

ROUNDING = 1e-9
"""Tolerance on a mean number of qubits."""

# The other constants are tuning values. These govern the removal of demands.
MAX_REMOVED, MAX_ADDED = 8, 3
"""Most admitted demands that a round takes out, and most rejected ones that it tries."""
MIN_OVERLAP = 1e-9
"""Added to each overlap with the contended pools, so that demands without any are shuffled too."""

# The order of insertion.
ORDER_SPREADS = (2, 10)
"""A round draws one of these as the largest random factor on a period, when it sorts by period."""
POSTPONED_COUNTS = (0, 0, 1, 2)
"""A round draws one of these as the number of random removed demands that are put back last."""
MINOR_SHARE = 0.2
"""Share of the added demand's value below which a removed one is put back last."""

# The choice of an option.
MAX_TRIED = 40
"""Options that an insertion tries."""
HARMONIC_SHARE = 0.3
"""Share of the rounds that favour one period and its double, which leave the fewest gaps."""
LONG_PERIOD_BIAS = 0.03
"""Exponent by which costs fall with the period, since few repetitions are easier to run."""
BASE_UTILISATION = 0.1
"""Share of the highest utilisation that is added to every pool, so that none is free to use."""

# The choice of starts. An insertion normally takes the earliest free start in each period. If the
# starts *alternate*, every second period takes its latest start instead, so that the idle slots of
# two periods join into one long gap.
ALTERNATING_SHARE = 0.7
"""Share of the rounds in which starts alternate."""
MAX_ALTERNATING = 256
"""Most repetitions of a demand whose starts may alternate."""


class Placement(NamedTuple):
    """The index of an admitted demand's option, and its starts: bit t stands for slot t."""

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
        (pools,): qubits, at least 1, against which congestion is measured.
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
        self.pool_size = _nominal_pool_sizes(view)
        pool_count = len(self.pool_size)
        self.busy = np.zeros(pool_count)
        self.placed_use = np.zeros((len(view.demands), pool_count))
        self._rng = random.Random(0)
        self._holds: dict[tuple[int, int], list[Hold]] = {}  # A cache, by demand and option.

        self.pools: dict[int, IntArray] = {}
        self.option_use: dict[int, FloatArray] = {}
        use_if_all_admitted = np.zeros(pool_count)  # Each takes its option of least qubit time.
        for j, choices in self.options.items():
            use = np.array([_mean_use(option, pool_count) for option in choices])
            self.pools[j] = np.flatnonzero(use.any(axis=0))
            self.option_use[j] = use[:, self.pools[j]]
            qubit_time = use.sum(axis=1)
            use_if_all_admitted += use[qubit_time.argmin()]

        # For each option of a demand, the position of its period in `menu`.
        self._menu_index = {
            j: np.searchsorted(self.menu, [option.period for option in choices])
            for j, choices in self.options.items()
        }
        self._initial_costs = self._costs(list(self.options), use_if_all_admitted, noise=0)
        self._insert_greedily()

    def _insert_greedily(self) -> None:
        """Insert the mandatory demands and then the others, each by falling value per cost."""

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
        """The score, with ties broken by more demands with options, and then fewer repetitions.

        Both help the exact search that starts from this timetable.
        """
        periods = self.periods()
        cycle = math.lcm(*periods)
        repetitions = sum(cycle // period for period in periods)
        return self.score, len(self.options), -repetitions

    def edf_timetable(self) -> dict[int, Placement]:
        """Return the timetable of earliest deadline first, in the present `periods`."""
        periods = self.periods()

        # EDF chooses among the shapes of the options that have the demand's present period.
        option_of_shape, modes = {}, {}
        for j, options in self.options.items():
            usable = [k for k, option in enumerate(options) if option.period == periods[j]]
            shapes = [options[k].shape.with_lanes(options[k].lanes) for k in usable]
            option_of_shape[j] = usable
            modes[j] = Modes(periods[j], shapes)

        # EDF's cycle may be shorter than the menu's, so its starts are repeated to fill that.
        placed = {}
        for j, scheduled in tuned_edf(self.view, modes).items():
            edf_starts = sum(1 << start for start in scheduled.starts)
            edf_cycle = len(scheduled.starts) * periods[j]
            starts = self.occupancy.tiled(edf_starts, edf_cycle)
            placed[j] = Placement(option_of_shape[j][scheduled.shape], starts)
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
        needed_qubits = np.zeros(len(self.pool_size))
        needed_qubits[self.pools[first]] = option_use[rng.randrange(len(option_use))]
        removed = self._draw_rivals(needed_qubits)
        noise = rng.random() ** 2  # The square makes little noise likelier than much.
        costs = self._costs(removed + added, self.busy + needed_qubits, noise=noise)
        for j in removed:
            self._remove(j)

        # Recreate.
        order = self._draw_insertion_order(added, removed, costs)
        alternates = rng.random() < ALTERNATING_SHARE
        for j in order:
            self._insert(j, costs[j], alternates=alternates)

    def _draw_rivals(self, needed_qubits: FloatArray) -> list[int]:
        """Draw admitted demands, favouring those in the way of the `needed_qubits`, (pools,)."""
        # A pool is contended if the new demand needs a large share of it, and it is nearly full. A
        # demand's overlap is its use of the pools, weighted by their contention.
        utilisation = self.busy / self.pool_size
        contention = needed_qubits * utilisation**2 / self.pool_size
        overlap = self.placed_use @ contention + MIN_OVERLAP

        # Scale each overlap by a random factor, and take the demands with the highest results.
        rivalry = {j: overlap[j] * self._rng.random() ** 3 for j in self.placed}
        count = self._rng.randint(1, MAX_REMOVED)
        return sorted(rivalry, key=rivalry.__getitem__)[-count:]

    def _draw_insertion_order(
        self, added: list[int], removed: list[int], costs: dict[int, FloatArray]
    ) -> list[int]:
        """Sort a round's demands: mandatory ones first, postponed ones last, else by period."""
        rng = self._rng

        # Short periods have the least freedom, so they go first. A demand counts with the period of
        # its cheapest option, times a random factor between 1 and `spread`.
        spread = rng.choice(ORDER_SPREADS)
        noisy_period = {
            j: self.options[j][cost.argmin()].period * spread ** rng.random()
            for j, cost in costs.items()
        }

        # The space was made for the first added demand, so some others must wait for it.
        first, *other_added = added
        drawn = rng.sample(removed, min(len(removed), rng.choice(POSTPONED_COUNTS)))
        minor = [j for j in removed if self.value[j] < MINOR_SHARE * self.value[first]]
        postponed = {*other_added, *drawn, *minor}
        return sorted(costs, key=lambda j: (self._is_optional(j), j in postponed, noisy_period[j]))

    def _is_optional(self, demand: int) -> bool:
        return not self.view.demands[demand].mandatory

    def is_strict(self, demand: int, option: Option) -> bool:
        """Return whether an option must repeat strictly periodically to keep the jitter limit."""
        # A run that ends within its period can start at any offset from 0 to period - length. Free
        # starts are therefore safe only if the jitter limit allows that whole range.
        jitter = self.view.demands[demand].jitter
        return jitter is not None and jitter < option.period - option.shape.length

    def _costs(
        self, demands: list[int], expected_use: FloatArray, noise: float
    ) -> dict[int, FloatArray]:
        """Return for each demand the costs of its options: qubit time, weighted by congestion.

        `expected_use` (pools,) is in qubits, and `noise` is the largest random surcharge on a
        period, as a fraction of its cost.
        """
        # The weight of a pool is the cost of holding one of its qubits. It rises with the cube of
        # the utilisation, which steers demands away from the fullest pools.
        utilisation = expected_use / self.pool_size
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
        """Place a demand with its cheapest option that fits, if there is one."""
        # Only options whose mean use fits into the pools, up to rounding, can have starts.
        pools = self.pools[j]
        available = self.view.capacity[pools] - self.busy[pools] + ROUNDING
        by_cost = np.argsort(cost, kind="stable")
        may_fit = (self.option_use[j][by_cost] <= available).all(axis=1)
        order = by_cost[may_fit][:MAX_TRIED].tolist()

        if self._place_first_fit(j, order, alternates=alternates, may_spend=False):
            return

        # Nothing fits the pools at their present sizes. Under a qubit budget, spare qubits may
        # enlarge them. Options with fewer lanes need fewer of these, so they come first.
        if self.occupancy.spare:
            order.sort(key=lambda index: self.options[j][index].lanes)
            self._place_first_fit(j, order, alternates=alternates, may_spend=True)

    def _place_first_fit(
        self, j: int, order: list[int], *, alternates: bool, may_spend: bool
    ) -> bool:
        """Place a demand with the first of these options that fits; return whether one did.

        With `may_spend`, the spare qubits of a budget may enlarge the pools.
        """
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

            can_alternate = not is_strict and occupancy.cycle <= MAX_ALTERNATING * option.period
            starts = occupancy.one_per_period(
                feasible, option.period, alternates=alternates and can_alternate
            )
            self._reserve(j, Placement(index, starts))
            return True
        return False

    def _reserve(self, j: int, placement: Placement) -> None:
        self.occupancy.reserve(self._holds[j, placement.option], placement.starts)
        self.placed[j] = placement
        use = self.option_use[j][placement.option]
        self.busy[self.pools[j]] += use
        self.placed_use[j, self.pools[j]] = use

    def _remove(self, j: int) -> None:
        option, starts = self.placed.pop(j)
        self.occupancy.release(self._holds[j, option], starts)
        self.busy[self.pools[j]] -= self.option_use[j][option]

    def periods(self) -> list[int]:
        """Return a period for every demand of the instance, whether it is admitted or not."""
        periods = {j: self.options[j][option].period for j, (option, _) in self.placed.items()}
        cycle = math.lcm(*periods.values())

        # A rejected demand takes the option with the least product of cost and resulting cycle.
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
            starts = _slots_of(placement.starts, cycle)
            protocol = self.options[j][placement.option].protocol(self.view.network)
            timetable[j] = protocol, starts
        return timetable

    def timetable(self) -> Timetable:
        """Return the instance with the chosen `periods`, and its `warm_start`."""
        return Timetable(self.view.instance._with_periods(self.periods()), self.warm_start())


def _nominal_pool_sizes(view: View) -> IntArray:
    """Return the qubits of each pool, but at least 1.

    Under a *qubit budget* the sizes are not fixed: each node has a minimum, and the search places
    the spare qubits. The nominal sizes are then those with the spare qubits spread evenly.
    """
    evenly_allocated = view.network.even  # `None` without spare qubits.
    return np.maximum((evenly_allocated or view.network).capacity, 1)


def _slots_of(bitset: int, end: int) -> tuple[int, ...]:
    """Return the positions below `end` of the set bits: 0b100101 and 4 give (0, 2)."""
    digits = np.frombuffer(f"{bitset:b}".encode(), dtype=np.uint8)
    lowest_first = digits[::-1]
    return tuple(np.flatnonzero(lowest_first[:end] == ord("1")).tolist())


def _mean_use(option: Option, pools: int) -> FloatArray:
    """Return the mean number of qubits that all lanes of an option hold of each pool."""
    return np.asarray(option.shape.busy(pools) * (option.lanes / option.period), dtype=np.float64)
