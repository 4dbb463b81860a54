"""Verifies a branch-and-bound tree which proves that a multi-mode project exceeds a horizon T.

A *node* of the tree is a boolean table (M, T + 1) that marks the starts which each mode may still
take. A mode is *open* while it has a start left. At each node, propagation removes the entries that
no plan of the node can use. The node is refuted once some activity has no open mode. Otherwise the
next stored branch splits it:

    (BY_MODE, i, k)    activity i takes its k-th mode, or another one
    (BY_START, i, t)   activity i starts by time t, or later

The verification only follows the stored branches; it does not search.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.certificate import PricesProof
from planner.models.rcpsp.lags import NEVER, distances
from planner.models.rcpsp.prices import Priced
from planner.models.rcpsp.project import Project

Node = NDArray[np.bool_]

BY_MODE, BY_START = 0, 1
"""The kinds of branches."""

# These values let a verification finish within seconds.
MAX_ACTIVITIES = 400
MAX_WORK_PER_PASS = 2_000_000
MAX_PAIR_CELLS = 500_000
"""Limit on the size of the tables of `_apply_disjunctions`, which is skipped above it."""
WORK = 100_000_000
"""Limit on the number of branches times `work_per_pass`."""
_PASS_OVERHEAD = 10_000
"""The fixed cost of one pass, in the unit of `work_per_pass`."""

_HUGE = -NEVER
"""2**60: larger than any cost or demand, and safe from overflow in 64 bits."""


class _Windows(NamedTuple):
    """The extreme times (n,) of each activity over its open modes."""

    earliest_start: IntArray
    earliest_end: IntArray
    latest_start: IntArray


def work_per_pass(project: Project, horizon: int) -> int:
    """Return the cost of one pass of propagation, in table cells."""
    cells = project.total_modes * (horizon + 1)
    # The timetable reads a node once per renewable resource; the other rules count as two more.
    return _PASS_OVERHEAD + cells * (int(project.renewable.sum()) + 2)


def is_small_enough(project: Project, horizon: int) -> bool:
    """Return whether the project and the horizon are small enough for a tree."""
    return (
        project.activities <= MAX_ACTIVITIES
        and horizon >= 0
        and work_per_pass(project, horizon) <= MAX_WORK_PER_PASS
    )


def is_well_formed(project: Project, horizon: int, branches: IntArray) -> bool:
    """Return whether the branches are well formed, and the tree is small enough to be verified."""
    if (
        not is_small_enough(project, horizon)
        or len(branches) * work_per_pass(project, horizon) > WORK
    ):
        return False
    if not len(branches):
        return True
    if branches.shape[1] != 3 or branches.min() < 0:
        return False

    for kind, activity, operand in branches.tolist():
        # The operand is the time t or the mode k of the branch.
        if kind > BY_START or activity >= project.activities:
            return False
        operand_limit = horizon if kind == BY_START else project.mode_count[activity]
        if operand >= operand_limit:
            return False
    return True


class Rules:
    """Propagation and branching for plans that end by a horizon.

    `is_small_enough` must hold, and the lags must have no positive cycle. `prices` are
    non-negative weights of the constraints, whose weighted sum excludes expensive modes.
    """

    def __init__(self, project: Project, horizon: int, prices: PricesProof) -> None:
        self.project = project
        self.passes = 0
        """Passes of propagation so far, by which a search measures its work."""
        self._times = np.arange(horizon + 1)
        self._modes = np.arange(project.total_modes)

        end = np.array([project.end(mode, self._times) for mode in self._modes.tolist()])
        self.root: Node = _root_node(project, horizon, end)
        self._end = np.minimum(end, horizon)
        """(M, T + 1): the end for each mode and start."""
        self._end_cell = self._end + (horizon + 1) * self._modes[:, None]
        """The same ends as flat indices: `table.take(_end_cell)` reads table[mode, end]."""

        self._start_to_start = distances(project.relaxed)
        """(n, n): the least time from the start of i to that of j, with the shortest durations.
        It is `NEVER`, a huge negative number, if no path of lags leads from i to j."""
        self._end_to_start = _end_to_start(project, self._start_to_start)
        """(n, n): the same from the end of i."""

        self._demand = project.units_in_use[:, project.renewable]
        """(M, R): the units of the R renewable resources that a mode uses while it runs."""
        self._capacity = project.capacity[project.renewable]
        self._cost, self._limit = _knapsacks(project, horizon, prices)

        pair_cells = max(self.root.size * project.activities, len(self._modes) ** 2)
        self._conflicts = self._conflicting_modes() if pair_cells <= MAX_PAIR_CELLS else None

    def _conflicting_modes(self) -> NDArray[np.bool_]:
        """Return whether two modes (M, M) of different activities together exceed a capacity."""
        owner = self.project.activity_of
        joint_demand = self._demand[:, None] + self._demand  # [mode, mode, resource]
        exceed_capacity = np.asarray((joint_demand > self._capacity).any(axis=2))
        exceed_capacity &= owner[:, None] != owner
        return exceed_capacity

    def refutes(self, branches: IntArray) -> bool:
        """Return whether the branches (k, 3), in depth-first order, refute every node."""
        nodes = [self.root]
        unused_branches = branches.tolist()[::-1]
        while nodes:
            node = self.propagate(nodes.pop())
            if node is None:
                continue
            if not unused_branches:
                return False
            nodes += self.split(node, *unused_branches.pop())
        return True

    def split(self, node: Node, kind: int, activity: int, operand: int) -> list[Node]:
        """Return the two children of a node: the branch's condition fails, and it holds."""
        meets_condition: NDArray[np.bool_]
        if kind == BY_MODE:
            meets_condition = (self._modes == self.project.first_mode[activity] + operand)[:, None]
        else:
            meets_condition = self._times <= operand

        is_other_activity = (self.project.activity_of != activity)[:, None]
        return [
            node & (is_other_activity | ~meets_condition),
            node & (is_other_activity | meets_condition),
        ]

    def propagate(self, node: Node) -> Node | None:
        """Propagate until nothing changes; return the smaller node, or `None` if it is refuted."""
        size = int(np.count_nonzero(node))
        while True:
            is_open = np.logical_or.reduce(node, axis=1)
            has_open_mode = self.project.max_by_activity(is_open)
            if not has_open_mode.all():
                return None

            self.passes += 1
            node = self._allowed_starts(node, is_open) & self._affordable_modes(is_open)[:, None]

            previous_size, size = size, int(np.count_nonzero(node))
            if size == previous_size:
                return node

    def _affordable_modes(self, is_open: NDArray[np.bool_]) -> NDArray[np.bool_]:
        """Return which modes (M,) fit every knapsack if all other activities take the cheapest.

        A *knapsack* gives each mode a cost, and limits the total cost of the chosen modes.
        """
        open_cost = np.where(is_open[:, None], self._cost, _HUGE)  # [mode, knapsack]
        least_cost = self.project.min_by_activity(open_cost)  # [activity, knapsack]
        slack = self._limit - least_cost.sum(axis=0)  # [knapsack]
        extra_cost = self._cost - least_cost[self.project.activity_of]  # [mode, knapsack]
        affordable: NDArray[np.bool_] = np.all(extra_cost <= slack, axis=1)
        return affordable

    def _allowed_starts(self, node: Node, is_open: NDArray[np.bool_]) -> Node:
        """Return a copy of the node without the starts that lags or capacities exclude."""
        windows = self._windows(node, is_open)

        node = node.copy()
        self._apply_lags(node, windows)
        self._apply_timetable(node, is_open, windows)
        self._apply_disjunctions(node, is_open, windows)
        return node

    def _windows(self, node: Node, is_open: NDArray[np.bool_]) -> _Windows:
        horizon = self._times[-1]
        first_start = node.argmax(axis=1)  # Over booleans, this finds the first true entry.
        first_end = self._end[self._modes, first_start]
        last_start = horizon - node[:, ::-1].argmax(axis=1)

        # A closed mode gets a time outside the table, which never decides a minimum or maximum.
        return _Windows(
            earliest_start=self.project.min_by_activity(
                np.where(is_open, first_start, horizon + 1)
            ),
            earliest_end=self.project.min_by_activity(np.where(is_open, first_end, horizon + 1)),
            latest_start=self.project.max_by_activity(np.where(is_open, last_start, -1)),
        )

    def _apply_lags(self, node: Node, windows: _Windows) -> None:
        """Remove the starts that leave too little time from or to another activity."""
        earliest_start, earliest_end, latest_start = windows
        owner = self.project.activity_of

        # Activity j must start late enough for every i. The tables are [i, j].
        after_start = earliest_start[:, None] + self._start_to_start
        after_end = earliest_end[:, None] + self._end_to_start
        start_from = np.maximum(after_start, after_end).max(axis=0)
        node &= self._times >= start_from[owner, None]

        # Activity i must start and end early enough for the latest start of every j.
        start_by = (latest_start - self._start_to_start).min(axis=1)
        end_by = (latest_start - self._end_to_start).min(axis=1)
        node &= self._times <= start_by[owner, None]
        node &= self._end <= end_by[owner, None]

    def _apply_timetable(self, node: Node, is_open: NDArray[np.bool_], windows: _Windows) -> None:
        """Remove the starts that overlap a period which other activities fill for certain."""
        is_blocked = self._blocked_periods(is_open, windows)

        # Count the blocked periods before each time. A mode runs through none of them if the count
        # at its end is the same as at its start. Both tables are [mode, start].
        blocked_before_start = is_blocked.cumsum(axis=1) - is_blocked
        blocked_before_end = blocked_before_start.take(self._end_cell)
        node &= blocked_before_end == blocked_before_start

    def _blocked_periods(self, is_open: NDArray[np.bool_], windows: _Windows) -> NDArray[np.bool_]:
        """Return for each mode and period whether the other activities leave too little capacity.

        From its latest start to its earliest end, an activity uses at least its least demand.
        """
        has_started = windows.latest_start[:, None] <= self._times
        has_not_ended = self._times < windows.earliest_end[:, None]
        must_run = has_started & has_not_ended  # [activity, period]

        open_demand = np.where(is_open[:, None], self._demand, _HUGE)
        least_demand = self.project.min_by_activity(open_demand).T  # [resource, activity]
        certain_use = least_demand[:, :, None] * must_run  # [resource, activity, period]
        spare = self._capacity[:, None] - certain_use.sum(axis=1)  # [resource, period]

        # An activity does not block itself, so its own use is added back.
        available = spare[:, None] + certain_use  # [resource, activity, period]
        available_to_mode = available[:, self.project.activity_of]  # [resource, mode, period]
        return np.asarray((self._demand.T[:, :, None] > available_to_mode).any(axis=0))

    def _apply_disjunctions(
        self, node: Node, is_open: NDArray[np.bool_], windows: _Windows
    ) -> None:
        """Keep a mode from overlapping an activity whose open modes all conflict with it."""
        if self._conflicts is None:
            return

        # List the pairs of an open `mode` and an activity `other` that cannot run beside it in any
        # open mode. Over booleans, the minimum means "in all modes of the activity".
        conflicts_or_closed = self._conflicts | ~is_open[:, None]  # [mode of other, mode]
        always_conflicts = self.project.min_by_activity(conflicts_or_closed)  # [other, mode]
        other, mode = np.nonzero(always_conflicts & is_open)

        # The mode must then follow or precede the other activity. The tables are [pair, start].
        too_early_to_follow = self._times < windows.earliest_end[other, None]
        too_late_to_precede = self._end[mode] > windows.latest_start[other, None]
        pair, start = np.nonzero(too_early_to_follow & too_late_to_precede)
        node[mode[pair], start] = False


def _root_node(project: Project, horizon: int, end: IntArray) -> Node:
    """Return the starts that the horizon, breaks, capacities, releases and deadlines allow.

    `end` (M, T + 1) is the end for each mode and start.
    """
    times = np.arange(horizon + 1)
    periods_in_break = np.array(
        [project.break_violation(mode, times) for mode in range(project.total_modes)]
    )
    is_usable = project.usable[:, None]  # Whether capacities and breaks allow the mode at all.

    root: Node = (end <= horizon) & (periods_in_break == 0) & is_usable
    root &= times >= project.dates.earliest_start[project.activity_of, None]
    root &= end <= project.dates.latest_end[project.activity_of, None]
    return root


def _end_to_start(project: Project, start_to_start: IntArray) -> IntArray:
    """Return the least time (n, n) from the end of activity i to the start of j, or `NEVER`.

    A successor of i starts no earlier than i ends, so its distance to j also holds from that end.
    """
    end_to_start = np.full_like(start_to_start, NEVER)
    for source, target, _, is_successor in project.arcs.tolist():
        if is_successor:
            known, via_successor = end_to_start[source], start_to_start[target]
            end_to_start[source] = np.maximum(known, via_successor)
    return end_to_start


def _knapsacks(project: Project, horizon: int, prices: PricesProof) -> tuple[IntArray, IntArray]:
    """Return the costs (M, k) and limits (k,) of k knapsacks that the chosen modes must respect.

    1. One per resource. A mode costs its `load`: its demand, times its duration if the resource is
       renewable. The limit is the load that the resource can take until the horizon.
    2. One for the sum of all budgets, which are the resources that are not renewable.
    3. One for the sum of the lag and resource constraints, weighted by the prices. It is left out
       if it could overflow.
    """
    supply = np.array(project.supply(horizon), np.int64)
    is_budget = ~project.renewable
    costs = [project.load, project.load[:, is_budget].sum(axis=1)]
    limits = [*supply, supply[is_budget].sum()]

    priced = Priced(project, prices)
    if max(priced.cost.sum(), abs(priced.limit(horizon))) < _HUGE:
        costs.append(priced.cost.astype(np.int64))
        limits.append(priced.limit(horizon))
    return np.column_stack(costs), np.array(limits, np.int64)
