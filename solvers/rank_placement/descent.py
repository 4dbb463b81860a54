"""Guided local search on link loads.

A round sets a target time per phase, and minimises the weighted overload of the links. Each step
scores a batch of moves exactly and makes the best; where none helps, overloaded links gain weight.
A trade-off round lets one phase take the time that the others save, and can move whole pipelines.
"""

import itertools
from collections.abc import Iterator
from functools import cached_property

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.rank_placement.bound import nic_bounds
from planner.models.rank_placement.cables import Cables
from planner.solvers.rank_placement.loads import Loads

_BATCH = 64
"""Pairs of nodes that a step tries."""
_PATIENCE = 200
"""Steps without a better order after which a round ends."""
_DECAY = 0.995
"""Share of its extra weight that a link keeps whenever weights grow."""
_LOCALITY = 1e-3
"""Weight of load below the target; it favours orders that keep traffic within leaves."""
_NODES_PER_MOVE = 48
"""A step makes one more exchange for so many nodes, since distant ones rarely interact."""
_STEP_EFFORT = 8_000
_TIE = 1e-9
_TRADE_WEIGHT_STEP = 0.3
_SAMPLED_MOVES = 4_000
_MARGIN = 1e-5
"""Trade-offs treat times this close as equal, since exported sizes have six digits."""


class Descent:
    """The search on `cables.routes`; `order` is the best one found and `best` its phase times."""

    def __init__(
        self, cables: Cables, start: IntArray, block: int, rng: np.random.Generator
    ) -> None:
        self.loads = Loads(cables)
        self._job, self._block, self._rng = cables.allocation, block, rng
        self._floor = nic_bounds(cables)
        self._site = cables.routes.site
        self._by_site = np.argsort(self._site, kind="stable")
        self._site_size = np.bincount(self._site)
        self._site_start = self._site_size.cumsum() - self._site_size
        smallest = np.array([phase.size.min() for phase in self._job.phases])
        smallest = smallest * cables.weights.max(axis=1)
        rate = cables.routes.rate
        self._one_flow = smallest / rate[np.isfinite(rate)].max(initial=1)
        """Seconds[phase] that one flow takes on the fastest link."""
        self.loads.reset(start)
        self.order, self.best = start, self._times()

    def steps(self, descent_effort: int, period: int) -> Iterator[bool]:
        """Yield whether each step improved `order`; trade-offs fill the rest of each `period`."""
        retries: list[tuple[IntArray, FloatArray, int, float]] = []
        for number in itertools.count():
            excess = self.best - self._floor
            if excess.sum() <= _TIE * self.best.sum():
                return
            target = self._floor
            if number % 2:  # A modest goal: one flow less on the busiest links of some phases.
                is_lowered = self._rng.random(len(excess)) < 0.3
                is_lowered[self._rng.choice(len(excess), p=excess / excess.sum())] = True
                target = np.maximum(self._floor, self.best - self._one_flow * is_lowered)
            if self.loads.effort % period <= descent_effort:
                self.loads.reset(self.order)
                yield from self._round(np.repeat(target * (1 + _TIE), self.loads.shape[1]))
            else:
                trade = (self.order, target, number // 2 % len(target), self.best.sum())
                yield from self._trade(*trade)
                # Restarts of the last success get further than rounds that begin at its result.
                retries = retries if self.order is trade[0] else [trade, trade]
                for retry in retries:
                    yield from self._trade(*retry)
            self.loads.effort += _STEP_EFFORT
            yield False

    def _round(self, target: FloatArray) -> Iterator[bool]:
        loads, weight = self.loads, np.ones(len(target))
        idle, is_stuck, blame = 0, True, np.zeros(0)
        while idle < _PATIENCE:
            if is_stuck or idle % 4 == 3:
                blame = loads.flow_costs(weight * np.maximum(loads.seconds - target, 0)).cumsum()
                if not blame[-1]:
                    return
            these, those = self._moves(blame)
            change = loads.changes(these, those)
            before = loads.seconds[change.cell] - target[change.cell]
            overload = np.maximum(before + change.seconds, 0) - np.maximum(before, 0)
            cost = weight[change.cell] * overload + _LOCALITY * change.seconds
            delta = sum_by(change.move, cost, len(these))
            self._make_best(these, those, delta)
            is_stuck = these.shape[1] == 1 and delta.min(initial=0) > -0.1 * self._one_flow.min()
            if is_stuck:
                weight = 1 + (weight - 1) * _DECAY + (loads.seconds > target)
            loads.effort += _STEP_EFFORT + len(target) // 16
            is_better = self._keep_if_best(loads.order, self._times())
            idle = 0 if is_better else idle + 1
            yield is_better

    def _trade(self, start: IntArray, goal: FloatArray, slack: int, total: float) -> Iterator[bool]:
        """Seek the times `goal`; the phase `slack` starts with the rest of `total`, then less."""
        self.loads.reset(start)
        order, weight, patience = self.loads.order, np.ones((1, 1)), _PATIENCE
        target = goal * (1 + _MARGIN)
        target[slack] += total * (1 - _MARGIN) - target.sum()
        while patience:
            orders = np.vstack([order[self._rng.choice(self._permutations, 2 * _BATCH)], order])
            seconds = self.loads.of_orders(orders.T.copy())
            # Any overload costs 1, or links that are barely too slow would be ignored.
            penalty = (seconds > target[:, None]) * (1 + (seconds - target[:, None]) / total)
            cost = np.einsum("lp,lpt->t", weight, penalty)
            if cost[best := cost.argmin()] == cost[-1]:  # The last trial is the current order.
                weight = 1 + (weight - 1) * _DECAY + _TRADE_WEIGHT_STEP * (penalty[..., best] > 0)
            order, patience = orders[best], patience - 1
            times = np.maximum(seconds[..., best].max(axis=0), self._floor)
            if (times <= target).all():
                target[slack], patience = times[slack] * (1 - _MARGIN), 3 * _PATIENCE
            self.loads.effort += _STEP_EFFORT // 4
            yield self._keep_if_best(order, times)

    @cached_property
    def _permutations(self) -> IntArray:
        """Origin[move, position] of the new nodes: node swaps, and moves of pipelines."""
        rng, job, pool = self._rng, self._job, self._job.pool[self.loads.order]
        pipelines, identity = np.arange(job.nodes).reshape(-1, job.width).T, np.arange(len(pool))
        moves = np.tile(identity, (_SAMPLED_MOVES, 1))
        for move, kind in zip(moves, rng.random(_SAMPLED_MOVES), strict=True):
            rotated, other = (np.roll(pipelines, by, 1) for by in rng.integers(job.nodes, size=2))
            if kind < 0.2:  # Rotate or reverse some pipelines, which keeps most of their flows.
                chosen = rng.random(job.width) < rng.random()
                move[pipelines[chosen]] = rotated[chosen, :: rng.choice([1, -1])]
                continue
            these, those = rng.integers([job.nodes, len(pool)])
            if kind < 0.7:  # Exchange parts of two pipelines, half of them in the same stages.
                pair = [rng.choice(rotated), rng.choice(rotated if kind < 0.45 else other)]
                these, those = np.array(pair)[:, : rng.integers(len(rotated.T)) + 1]
            move[these], move[those] = those, these
        is_valid = ((np.sort(moves) == identity) & (pool[moves] == pool)).all(axis=1)
        return np.vstack([identity, moves[is_valid & (moves != identity).any(axis=1)]])

    def _keep_if_best(self, order: IntArray, times: FloatArray) -> bool:
        if is_better := bool(times.sum() < self.best.sum() * (1 - _TIE)):
            self.order, self.best = order[: self._job.nodes].copy(), times
        return is_better

    def _times(self) -> FloatArray:
        busiest = self.loads.seconds.reshape(self.loads.shape).max(axis=1, initial=0)
        return np.asarray(np.maximum(busiest, self._floor))

    def _make_best(self, these: IntArray, those: IntArray, delta: FloatArray) -> None:
        """Make the best exchanges that do no harm and have no position in common."""
        chosen: list[int] = []
        taken: set[int] = set()
        for move in np.argsort(delta, kind="stable")[: 1 + self._job.nodes // _NODES_PER_MOVE]:
            positions = {*these[move].tolist(), *those[move].tolist()}
            if delta[move] <= 1e-12 * self.best.sum() and not positions & taken:
                chosen.append(int(move))
                taken |= positions
        if chosen:
            self.loads.exchange(these[chosen].ravel(), those[chosen].ravel())

    def _moves(self, blame: FloatArray) -> tuple[IntArray, IntArray]:
        """Return position[move, k] of both sides of some exchanges; `blame` is cumulative by flow.

        Most batches exchange single nodes; the others parts of pipelines, or runs within stages.
        """
        loads, rng, job = self.loads, self._rng, self._job
        stages = job.nodes // job.width
        height = length = 1
        if (shape := rng.random()) < 1 / 8:
            height = int(rng.integers(1, stages + 1))
        elif shape < 1 / 4:
            length = self._block if self._block > 1 else int(rng.integers(min(job.width, 8))) + 1
        count = max(_BATCH // (height * length), 8)
        flow = np.searchsorted(blame, rng.random(count) * blame[-1])
        ends = np.array([loads.source[flow], loads.target[flow]])
        moved, anchor = ends[rng.integers(2, size=(2, count)), np.arange(count)]
        # Half of the partners share their leaves with an end of the flow.
        site = self._site[loads.order[anchor]]
        near = self._by_site[self._site_start[site] + rng.integers(self._site_size[site])]
        node = np.where(rng.random(count) < 0.5, near, rng.integers(len(self._site), size=count))
        sides = np.array([moved, np.argsort(loads.order)[node]])[:, :, None]
        if height * length > 1:
            stage, column = np.divmod(sides % job.nodes, job.width)
            if height > 1:
                first = stage[:1] - rng.integers(height, size=(count, 1))
                stage = first.clip(0, stages - height) + np.arange(height)
            else:
                column = (column - column % self._block + np.arange(length)) % job.width
            sides = stage * job.width + column
        these, those = sides
        is_allowed = (job.pool[loads.order[these]] == job.pool[loads.order[those]]).all(axis=1)
        is_allowed &= (these[:, :, None] != those[:, None]).all(axis=(1, 2))
        return these[is_allowed], those[is_allowed]
