"""Simulated annealing with bottleneck matching, to arrange scattered devices in a grid.

Rows of the grid are pipeline stages, and columns are data-parallel pipelines. The objective, that
of DT-FM (Yuan et al. 2022), is the slowest gradient exchange in any row, plus the slowest link
between each two consecutive rows. Devices lie in *regions*, within which they are interchangeable.

An *arrangement* lists the region of each grid position, row after row, and then those of the spare
devices. Several arrangements, the *walks*, start from nearest-neighbour tours of the regions and
are annealed together, as one array `[walk, position]`. After each round, a bottleneck matching
reconnects consecutive rows optimally, and the best walks start the next round. With few regions,
the dynamic program of `mixes` finds the optimum instead.
"""

import contextlib
import math
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import count

import numpy as np
from scipy.optimize import linear_sum_assignment

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.costs.grid import device_regions, pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import GridPlan
from planner.models.heterogeneous_training.proofs.certificate import WorkCertificate
from planner.models.heterogeneous_training.proofs.grids.neighbour_bound import neighbour_bound
from planner.solvers.contract import Answer, Part, Run
from planner.solvers.heterogeneous_training.common.proof import WorkBoundIncumbent, certify_bound
from planner.solvers.heterogeneous_training.search.grid.mixes import best_mixes_below

# All of these are tuning values.
_WALKS = 24
_SURVIVORS = 4
"""The best walks, from which all start in the next round."""
_REPORT_INTERVAL = 256
"""Steps between two reports of the best plan."""
_RECORD_INTERVAL = 16
"""Steps between two updates of each walk's best arrangement."""
_SMOOTHING = 0.6
"""Weight of the mean link times in the energy."""
_COOLING = 0.02
"""Ratio of the final to the initial temperature."""
_COLDEST_START, _HOTTEST_START = 0.03, 0.6
"""Range of the walks' initial temperatures, as shares of the best time per grid position."""
_STEPS_PER_DEVICE_PAIR = 6
_MAX_STEPS = 24_000
_MAX_EXCHANGES = 50_000_000
"""Three limits on a round. The last counts the gradient exchanges that one walk evaluates."""
_MIN_ROUND_SECONDS = 0.2
"""Seconds that must be left to start a further round."""
_TIME_SHARE = 0.6
"""Share of the remaining time for one round of annealing, or one run of the dynamic program."""

_ROUNDING = 1e-10
"""Relative difference below which two times count as equal."""

_Move = Callable[[IntArray, np.random.Generator], IntArray]
"""Returns a random neighbour of each arrangement."""


def _bottleneck_matching(costs: FloatArray) -> IntArray:
    """Return the partner of each row in a perfect matching whose largest cost is least."""
    while True:
        rows, partner = linear_sum_assignment(costs)
        worst = costs[rows, partner].max()

        # A better matching would avoid all pairs that cost `worst` or more. Find the matching with
        # the fewest such pairs: if it still has one, no better matching exists.
        is_too_costly = costs >= worst
        best_attempt = linear_sum_assignment(is_too_costly)
        if is_too_costly[best_attempt].any():
            return np.asarray(partner)
        costs = np.where(is_too_costly, np.inf, costs)


class _RandomMoves:
    """The moves of the annealing, each of which is drawn independently for every walk.

    A move is a permutation: position i takes the device from position `source[walk, i]`. Random
    values have the shape `[walk, 1]`, so that they broadcast over the positions.
    """

    def __init__(self, stages: int, width: int, devices: int) -> None:
        self.stages = stages
        self.width = width
        self.size = stages * width
        self.positions = np.arange(devices)
        self.row, self.column = np.divmod(self.positions, width)
        """The place of each position. Spare devices are in rows below the grid."""

    def cycle(self) -> tuple[_Move, ...]:
        """Return the moves that successive steps take in turn."""
        return (
            partial(self.reverse_rows, in_one_column=False),
            self.swap_devices,
            self.swap_pipeline_ends,
            self.swap_devices,
            partial(self.reverse_rows, in_one_column=True),
            self.swap_devices,
            self.swap_pipeline_ends,
            self.swap_devices,
        )

    def swap_devices(self, arrangements: IntArray, rng: np.random.Generator) -> IntArray:
        """Swap a device of the grid with any device, which may be a spare one."""
        # Every move begins by drawing two grid positions; this one uses only the first.
        in_grid, _ = rng.integers(self.size, size=(2, len(arrangements), 1))
        anywhere = rng.integers(len(self.positions), size=in_grid.shape)

        source = np.where(self.positions == anywhere, in_grid, self.positions)
        source = np.where(self.positions == in_grid, anywhere, source)
        return np.take_along_axis(arrangements, source, 1)

    def swap_pipeline_ends(self, arrangements: IntArray, rng: np.random.Generator) -> IntArray:
        """Swap two columns a and b, from some row down to the last."""
        first, second = rng.integers(self.size, size=(2, len(arrangements), 1))
        top_row, column_a = np.divmod(np.minimum(first, second), self.width)
        column_b = np.maximum(first, second) % self.width

        in_columns = (self.column == column_a) | (self.column == column_b)
        is_moved = (top_row <= self.row) & (self.row < self.stages) & in_columns
        opposite_column = column_a + column_b - self.column  # This maps a to b, and b to a.
        source = np.where(is_moved, self.row * self.width + opposite_column, self.positions)
        return np.take_along_axis(arrangements, source, 1)

    def reverse_rows(
        self, arrangements: IntArray, rng: np.random.Generator, *, in_one_column: bool
    ) -> IntArray:
        """Reverse a range of rows, either in one column or in all."""
        first, second = rng.integers(self.size, size=(2, len(arrangements), 1))
        top_row, chosen_column = np.divmod(np.minimum(first, second), self.width)
        bottom_row = np.maximum(first, second) // self.width

        is_moved = (top_row <= self.row) & (self.row <= bottom_row)
        if in_one_column:
            is_moved &= self.column == chosen_column
        mirrored_row = top_row + bottom_row - self.row
        source = np.where(is_moved, mirrored_row * self.width + self.column, self.positions)
        return np.take_along_axis(arrangements, source, 1)


class _GridAnnealer:
    """Evaluates, matches and anneals the arrangements of one instance."""

    def __init__(self, scattered: Scattered) -> None:
        self.sync, self.send = pair_costs(scattered)
        """Seconds to exchange gradients, and activations, as `[region, region]`."""
        self.region_of = device_regions(scattered)
        self.region_names = [region.name for region in scattered.regions]
        self.stages = scattered.stages
        self.width = scattered.replicas
        self.size = self.stages * self.width
        self.moves = _RandomMoves(self.stages, self.width, len(self.region_of)).cycle()

    def times(self, arrangements: IntArray, smoothing: float = 0.0) -> FloatArray:
        """Return the objective of each arrangement, in seconds.

        Most moves leave its maxima unchanged, so `smoothing` blends in means to guide the search.
        """
        grid = arrangements[:, : self.size].reshape(-1, self.stages, self.width)

        # A device exchanges gradients with the others of its row in turn, and activations with the
        # device in the next row. Both of these times are [walk, row, column].
        own_region = grid[..., None]  # [walk, row, column, 1]
        peer_region = grid[:, :, None]  # [walk, row, 1, column of the peer]
        with_whole_row = self.sync[own_region, peer_region].sum(axis=3)
        sync_times = with_whole_row - self.sync[grid, grid]  # A device is not its own peer.
        send_times = self.send[grid[:, :-1], grid[:, 1:]]

        # The slowest exchange of the whole grid, plus the slowest link after each row.
        exact = sync_times.max(axis=(1, 2)) + send_times.max(axis=2).sum(axis=1)
        means = sync_times.sum(axis=(1, 2)) / self.size + send_times.sum(axis=(1, 2)) / self.width
        return np.asarray((1 - smoothing) * exact + smoothing * means)

    def matched(self, arrangement: IntArray) -> IntArray:
        """Return a single arrangement with each row permuted to best match the row before it."""
        arrangement = arrangement.copy()
        grid = arrangement[: self.size].reshape(self.stages, self.width)  # A view of the copy.
        for row in range(1, self.stages):
            link_times = self.send[np.ix_(grid[row - 1], grid[row])]
            grid[row] = grid[row, _bottleneck_matching(link_times)]
        return arrangement

    def starts(self, rng: np.random.Generator) -> IntArray:
        """Return nearest-neighbour tours of the regions, laid along rows or along columns."""
        device_counts = np.bincount(self.region_of, minlength=len(self.send))
        arrangements = []
        for walk in range(_WALKS):
            tour = self._nearest_neighbour_tour(rng)
            arrangement = np.repeat(tour, device_counts[tour])
            if walk % 2:  # Fill columns first, so that pipelines rather than stages stay local.
                columns = arrangement[: self.size].reshape(self.width, -1)
                arrangement[: self.size] = columns.T.ravel()
            arrangements.append(arrangement)
        return np.array(arrangements)

    def _nearest_neighbour_tour(self, rng: np.random.Generator) -> IntArray:
        """Return the regions from a random one, each followed by the nearest unvisited one."""
        tour = rng.permutation(len(self.send))
        for index in range(1, len(tour)):
            nearest = index + self.send[tour[index - 1], tour[index:]].argmin()
            tour[[index, nearest]] = tour[[nearest, index]]
        return tour

    def _steps_per_round(self) -> int:
        """Return the steps of a round of annealing, if time allows."""
        device_pairs = len(self.region_of) ** 2
        exchanges_per_step = self.size * self.width
        return min(
            _STEPS_PER_DEVICE_PAIR * device_pairs, _MAX_STEPS, _MAX_EXCHANGES // exchanges_per_step
        )

    def anneal(self, best: IntArray, rng: np.random.Generator, run: Part) -> Iterator[None]:
        """Anneal from the arrangements in `best`, and overwrite each with its walk's best so far.

        It yields at intervals, so that the caller can report a plan.
        """
        began = run.elapsed()
        current = best.copy()
        energy = self.times(current, _SMOOTHING)
        best_times = self.times(current)

        steps = self._steps_per_round()
        heat_by_walk = np.geomspace(_COLDEST_START, _HOTTEST_START, len(current))
        initial_temperature = best_times.min() / self.size * heat_by_walk

        step = 0
        while step < steps and not run.stopping():
            if step > 0 and step % _REPORT_INTERVAL == 0:
                yield

                # If time is short, cool in fewer steps, since a walk that ends hot is poor.
                seconds_per_step = (run.elapsed() - began) / step
                if run.lacks(seconds_per_step * (steps - step)):
                    steps = step + int((run.remaining() or 0) / seconds_per_step)

            move = self.moves[step % len(self.moves)]
            neighbours = move(current, rng)
            new_energy = self.times(neighbours, _SMOOTHING)

            # The Metropolis rule: a rise d is accepted with probability exp(-d / temperature),
            # which is the probability that an exponential variable exceeds d / temperature.
            temperature = initial_temperature * _COOLING ** (step / steps)
            accepted = new_energy <= energy + temperature * rng.exponential(size=len(new_energy))
            current[accepted] = neighbours[accepted]
            energy[accepted] = new_energy[accepted]

            if step % _RECORD_INTERVAL == 0:
                times = self.times(current)
                is_better = times < best_times
                best[is_better] = current[is_better]
                best_times = np.minimum(times, best_times)
            step += 1

    def best_plan(self, arrangements: IntArray) -> tuple[GridPlan, float]:
        """Return the best of some arrangements as a plan with matched rows, and its time."""
        best = self.matched(arrangements[self.times(arrangements).argmin()])
        grid = best[: self.size].reshape(self.stages, -1)
        regions = tuple(tuple(self.region_names[region] for region in row) for row in grid)
        return GridPlan(regions=regions), float(self.times(best[None])[0])


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best grid found, which is proved optimal if the dynamic program finishes."""
    scattered = instance.scattered
    assert scattered is not None
    bound = neighbour_bound(scattered)
    if math.isinf(bound):
        return Answer(certificate=WorkCertificate(value=None), infeasible=True)

    annealer = _GridAnnealer(scattered)
    incumbent = WorkBoundIncumbent(bound, run)
    arrangements = annealer.starts(run.rng("starts"))
    rng = run.rng("annealing")

    # A `part` of a run has a share of its remaining time, and records whether a limit ended it.
    search_run = run.part()

    for round_index in count():
        previous_objective = incumbent.objective
        round_run = search_run.part(_TIME_SHARE)

        # Round 0 does not anneal, since the starting tours or the dynamic program may suffice.
        if round_index > 0:
            for _ in annealer.anneal(arrangements, rng, round_run):
                incumbent.submit(*annealer.best_plan(arrangements))
        arrangements = np.array([annealer.matched(arrangement) for arrangement in arrangements])
        incumbent.submit(*annealer.best_plan(arrangements))

        if incumbent.objective <= bound * (1 + _ROUNDING):
            break
        if _solve_exactly(scattered, annealer, incumbent, search_run):
            break
        if round_index == 0:
            continue

        # A round that ran to its end without a gain gives no reason to expect one from the next.
        has_stalled = incumbent.objective == previous_objective and round_run.ended_by is None
        is_within_gap = incumbent.objective <= bound * (1 + run.budget.gap)
        if has_stalled or is_within_gap:
            break

        # Further rounds run only under a time limit, while enough of it is left.
        if run.remaining() is None or search_run.lacks(_MIN_ROUND_SECONDS):
            break

        survivors = annealer.times(arrangements).argsort()[:_SURVIVORS]
        arrangements = arrangements[np.resize(survivors, _WALKS)]

    answer = replace(incumbent.answer(), stopped_by=search_run.ended_by)
    return certify_bound(instance, answer, bound, incumbent.bound, run)


def _solve_exactly(
    scattered: Scattered, annealer: _GridAnnealer, incumbent: WorkBoundIncumbent, run: Part
) -> bool:
    """Improve `incumbent` and its bound by the dynamic program; return whether that finished.

    A better plan prunes more, so a later attempt may finish where an earlier one did not.
    """
    with contextlib.suppress(StoppedError):
        run.check()
        cutoff = incumbent.objective * (1 - _ROUNDING)
        outcome = best_mixes_below(scattered, cutoff, run.part(_TIME_SHARE).check)
        if outcome is None:  # The program is too large.
            return False

        # `mixes[stage, region]` counts devices. It is `None` if no grid beats the cutoff.
        optimum, mixes = outcome
        incumbent.bound = optimum * (1 - _ROUNDING)
        if mixes is not None:
            rows = [np.repeat(np.arange(len(mix)), mix) for mix in mixes]
            incumbent.submit(*annealer.best_plan(np.concatenate(rows)[None]))
        return True
    return False
