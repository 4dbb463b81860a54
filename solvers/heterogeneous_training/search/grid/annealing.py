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
from collections.abc import Iterator
from dataclasses import replace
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
_MIN_ROUND_SECONDS = 0.2
"""Seconds that must be left to start a further round."""
_TIME_SHARE = 0.6
"""Share of the remaining time for one round of annealing, or one run of the dynamic program."""

_ROUNDING = 1e-10
"""Relative difference below which two times count as equal."""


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


class _GridAnnealer:
    """Times, moves and annealing for arrangements, which are `[walk, position]` unless single."""

    def __init__(self, scattered: Scattered) -> None:
        self.sync, self.send = pair_costs(scattered)
        """Seconds to exchange gradients, and activations, as `[region, region]`."""
        self.region_of = device_regions(scattered)
        self.region_names = [region.name for region in scattered.regions]
        self.stages = scattered.stages
        self.width = scattered.replicas
        self.size = self.stages * self.width

    def times(self, arrangements: IntArray, smoothing: float = 0.0) -> FloatArray:
        """Return the objective of each arrangement, in seconds.

        Most moves leave its maxima unchanged, so `smoothing` blends in means to guide the search.
        """
        grid = arrangements[:, : self.size].reshape(-1, self.stages, self.width)

        # `sync` and `send` are [walk, row, column]. A device exchanges gradients with the others of
        # its row in turn, and activations with the device in the next row.
        own_region = grid[..., None]  # [walk, row, column, 1]
        peer_region = grid[:, :, None]  # [walk, row, 1, column of the peer]
        with_whole_row = self.sync[own_region, peer_region].sum(axis=3)
        sync = with_whole_row - self.sync[grid, grid]  # A device is not its own peer.
        send = self.send[grid[:, :-1], grid[:, 1:]]

        # The slowest exchange of the whole grid, plus the slowest link after each row.
        exact = sync.max(axis=(1, 2)) + send.max(axis=2).sum(axis=1)
        means = sync.sum(axis=(1, 2)) / self.size + send.sum(axis=(1, 2)) / self.width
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
            tour = rng.permutation(len(self.send))
            for index in range(1, len(tour)):
                nearest = index + self.send[tour[index - 1], tour[index:]].argmin()
                tour[[index, nearest]] = tour[[nearest, index]]

            arrangement = np.repeat(tour, device_counts[tour])
            if walk % 2:  # Fill columns first, so that pipelines rather than stages stay local.
                columns = arrangement[: self.size].reshape(self.width, -1)
                arrangement[: self.size] = columns.T.ravel()
            arrangements.append(arrangement)
        return np.array(arrangements)

    def _random_neighbours(
        self, arrangements: IntArray, step: int, rng: np.random.Generator
    ) -> IntArray:
        """Return each arrangement after one random move, whose type cycles with `step`.

        A move is a permutation: position i takes the device from position `source[walk, i]`. Of
        every 8 steps, the odd ones swap two devices, steps 2 and 6 swap the ends of two pipelines,
        step 4 reverses some rows in one pipeline, and step 0 reverses them in all pipelines.
        """
        positions = np.arange(len(self.region_of))
        first, second = rng.integers(self.size, size=(2, len(arrangements), 1))

        if step % 2:
            # Swap a device of the grid with any other device, which may be a spare one.
            second = rng.integers(len(self.region_of), size=second.shape)
            source = np.where(positions == second, first, positions)
            source = np.where(positions == first, second, source)
            return np.take_along_axis(arrangements, source, 1)

        # The two random positions give each walk a range of rows, and two columns.
        row, column = np.divmod(positions, self.width)
        top_row, one_column = np.divmod(np.minimum(first, second), self.width)
        bottom_row, other_column = np.divmod(np.maximum(first, second), self.width)
        if step % 4:
            # Swap the ends of two pipelines, from the top row down. For either of the columns a and
            # b, a + b - column is the other one.
            in_columns = (column == one_column) | (column == other_column)
            is_moved = (top_row <= row) & (row < self.stages) & in_columns
            source = row * self.width + one_column + other_column - column
        else:
            # Reverse a range of rows, alternately in all pipelines and in only one.
            is_moved = (top_row <= row) & (row <= bottom_row)
            if step % 8:
                is_moved &= column == one_column
            source = (top_row + bottom_row - row) * self.width + column
        return np.take_along_axis(arrangements, np.where(is_moved, source, positions), 1)

    def anneal(self, best: IntArray, rng: np.random.Generator, run: Part) -> Iterator[None]:
        """Anneal from the arrangements in `best`, and overwrite each with its walk's best so far.

        It yields at intervals, so that the caller can report a plan. The walks start at different
        temperatures. They cool faster if time is short, since a walk that ends hot is poor.
        """
        began = run.elapsed()
        current = best.copy()
        energy = self.times(current, _SMOOTHING)
        best_times = self.times(current)

        # Tuning values. A step takes time in proportion to size x width, so the third limit on the
        # steps bounds the total work.
        steps = min(6 * len(self.region_of) ** 2, 24_000, 50_000_000 // (self.size * self.width))
        initial_temperature = best_times.min() / self.size * np.geomspace(0.03, 0.6, len(current))

        step = 0
        while step < steps and not run.stopping():
            if step > 0 and step % _REPORT_INTERVAL == 0:
                yield
                seconds_per_step = (run.elapsed() - began) / step
                if run.lacks(seconds_per_step * (steps - step)):
                    steps = step + int((run.remaining() or 0) / seconds_per_step)

            neighbours = self._random_neighbours(current, step, rng)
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
    best = WorkBoundIncumbent(bound, run)
    arrangements = annealer.starts(run.rng("starts"))
    rng = run.rng("annealing")
    search_run = run.part()

    for round_index in count():
        previous_objective = best.objective
        round_run = search_run.part(_TIME_SHARE)

        # Round 0 does not anneal, since the starting tours or the dynamic program may suffice.
        if round_index > 0:
            for _ in annealer.anneal(arrangements, rng, round_run):
                best.submit(*annealer.best_plan(arrangements))
        arrangements = np.array([annealer.matched(arrangement) for arrangement in arrangements])
        best.submit(*annealer.best_plan(arrangements))

        if best.objective <= bound * (1 + _ROUNDING):
            break
        if _solve_exactly(scattered, annealer, best, search_run):
            break
        if round_index == 0:
            continue

        # Further rounds need a time limit, and a reason to expect a better plan.
        has_stalled = best.objective == previous_objective and round_run.ended_by is None
        is_within_gap = best.objective <= bound * (1 + run.budget.gap)
        if has_stalled or is_within_gap:
            break
        if run.remaining() is None or search_run.lacks(_MIN_ROUND_SECONDS):
            break

        survivors = annealer.times(arrangements).argsort()[:_SURVIVORS]
        arrangements = arrangements[np.resize(survivors, _WALKS)]

    answer = replace(best.answer(), stopped_by=search_run.ended_by)
    return certify_bound(instance, answer, bound, best.bound, run)


def _solve_exactly(
    scattered: Scattered, annealer: _GridAnnealer, best: WorkBoundIncumbent, run: Part
) -> bool:
    """Run the dynamic program, store its plan and bound in `best`, and return whether it finished.

    A better plan prunes more, so a later attempt may finish where an earlier one did not.
    """
    with contextlib.suppress(StoppedError):
        run.check()
        cutoff = best.objective * (1 - _ROUNDING)
        outcome = best_mixes_below(scattered, cutoff, run.part(_TIME_SHARE).check)
        if outcome is not None:
            optimum, mixes = outcome
            best.bound = optimum * (1 - _ROUNDING)
            if mixes is not None:
                # Expand each stage's device count per region into a row of the grid.
                rows = [np.repeat(np.arange(len(mix)), mix) for mix in mixes]
                best.submit(*annealer.best_plan(np.concatenate(rows)[None]))
            return True
    return False
