"""Guided local search for a rank order with low link loads.

An order gives each position of the job a node. The positions form a grid: a row is a stage, and a
column is a pipeline. A training step has *phases*, sets of flows between positions, and each takes
as long as its busiest link. The objective is the sum of these times.

The search runs in rounds. Each sets a target time per phase, and minimises the weighted overload of
the links above their targets. A step scores a batch of moves exactly and makes the best. Where no
move helps, the overloaded links gain weight. There are two kinds of round:

1. A *descent* round has no target above the best times. It exchanges nodes of overloaded flows.
2. A *trade-off* round lets one phase take the time that the others save. It evaluates whole orders,
   and so can also move whole pipelines.
"""

import itertools
from collections.abc import Iterator
from functools import cached_property
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.rank_placement.bound import nic_bounds
from planner.models.rank_placement.cables import Cables
from planner.solvers.rank_placement.exchanges import BATCH, ExchangeSampler
from planner.solvers.rank_placement.loads import Loads
from planner.solvers.rank_placement.permutations import random_permutations

# These constants are tuning values.
_PATIENCE = 200
"""Steps without a better order after which a round ends."""
_DECAY = 0.995
"""Share of its extra weight that a link keeps whenever weights grow."""
_LOCALITY = 1e-3
"""Weight of load below the target; it favours orders that keep traffic within leaves."""
_NODES_PER_MOVE = 48
"""A step makes one more exchange for so many nodes, since distant ones rarely interact."""
_STEP_EFFORT = 8_000
"""The fixed cost of a step, in the unit of `Loads.effort`: array entries processed."""
_TIE = 1e-9
"""Relative difference up to which two times count as equal."""
_TRADE_WEIGHT_STEP = 0.3
"""Weight that an overloaded link gains in a trade-off round; in a descent round it gains 1."""
_MARGIN = 1e-5
"""Trade-offs treat times this close as equal, since exported sizes have six digits."""


class _TradeOff(NamedTuple):
    """The task of a trade-off round."""

    start: IntArray
    """The order from which it starts."""
    target: FloatArray
    """Seconds [phases] to reach, except in the slack phase."""
    slack_phase: int
    """The phase that may take whatever the others leave of `total`."""
    total: float
    """The objective to beat."""


class Descent:
    """The search on `cables.routes`; `order` is the best one found and `best` its phase times."""

    def __init__(
        self, cables: Cables, start: IntArray, expert_group: int, rng: np.random.Generator
    ) -> None:
        self.loads = Loads(cables)
        """The current order, followed by the spare nodes, and its link loads."""
        self._job = cables.allocation
        self._rng = rng
        self._min_times = nic_bounds(cables)
        """Seconds [phases] that the NICs need in any order."""

        self._exchanges = ExchangeSampler(cables, self.loads, expert_group, rng)

        # `cables.weights` [phase, rail] is the multiple of a flow's size that each port sends.
        smallest_flow = np.array([phase.size.min() for phase in self._job.phases])
        rate = cables.routes.rate
        fastest_rate = rate[np.isfinite(rate)].max(initial=1)
        self._one_flow = smallest_flow * cables.weights.max(axis=1) / fastest_rate
        """Seconds [phases] that the smallest flow takes on the fastest link."""

        self.loads.reset(start)
        self.order = start
        self.best = self._current_times()

    def steps(self, descent_effort: int, period: int) -> Iterator[bool]:
        """Yield after each step whether it improved `order`; end only at the NIC bound.

        Of every `period` of effort, descent rounds get the first `descent_effort`, and trade-off
        rounds the rest.
        """
        retries: list[_TradeOff] = []
        for round_number in itertools.count():
            excess = self.best - self._min_times
            if excess.sum() <= _TIE * self.best.sum():
                return

            # Ambitious and modest targets alternate.
            target = self._modest_target(excess) if round_number % 2 else self._min_times

            if self.loads.effort % period <= descent_effort:
                yield from self._descend(target)
            else:
                slack_phase = round_number // 2 % len(target)  # Each gets both kinds of target.
                trade_off = _TradeOff(self.order, target, slack_phase, self.best.sum())
                yield from self._trade(trade_off)

                # Repeating the last successful round gets further than starting from its result.
                has_improved = self.order is not trade_off.start
                if has_improved:
                    retries = [trade_off, trade_off]
                for retry in retries:
                    yield from self._trade(retry)

            self.loads.effort += _STEP_EFFORT
            yield False

    def _modest_target(self, excess: FloatArray) -> FloatArray:
        """Return the best times, with one flow less on the busiest links of some random phases."""
        is_lowered = self._rng.random(len(excess)) < 0.3
        # At least one of them must be a phase that is above its bound.
        is_lowered[self._rng.choice(len(excess), p=excess / excess.sum())] = True
        lowered = np.where(is_lowered, self.best - self._one_flow, self.best)
        return np.maximum(self._min_times, lowered)

    def _descend(self, phase_target: FloatArray) -> Iterator[bool]:
        """Run a descent round from the best order, and yield whether each step improved it."""
        loads = self.loads
        loads.reset(self.order)

        # A cell is one link in one phase. `target`, `weight` and `loads.seconds` are [cells].
        _, link_count = loads.shape
        target = np.repeat(phase_target * (1 + _TIE), link_count)
        weight = np.ones(len(target))

        cumulative_blame = np.zeros(0)
        is_stuck = True
        idle_steps = 0
        while idle_steps < _PATIENCE:
            # A flow's blame is the weighted overload on its route. To save time, it is updated
            # only when the weights have changed, and on every fourth idle step.
            if is_stuck or idle_steps % 4 == 3:
                overload = np.maximum(loads.seconds - target, 0)
                cumulative_blame = loads.flow_costs(weight * overload).cumsum()
                if not cumulative_blame[-1]:  # The target is reached.
                    return

            these, those = self._exchanges.sample(cumulative_blame)
            change = loads.changes(these, those)  # One entry per move and affected cell.
            excess = loads.seconds[change.cell] - target[change.cell]
            added_overload = np.maximum(excess + change.seconds, 0) - np.maximum(excess, 0)
            added_cost = weight[change.cell] * added_overload + _LOCALITY * change.seconds
            move_costs = sum_by(change.move, added_cost, len(these))
            self._make_best(these, those, move_costs)

            # A local minimum is assumed if no exchange of single nodes gains a tenth of a flow.
            exchanges_single_nodes = these.shape[1] == 1
            is_stuck = (
                exchanges_single_nodes and move_costs.min(initial=0) > -0.1 * self._one_flow.min()
            )
            if is_stuck:
                weight = 1 + (weight - 1) * _DECAY
                weight[loads.seconds > target] += 1

            loads.effort += _STEP_EFFORT + len(target) // 16
            is_better = self._keep_if_best(loads.order, self._current_times())
            idle_steps = 0 if is_better else idle_steps + 1
            yield is_better

    def _trade(self, trade_off: _TradeOff) -> Iterator[bool]:
        """Run a trade-off round, and yield whether each step improved the best order."""
        slack_phase, total = trade_off.slack_phase, trade_off.total
        target = trade_off.target * (1 + _MARGIN)
        target[slack_phase] += total * (1 - _MARGIN) - target.sum()

        self.loads.reset(trade_off.start)
        order = self.loads.order
        weight = np.ones((1, 1))  # Broadcasts to [link, phase].
        steps_left = _PATIENCE
        while steps_left:
            # The trials are random neighbours of the current order, and last that order itself.
            neighbours = order[self._rng.choice(self._permutations, 2 * BATCH)]
            trials = np.vstack([neighbours, order])
            seconds = self.loads.of_orders(trials.T.copy())  # [link, phase, trial]

            # Any overload costs at least 1, or links that are barely too slow would be ignored.
            is_overloaded = seconds > target[:, None]
            penalty = is_overloaded * (1 + (seconds - target[:, None]) / total)
            costs = np.einsum("lp,lpt->t", weight, penalty)
            best_trial = costs.argmin()
            if costs[best_trial] == costs[-1]:  # No neighbour is better.
                gain = np.where(is_overloaded[..., best_trial], _TRADE_WEIGHT_STEP, 0.0)
                weight = 1 + (weight - 1) * _DECAY + gain
            order = trials[best_trial]
            steps_left -= 1

            # Once all targets are met, ask a little more of the slack phase, and extend the round.
            times = np.maximum(seconds[..., best_trial].max(axis=0), self._min_times)
            if (times <= target).all():
                target[slack_phase] = times[slack_phase] * (1 - _MARGIN)
                steps_left = 3 * _PATIENCE

            self.loads.effort += _STEP_EFFORT // 4
            yield self._keep_if_best(order, times)

    @cached_property
    def _permutations(self) -> IntArray:
        """The moves of trade-off rounds: [move, position] is where the new node comes from."""
        return random_permutations(self._job, self.loads.order, self._rng)

    def _keep_if_best(self, order: IntArray, times: FloatArray) -> bool:
        is_better = bool(times.sum() < self.best.sum() * (1 - _TIE))
        if is_better:
            self.order = order[: self._job.nodes].copy()
            self.best = times
        return is_better

    def _current_times(self) -> FloatArray:
        busiest = self.loads.seconds.reshape(self.loads.shape).max(axis=1, initial=0)
        return np.asarray(np.maximum(busiest, self._min_times))

    def _make_best(self, these: IntArray, those: IntArray, move_costs: FloatArray) -> None:
        """Make the best exchanges that do no harm and have no position in common."""
        max_moves = 1 + self._job.nodes // _NODES_PER_MOVE
        tolerance = 1e-12 * self.best.sum()
        chosen: list[int] = []
        used_positions: set[int] = set()
        for move in np.argsort(move_costs, kind="stable")[:max_moves]:
            positions = {*these[move].tolist(), *those[move].tolist()}
            if move_costs[move] <= tolerance and not positions & used_positions:
                chosen.append(int(move))
                used_positions |= positions

        if chosen:
            self.loads.exchange(these[chosen].ravel(), those[chosen].ravel())
