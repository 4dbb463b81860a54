"""The method `grid`: scattered devices by annealing, matching, and for few regions exhaustion."""

import contextlib
import math

import numpy as np
from scipy.optimize import linear_sum_assignment

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.certificate import WorkCertificate
from planner.models.heterogeneous_training.grid import (
    device_regions,
    neighbour_bound,
    pair_costs,
)
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.machines import Scattered
from planner.models.heterogeneous_training.plan import GridPlan
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.mixes import least_below
from planner.solvers.heterogeneous_training.proof import proved

_WALKS = 24


def _matching(costs: FloatArray) -> IntArray:
    """Return the partner of each row in a perfect matching whose largest cost is least."""
    while True:
        rows, partner = linear_sum_assignment(costs)
        worst = costs[rows, partner].max()
        barred = costs >= worst
        if barred[linear_sum_assignment(barred)].any():
            return np.asarray(partner)
        costs = np.where(barred, np.inf, costs)


class _Grids:
    """Arrangements are the regions of all devices, stage after stage; spare ones come last."""

    def __init__(self, given: Scattered) -> None:
        self.sync, self.send = pair_costs(given)
        self.own, self.stages, self.width = device_regions(given), given.stages, given.replicas
        self.size = self.stages * self.width

    def times(self, orders: IntArray, soft: float = 0.0) -> FloatArray:
        """Return the time of arrangements; `soft` blends in means, which lead across plateaus."""
        grid = orders[:, : self.size].reshape(-1, self.stages, self.width)
        sync = self.sync[grid[..., None], grid[:, :, None]].sum(axis=3) - self.sync[grid, grid]
        send = self.send[grid[:, :-1], grid[:, 1:]]
        exact = sync.max(axis=(1, 2)) + send.max(axis=2).sum(axis=1)
        means = sync.sum(axis=(1, 2)) / self.size + send.sum(axis=(1, 2)) / self.width
        return np.asarray((1 - soft) * exact + soft * means)

    def matched(self, order: IntArray) -> IntArray:
        """Return the same stages with the best matching at every boundary."""
        order = order.copy()
        grid = order[: self.size].reshape(self.stages, self.width)
        for at in range(1, self.stages):
            grid[at] = grid[at, _matching(self.send[np.ix_(grid[at - 1], grid[at])])]
        return order

    def starts(self, rng: np.random.Generator) -> IntArray:
        """Return walks from neighbour to nearest neighbour, laid along stages or pipelines."""
        found = []
        for walk in range(_WALKS):
            left, counts = (
                rng.permutation(len(self.send)),
                np.bincount(self.own, minlength=len(self.send)),
            )
            for at in range(1, len(left)):
                near = at + self.send[left[at - 1], left[at:]].argmin()
                left[[at, near]] = left[[near, at]]
            order = np.repeat(left, counts[left])
            if walk % 2:
                order[: self.size] = order[: self.size].reshape(self.width, -1).T.ravel()
            found.append(order)
        return np.array(found)

    def _moved(self, orders: IntArray, step: int, rng: np.random.Generator) -> IntArray:
        """Swap two devices, or the ends of two pipelines; or reverse a run of one or all."""
        a, b = rng.integers(self.size, size=(2, len(orders), 1))
        at = np.arange(len(self.own))
        if step % 2:
            b = rng.integers(len(self.own), size=b.shape)
            return np.take_along_axis(orders, np.where(at == a, b, np.where(at == b, a, at)), 1)
        (row, column), (low, one), (high, other) = (
            np.divmod(x, self.width) for x in (at, np.minimum(a, b), np.maximum(a, b))
        )
        if step % 4:
            moves = (low <= row) & (row < self.stages) & ((column == one) | (column == other))
            source = row * self.width + one + other - column
        else:
            moves = (low <= row) & (row <= high) & ((column == one) | (step % 8 == 0))
            source = (low + high - row) * self.width + column
        return np.take_along_axis(orders, np.where(moves, source, at), 1)

    def anneal(self, orders: IntArray, run: Run) -> IntArray:
        """Return the best arrangement of each walk; walks differ in temperature."""
        rng, best = run.rng("annealing"), orders.copy()
        steps = min(6 * len(self.own) ** 2, 24_000, 50_000_000 // (self.size * self.width))
        energy, least = self.times(orders, 0.6), self.times(orders)
        heat = least.min() / self.size * np.geomspace(0.03, 0.6, len(orders))
        for step in range(steps):
            if run.stopping():
                break
            moved = self._moved(orders, step, rng)
            new = self.times(moved, 0.6)
            take = new <= energy + heat * 0.02 ** (step / steps) * rng.exponential(size=len(new))
            orders[take], energy[take] = moved[take], new[take]
            if step % 16 == 0:
                now = self.times(orders)
                best[now < least], least = orders[now < least], np.minimum(now, least)
        return best


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best grid found, proved optimal where the mixes of regions can be exhausted."""
    given = instance.scattered
    assert given is not None
    if math.isinf(bound := neighbour_bound(given)):
        return Answer(certificate=WorkCertificate(value=None), infeasible=True)
    grids = _Grids(given)
    orders = grids.starts(run.rng("starts"))
    reached = bound
    part = run.part(0.6)
    for is_annealed in (False, True):
        orders = np.array(
            [grids.matched(x) for x in (grids.anneal(orders, part) if is_annealed else orders)]
        )
        times = grids.times(orders)
        best = orders[times.argmin()].copy()
        if times.min() <= bound * (1 + 1e-10):
            break
        with contextlib.suppress(StoppedError):
            part.check()
            if (
                found := least_below(given, float(times.min()) * (1 - 1e-10), part.check)
            ) is not None:
                reached = found[0] * (1 - 1e-10)
                if found[1] is not None:
                    best = grids.matched(
                        np.concatenate([np.repeat(np.arange(len(x)), x) for x in found[1]])
                    )
                break
    rows = best[: grids.size].reshape(grids.stages, -1)
    plan = GridPlan(regions=tuple(tuple(given.regions[at].name for at in row) for row in rows))
    answer = Answer(
        plan=plan,
        objective=float(grids.times(best[None])[0]),
        certificate=WorkCertificate(value=bound),
        stopped_by=part.stopping(),
    )
    return proved(instance, answer, bound, reached, run)
