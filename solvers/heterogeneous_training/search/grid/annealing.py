"""Simulated annealing with bottleneck matching, to arrange scattered devices in a grid.

Rows are pipeline stages and columns data-parallel replicas. The objective is the slowest gradient
exchange in a row, plus the slowest link between each two consecutive rows. Several walks start from
nearest-neighbour tours and are annealed together. With few regions, the dynamic program of `mixes`
finds the optimum.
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

_WALKS = 24
_SURVIVORS = 4
"""The best walks, from which all start in the next round."""
_LAP = 256
"""Steps between two reports."""
_SMOOTHING = 0.6
"""Weight of the mean link times in the energy."""
_COOLING = 0.02
"""Ratio of the final to the initial temperature."""
_SHORTEST = 0.2
"""Seconds that must be left to start a further round."""


def _bottleneck_matching(costs: FloatArray) -> IntArray:
    """Return the partner of each row in a perfect matching whose largest cost is least."""
    while True:
        rows, partner = linear_sum_assignment(costs)
        worst = costs[rows, partner].max()
        barred = costs >= worst
        if barred[linear_sum_assignment(barred)].any():
            return np.asarray(partner)
        costs = np.where(barred, np.inf, costs)


class _GridAnnealer:
    """Arrangements are the regions of all devices, stage after stage; spare ones come last."""

    def __init__(self, scattered: Scattered) -> None:
        self.sync, self.send = pair_costs(scattered)
        self.region_of = device_regions(scattered)
        self.stages = scattered.stages
        self.width = scattered.replicas
        self.names = [region.name for region in scattered.regions]
        self.size = self.stages * self.width

    def times(self, orders: IntArray, smoothing: float = 0.0) -> FloatArray:
        """Return the time of arrangements; `smoothing` blends in means, to cross plateaus."""
        grid = orders[:, : self.size].reshape(-1, self.stages, self.width)
        sync = self.sync[grid[..., None], grid[:, :, None]].sum(axis=3) - self.sync[grid, grid]
        send = self.send[grid[:, :-1], grid[:, 1:]]
        exact = sync.max(axis=(1, 2)) + send.max(axis=2).sum(axis=1)
        means = sync.sum(axis=(1, 2)) / self.size + send.sum(axis=(1, 2)) / self.width
        return np.asarray((1 - smoothing) * exact + smoothing * means)

    def matched(self, order: IntArray) -> IntArray:
        """Return the same stages with the best matching at every boundary."""
        order = order.copy()
        grid = order[: self.size].reshape(self.stages, self.width)
        for index in range(1, self.stages):
            grid[index] = grid[
                index, _bottleneck_matching(self.send[np.ix_(grid[index - 1], grid[index])])
            ]
        return order

    def starts(self, rng: np.random.Generator) -> IntArray:
        """Return nearest-neighbour tours of the regions, laid along rows or along columns."""
        orders = []
        for walk in range(_WALKS):
            tour = rng.permutation(len(self.send))
            counts = np.bincount(self.region_of, minlength=len(self.send))
            for index in range(1, len(tour)):
                near = index + self.send[tour[index - 1], tour[index:]].argmin()
                tour[[index, near]] = tour[[near, index]]
            order = np.repeat(tour, counts[tour])
            if walk % 2:
                order[: self.size] = order[: self.size].reshape(self.width, -1).T.ravel()
            orders.append(order)
        return np.array(orders)

    def _random_neighbours(self, orders: IntArray, step: int, rng: np.random.Generator) -> IntArray:
        """Swap two devices, or the ends of two pipelines; or reverse a run of one or all."""
        a, b = rng.integers(self.size, size=(2, len(orders), 1))
        index = np.arange(len(self.region_of))
        if step % 2:
            b = rng.integers(len(self.region_of), size=b.shape)
            return np.take_along_axis(
                orders, np.where(index == a, b, np.where(index == b, a, index)), 1
            )
        (row, column), (low, one), (high, other) = (
            np.divmod(x, self.width) for x in (index, np.minimum(a, b), np.maximum(a, b))
        )
        if step % 4:
            moves = (low <= row) & (row < self.stages) & ((column == one) | (column == other))
            source = row * self.width + one + other - column
        else:
            moves = (low <= row) & (row <= high) & ((column == one) | (step % 8 == 0))
            source = (low + high - row) * self.width + column
        return np.take_along_axis(orders, np.where(moves, source, index), 1)

    def anneal(self, best: IntArray, rng: np.random.Generator, run: Part) -> Iterator[None]:
        """Improve the arrangement of each walk in place, pausing after each lap.

        Walks differ in temperature. They cool faster if time is short, as hot ones are poor.
        """
        orders = best.copy()
        began = run.elapsed()
        steps = min(6 * len(self.region_of) ** 2, 24_000, 50_000_000 // (self.size * self.width))
        energy, least = self.times(orders, _SMOOTHING), self.times(orders)
        initial_temperature = least.min() / self.size * np.geomspace(0.03, 0.6, len(orders))
        for step in range(steps):
            if step >= steps or run.stopping():
                break
            if step and step % _LAP == 0:
                yield
                pace = (run.elapsed() - began) / step
                if run.lacks(pace * (steps - step)):
                    steps = step + int((run.remaining() or 0) / pace)
            moved = self._random_neighbours(orders, step, rng)
            new_energy = self.times(moved, _SMOOTHING)
            temperature = initial_temperature * _COOLING ** (step / steps)
            accepted = new_energy <= energy + temperature * rng.exponential(size=len(new_energy))
            orders[accepted], energy[accepted] = moved[accepted], new_energy[accepted]
            if step % 16 == 0:
                now = self.times(orders)
                best[now < least], least = orders[now < least], np.minimum(now, least)

    def best_plan(self, orders: IntArray) -> tuple[GridPlan, float]:
        """Return the best of some arrangements, with its boundaries matched, and its time."""
        order = self.matched(orders[self.times(orders).argmin()])
        rows = order[: self.size].reshape(self.stages, -1)
        plan = GridPlan(regions=tuple(tuple(self.names[index] for index in row) for row in rows))
        return plan, float(self.times(order[None])[0])


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best grid found, proved optimal where the mixes of regions can be exhausted."""
    scattered = instance.scattered
    assert scattered is not None
    if math.isinf(bound := neighbour_bound(scattered)):
        return Answer(certificate=WorkCertificate(value=None), infeasible=True)
    grids = _GridAnnealer(scattered)
    best = WorkBoundIncumbent(bound, run)
    orders, rng = grids.starts(run.rng("starts")), run.rng("annealing")
    search_run = run.part()
    for round_ in count():
        before = best.objective
        # Round 0 only matches the starts. What a round leaves goes to the proof, or the next round.
        part = search_run.part(0.6)
        for _ in grids.anneal(orders, rng, part) if round_ else ():
            best.submit(*grids.best_plan(orders))
        orders = np.array([grids.matched(x) for x in orders])
        best.submit(*grids.best_plan(orders))
        if best.objective <= bound * (1 + 1e-10):
            break
        with contextlib.suppress(StoppedError):
            search_run.check()
            exact = best_mixes_below(
                scattered, best.objective * (1 - 1e-10), search_run.part(0.6).check
            )
            if exact is not None:
                optimum, mixes = exact
                best.bound = optimum * (1 - 1e-10)
                if mixes is not None:
                    order = np.concatenate([np.repeat(np.arange(len(x)), x) for x in mixes])
                    best.submit(*grids.best_plan(order[None]))
                break
        if round_:
            is_stale = best.objective == before and part.ended_by is None
            is_close = best.objective <= bound * (1 + run.budget.gap)
            if is_stale or is_close or run.remaining() is None or search_run.lacks(_SHORTEST):
                break
            orders = orders[np.resize(grids.times(orders).argsort()[:_SURVIVORS], _WALKS)]
    return certify_bound(
        instance, replace(best.answer(), stopped_by=search_run.ended_by), bound, best.bound, run
    )
