"""Ruin-and-recreate search over the admissions, periods and protocols of one menu of periods."""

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

MAX_REMOVED, MAX_ADDED = 8, 3
"""Most admitted demands that a round takes out, and most rejected ones that it tries."""
MINOR_SHARE = 0.2
"""Share of the added demand's value below which a removed one is put back last."""
MAX_TRIED = 40
"""Options that an insertion tries."""
MAX_ALTERNATING = 256
"""Repetitions up to which starts may alternate between the ends of their periods."""
ALTERNATING_SHARE = 0.7
"""Share of the rounds in which they do."""
HARMONIC_SHARE = 0.3
"""Share of the rounds that favour one period and its double, which leave the fewest gaps."""
LONG_PERIOD_BIAS = 0.03
"""Exponent by which costs fall with the period, since few repetitions are easier to run."""


class Placement(NamedTuple):
    """The index of an admitted demand's option, and its starts as a bitset."""

    option: int
    starts: int


class AdmissionSearch:
    """A timetable that begins with greedy insertion, and that no round makes worse."""

    def __init__(self, view: View, options: dict[int, list[Option]]) -> None:
        self.view, self.value = view, demand_values(view).tolist()
        self.options = {j: own for j, own in options.items() if own}
        self.menu = sorted({each.period for own in options.values() for each in own})
        self.occupancy = Occupancy(view.network, math.lcm(*self.menu))
        self.placed: dict[int, Placement] = {}
        self.size = np.maximum((view.network.even or view.network).capacity, 1)
        self.used = np.zeros(len(self.size))
        """(pools,): mean number of busy qubits."""
        self.use_of = np.zeros((len(view.demands), len(self.size)))
        """The same for each demand, when it was last placed."""
        self.rng, self.holds = random.Random(0), dict[tuple[int, int], list[Hold]]()
        # For each demand: the pools that it may use, and its mean qubits (options, these pools).
        self.pools, self.use, self.menu_index = {}, {}, {}
        wanted = np.zeros(len(self.size))
        for j, own in self.options.items():
            use = np.array(
                [each.shape.busy(len(wanted)) * (each.lanes / each.period) for each in own]
            )
            self.pools[j] = np.flatnonzero(use.any(axis=0))
            self.use[j] = use[:, self.pools[j]]
            self.menu_index[j] = np.searchsorted(self.menu, [each.period for each in own])
            wanted += use[use.sum(axis=1).argmin()]
        self.costs = self._costs(list(self.options), wanted, noise=0)
        for j in sorted(
            self.options, key=lambda j: (self._is_optional(j), -self.value[j] / self.costs[j].min())
        ):
            self._insert(j, self.costs[j], alternates=False)

    @property
    def score(self) -> tuple[int, float]:
        """The number of admitted mandatory demands, and the value of all admitted ones."""
        mandatory = sum(self.view.demands[j].mandatory for j in self.placed)
        return mandatory, math.fsum(self.value[j] for j in self.placed)

    @property
    def rank(self) -> tuple[tuple[int, float], int, int]:
        """The score; in a tie, the exact search prefers more candidates and fewer repetitions."""
        periods = self.periods()
        cycle = math.lcm(*periods)
        return self.score, len(self.options), -sum(cycle // period for period in periods)

    def edf_timetable(self) -> dict[int, Placement]:
        """Return what earliest deadline first admits in `periods`."""
        periods = self.periods()
        usable, modes = {}, {}
        for j, own in self.options.items():
            usable[j] = [index for index, each in enumerate(own) if each.period == periods[j]]
            shapes = [own[index].shape.with_lanes(own[index].lanes) for index in usable[j]]
            modes[j] = Modes(periods[j], shapes)

        placed = {}
        for j, row in tuned_edf(self.view, modes).items():
            starts = sum(1 << start for start in row.starts)
            cycle = len(row.starts) * periods[j]
            placed[j] = Placement(usable[j][row.shape], self.occupancy.tiled(starts, cycle))
        return placed

    def try_edf(self) -> None:
        """Continue from `edf_timetable` if it is better: insertion never moves admitted demands."""
        scheduled = self.edf_timetable()
        if admission_score(self.view, scheduled) > self.score:
            self.restart_from(scheduled)

    def restart_from(self, placed: dict[int, Placement]) -> None:
        """Continue from another timetable of these options."""
        self.occupancy = Occupancy(self.view.network, self.occupancy.cycle)
        self.placed = dict(placed)
        self.used = np.zeros(len(self.size))
        for j, own in placed.items():
            self.holds[j, own.option] = holds_of(self.options[j][own.option])
            self._reserve(j, own)

    def improve(self, rounds: int) -> None:
        """Replan the neighbourhood of a rejected demand in each round, and undo any loss."""
        for _ in range(rounds):
            if not (rejected := [j for j in self.options if j not in self.placed]):
                return
            raise_if_stopped()
            score = self.score
            before = dict(self.placed), self.used.copy(), list(self.occupancy.levels)
            try:
                self._replan(self.rng.sample(rejected, min(len(rejected), MAX_ADDED)))
            finally:  # Ctrl-C may come when demands have been taken out.
                if self.score < score:
                    self.placed, self.used, self.occupancy.levels = before

    def _replan(self, added: list[int]) -> None:
        rng, first = self.rng, added[0]
        wanted = np.zeros(len(self.size))
        wanted[self.pools[first]] = self.use[first][rng.randrange(len(self.use[first]))]
        contention = wanted * (self.used / self.size) ** 2 / self.size
        share = self.use_of @ contention + 1e-9
        rivalry = {j: share[j] * rng.random() ** 3 for j in self.placed}
        removed = sorted(rivalry, key=rivalry.__getitem__)[-rng.randint(1, MAX_REMOVED) :]
        costs = self._costs(removed + added, self.used + wanted, noise=rng.random() ** 2)
        for j in removed:
            option, starts = self.placed.pop(j)
            self.occupancy.release(self.holds[j, option], starts)
            self.used[self.pools[j]] -= self.use[j][option]
        # Short periods have the least freedom, so they tend to go first.
        spread = rng.choice((2, 10))
        urgency = {
            j: self.options[j][own.argmin()].period * spread ** rng.random()
            for j, own in costs.items()
        }
        last = {*added[1:], *rng.sample(removed, min(len(removed), rng.choice((0, 0, 1, 2))))}
        last |= {j for j in removed if self.value[j] < MINOR_SHARE * self.value[first]}
        alternates = rng.random() < ALTERNATING_SHARE
        for j in sorted(costs, key=lambda j: (self._is_optional(j), j in last, urgency[j])):
            self._insert(j, costs[j], alternates=alternates)

    def _is_optional(self, demand: int) -> bool:
        return not self.view.demands[demand].mandatory

    def is_strict(self, demand: int, option: Option) -> bool:
        """Return whether free starts within the periods could exceed the demand's jitter limit."""
        jitter = self.view.demands[demand].jitter
        return jitter is not None and jitter < option.period - option.shape.length

    def _costs(self, demands: list[int], wanted: FloatArray, noise: float) -> dict[int, FloatArray]:
        """Return the cost of each option: its qubit time, weighted by congestion."""
        utilisation = wanted / self.size
        weight = (utilisation + 0.1 * utilisation.max()) ** 3 / self.size
        # One factor per period for all demands, so that their periods tend to agree.
        factor = np.array(
            [(1 + noise * self.rng.random()) / period**LONG_PERIOD_BIAS for period in self.menu]
        )
        if noise and self.rng.random() < HARMONIC_SHARE:
            common = self.rng.choice(self.menu)
            factor *= [1 if period in (common, 2 * common) else 2 for period in self.menu]
        return {
            j: self.use[j] @ weight[self.pools[j]] * factor[self.menu_index[j]] for j in demands
        }

    def _insert(self, j: int, cost: FloatArray, *, alternates: bool) -> None:
        """Place a demand with its cheapest option that fits, if possible without further qubits."""
        table = self.occupancy
        pools = self.pools[j]
        free = self.view.capacity[pools] - self.used[pools] + 1e-9
        by_cost = np.argsort(cost, kind="stable")
        order = by_cost[(self.use[j][by_cost] <= free).all(axis=1)][:MAX_TRIED].tolist()
        for may_spend in (False, True) if table.spare else (False,):
            if may_spend:
                order.sort(key=lambda index: self.options[j][index].lanes)
            for index in order:
                option = self.options[j][index]
                holds = self.holds[j, index] = self.holds.get((j, index)) or holds_of(option)
                is_strict = self.is_strict(j, option)
                if starts := table.free_starts(
                    option, holds, is_strict=is_strict, may_spend=may_spend
                ):
                    alternates &= not is_strict and table.cycle <= MAX_ALTERNATING * option.period
                    starts = table.one_per_period(starts, option.period, alternates=alternates)
                    self._reserve(j, Placement(index, starts))
                    return

    def _reserve(self, j: int, placement: Placement) -> None:
        self.occupancy.reserve(self.holds[j, placement.option], placement.starts)
        self.placed[j] = placement
        self.used[self.pools[j]] += self.use[j][placement.option]
        self.use_of[j, self.pools[j]] = self.use[j][placement.option]

    def periods(self) -> list[int]:
        """Return the period of every demand; a rejected one should not lengthen the cycle."""
        periods = {j: self.options[j][own.option].period for j, own in self.placed.items()}
        cycle = math.lcm(*periods.values())
        for j in [each for each in self.options if each not in periods]:
            cycles = [math.lcm(cycle, each.period) for each in self.options[j]]
            periods[j] = self.options[j][np.argmin(self.costs[j] * cycles)].period
            cycle = math.lcm(cycle, periods[j])
        return [periods.get(j, cycle) for j in range(len(self.view.demands))]

    def warm_start(self) -> WarmStart:
        """Return the timetable within the cycle of `periods`, which divides that of the menu."""
        cycle, rows = math.lcm(*self.periods()), {}
        for j, own in self.placed.items():
            bits = np.frombuffer(f"{own.starts:b}".encode(), dtype=np.uint8)[::-1]
            starts = np.flatnonzero(bits[:cycle] == ord("1")).tolist()
            rows[j] = self.options[j][own.option].protocol(self.view.network), tuple(starts)
        return rows

    def timetable(self) -> Timetable:
        """Return the instance in `periods`, with `warm_start`."""
        return Timetable(self.view.instance._with_periods(self.periods()), self.warm_start())
