"""Simulated annealing with bottleneck matching, to arrange scattered devices in a grid.

Rows of the grid are pipeline stages, and columns are data-parallel pipelines. The objective, that
of DT-FM (Yuan et al. 2022), is the slowest gradient exchange in any row, plus the slowest link
between each two consecutive rows. Devices lie in *regions*, within which they are interchangeable.

An *arrangement* lists the region of each grid position, row after row, and then those of the spare
devices. Several arrangements, the *walks*, start from nearest-neighbour tours of the regions and
are annealed together, as one array `[walk, position]`. A *round* is one cooling from hot to cold.
A bottleneck matching reconnects consecutive rows optimally.
"""

from collections.abc import Iterator

import numpy as np
from scipy.optimize import linear_sum_assignment

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.costs.grid import device_regions, pair_costs
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.plan import GridPlan
from planner.solvers.contract import Part
from planner.solvers.heterogeneous_training.search.grid.moves import RandomMoves

WALKS = 24
"""The number of arrangements that are annealed together."""
_REPORT_INTERVAL = 256
"""Steps between two reports of the best plan."""
_RECORD_INTERVAL = 16
"""Steps between two updates of each walk's best arrangement."""
_SMOOTHING = 0.6
"""Weight of the mean link times in the *energy*, the smoothed objective that the walks minimise."""
_COOLING = 0.02
"""Ratio of the final to the initial temperature."""
_COLDEST_START, _HOTTEST_START = 0.03, 0.6
"""Range of the walks' initial temperatures, as shares of the best time per grid position."""
_STEPS_PER_DEVICE_PAIR = 6
_MAX_STEPS = 24_000
_MAX_EXCHANGES = 50_000_000
"""Three limits on a round. The last counts the gradient exchanges that one walk evaluates."""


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


class GridAnnealer:
    """Evaluates, matches and anneals the arrangements of one instance."""

    def __init__(self, scattered: Scattered) -> None:
        self.sync, self.send = pair_costs(scattered)
        """Seconds to exchange gradients, and activations, as `[region, region]`."""
        self.region_of = device_regions(scattered)
        """The region of each device, including the spare ones."""
        self.region_names = [region.name for region in scattered.regions]
        self.stages = scattered.stages
        self.width = scattered.replicas
        """The number of columns."""
        self.size = self.stages * self.width
        """The number of grid positions."""
        self.moves = RandomMoves(self.stages, self.width, len(self.region_of)).cycle()
        """Functions that change every walk at random, such as by a swap. Steps use them in turn."""

    def times(self, arrangements: IntArray, smoothing: float = 0.0) -> FloatArray:
        """Return the objective of each arrangement, in seconds.

        Most moves leave its maxima unchanged, so `smoothing` blends in means to guide the search.
        """
        grid = arrangements[:, : self.size].reshape(-1, self.stages, self.width)

        # A device exchanges gradients with the others of its row in turn, and activations with the
        # device in the next row. Both times are [walk, row, column]; the last row has no send.
        own_region = grid[..., None]  # [walk, row, column, 1]
        peer_region = grid[:, :, None]  # [walk, row, 1, column of the peer]
        with_whole_row = self.sync[own_region, peer_region].sum(axis=3)
        sync_times = with_whole_row - self.sync[grid, grid]  # A device is not its own peer.
        send_times = self.send[grid[:, :-1], grid[:, 1:]]

        # The slowest exchange of the whole grid, plus the slowest link after each row.
        exact = sync_times.max(axis=(1, 2)) + send_times.max(axis=2).sum(axis=1)
        # The same sum, with each maximum replaced by a mean.
        means = sync_times.sum(axis=(1, 2)) / self.size + send_times.sum(axis=(1, 2)) / self.width
        return np.asarray((1 - smoothing) * exact + smoothing * means)

    def matched(self, arrangement: IntArray) -> IntArray:
        """Return a single arrangement with each row permuted to best match the row before it."""
        arrangement = arrangement.copy()
        grid = arrangement[: self.size].reshape(self.stages, self.width)  # A view of the copy.
        for row in range(1, self.stages):
            link_times = self.send[np.ix_(grid[row - 1], grid[row])]  # [sender, receiver]
            grid[row] = grid[row, _bottleneck_matching(link_times)]
        return arrangement

    def starts(self, rng: np.random.Generator) -> IntArray:
        """Return nearest-neighbour tours of the regions, laid along rows or along columns."""
        device_counts = np.bincount(self.region_of, minlength=len(self.send))
        arrangements = []
        for walk in range(WALKS):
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
            nearest = index + int(self.send[tour[index - 1], tour[index:]].argmin())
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

        This is one round. It yields at intervals, so that the caller can report a plan.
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
