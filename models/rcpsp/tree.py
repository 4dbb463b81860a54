"""Verifies a branch-and-bound tree which proves that a multi-mode project exceeds a horizon T.

There are n activities with M modes in all. A node of the tree is a *case*: a boolean table
(M, T + 1) that marks the starts which each mode may still take. A mode is *open* while it has a
start left. At each node, propagation removes the entries that no plan of the case can use. The case
is refuted once some activity has no open mode. Otherwise the next stored branch splits it:

    (BY_MODE, i, k)    activity i takes its k-th mode, or another one
    (BY_START, i, t)   activity i starts by time t, or later

The verification only follows the stored branches; it does not search. In a `Project`, `owner` (M,)
is each mode's activity, and `first` and `count` (n,) are each activity's first mode and number of
modes. `least` and `most` reduce (M, ...) to (n, ...) by the minimum or maximum over these modes.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.certificate import PricesProof
from planner.models.rcpsp.lags import NEVER, distances
from planner.models.rcpsp.prices import Priced
from planner.models.rcpsp.project import Project

Case = NDArray[np.bool_]

BY_MODE, BY_START = 0, 1
"""The kinds of branches."""

# These tuning values let a verification finish within seconds.
MAX_ACTIVITIES = 400
MAX_EFFORT = 2_000_000
"""Limit on the `effort` of one pass."""
MAX_PAIR_CELLS = 500_000
"""Limit on the tables of the rule for pairs of activities, which is skipped above it."""
WORK = 100_000_000
"""Limit on the number of branches times `effort`."""
_PASS_OVERHEAD = 10_000
"""The fixed cost of one pass, in the unit of `effort`."""

_HUGE = -NEVER
"""2**60: larger than any cost or demand, and safe from overflow in 64 bits."""


class _Windows(NamedTuple):
    """The extreme times (n,) of each activity over its open modes."""

    earliest_start: IntArray
    earliest_end: IntArray
    latest_start: IntArray


def effort(project: Project, horizon: int) -> int:
    """Return the cost of one pass of propagation, in table cells."""
    cells = len(project.owner) * (horizon + 1)
    # The timetable reads a case once per renewable resource; the other rules count as two more.
    return _PASS_OVERHEAD + cells * (int(project.renewable.sum()) + 2)


def fits(project: Project, horizon: int) -> bool:
    """Return whether the project and the horizon are small enough for a tree."""
    activities = len(project.first)
    return activities <= MAX_ACTIVITIES and horizon >= 0 and effort(project, horizon) <= MAX_EFFORT


def is_shaped(project: Project, horizon: int, branches: IntArray) -> bool:
    """Return whether the branches are well formed, and the tree is small enough to be verified."""
    if not fits(project, horizon) or len(branches) * effort(project, horizon) > WORK:
        return False
    if not len(branches):
        return True
    if branches.shape[1] != 3 or branches.min() < 0:
        return False

    for kind, activity, operand in branches.tolist():
        # The operand is the time t or the mode k of the branch.
        if kind > BY_START or activity >= len(project.first):
            return False
        operand_limit = horizon if kind == BY_START else project.count[activity]
        if operand >= operand_limit:
            return False
    return True


class Rules:
    """Propagation and branching for plans that end by a horizon.

    `fits` must hold, and the time lags between activities must have no positive cycle. `prices` are
    the multipliers with which `_knapsacks` combines the constraints into one more.
    """

    def __init__(self, project: Project, horizon: int, prices: PricesProof) -> None:
        self.project = project
        self.passes = 0
        """Passes of propagation so far, by which a search measures its work."""
        self._times = np.arange(horizon + 1)
        self._modes = np.arange(len(project.owner))

        # The root holds the starts that the horizon, the resources' breaks and the time windows
        # allow. `missed` counts the periods of break that forbid a start, and `usable` (M,) says
        # whether capacities and breaks allow a mode at all.
        modes = self._modes.tolist()
        end = np.array([project.end(mode, self._times) for mode in modes])
        avoids_breaks = np.array([project.missed(mode, self._times) for mode in modes]) == 0
        self.root: Case = (end <= horizon) & avoids_breaks & project.usable[:, None]
        self.root &= self._times >= project.dates.earliest_start[project.owner, None]
        self.root &= end <= project.dates.latest_end[project.owner, None]

        self._end = np.minimum(end, horizon)
        """(M, T + 1): the end for each mode and start."""
        self._end_cell = self._end + (horizon + 1) * self._modes[:, None]
        """The same ends as indices into a flattened table (M, T + 1)."""

        # The least time (n, n) from the start, or the end, of activity i to the start of j; it is
        # hugely negative (`NEVER`) without a path of lags. `relaxed` gives each activity its
        # shortest duration. A path from an end begins with a precedence, which has no lag.
        self._from_start = distances(project.relaxed)
        self._from_end = np.full_like(self._from_start, NEVER)
        for source, target, _, is_precedence in project.arcs.tolist():
            if is_precedence:
                via_successor = self._from_start[target]
                self._from_end[source] = np.maximum(self._from_end[source], via_successor)

        # For the R renewable resources: the units in use while a mode runs (M, R), and their limits
        # (R,).
        self._demand = project.held[:, project.renewable]
        self._capacity = project.capacity[project.renewable]
        self._cost, self._limit = _knapsacks(project, horizon, prices)

        self._conflicts = None
        """(M, M): whether modes of two different activities together exceed a capacity. `None` if
        the tables would be too large."""
        pair_cells = max(self.root.size * len(project.first), len(modes) ** 2)
        if pair_cells <= MAX_PAIR_CELLS:
            self._conflicts = (self._demand[:, None] + self._demand > self._capacity).any(axis=2)
            self._conflicts &= project.owner[:, None] != project.owner

    def refutes(self, branches: IntArray) -> bool:
        """Return whether the branches (k, 3), in depth-first order, refute every case."""
        cases = [self.root]
        unused_branches = branches.tolist()[::-1]
        while cases:
            case = self.narrowed(cases.pop())
            if case is None:
                continue
            if not unused_branches:
                return False
            cases += self.split(case, *unused_branches.pop())
        return True

    def split(self, case: Case, kind: int, activity: int, operand: int) -> list[Case]:
        """Return the two children of a case: the branch's condition fails, and it holds."""
        if kind == BY_MODE:
            holds = (self._modes == self.project.first[activity] + operand)[:, None]
        else:
            holds = self._times <= operand

        is_other_activity = (self.project.owner != activity)[:, None]
        return [case & (is_other_activity | ~holds), case & (is_other_activity | holds)]

    def narrowed(self, case: Case) -> Case | None:
        """Propagate until nothing changes; return the smaller case, or `None` if it is refuted."""
        size = int(np.count_nonzero(case))
        while True:
            is_open = np.logical_or.reduce(case, axis=1)
            has_open_mode = self.project.most(is_open)
            if not has_open_mode.all():
                return None

            self.passes += 1
            case = self._allowed_starts(case, is_open) & self._affordable_modes(is_open)[:, None]

            previous_size, size = size, int(np.count_nonzero(case))
            if size == previous_size:
                return case

    def _affordable_modes(self, is_open: Case) -> Case:
        """Return which modes (M,) fit every knapsack if all other activities take the cheapest."""
        # The last axis is the knapsack: `least_cost` is (n, k), `slack` (k,) and `extra_cost` (M,
        # k).
        least_cost = self.project.least(np.where(is_open[:, None], self._cost, _HUGE))
        slack = self._limit - least_cost.sum(axis=0)
        extra_cost = self._cost - least_cost[self.project.owner]
        affordable: Case = np.all(extra_cost <= slack, axis=1)
        return affordable

    def _allowed_starts(self, case: Case, is_open: Case) -> Case:
        """Return a copy of the case without the starts that lags or capacities exclude."""
        windows = self._windows(case, is_open)

        case = case.copy()
        self._apply_lags(case, windows)
        self._apply_timetable(case, is_open, windows)
        self._apply_disjunctions(case, is_open, windows)
        return case

    def _windows(self, case: Case, is_open: Case) -> _Windows:
        horizon = self._times[-1]
        first_start = case.argmax(axis=1)
        first_end = self._end[self._modes, first_start]
        last_start = horizon - case[:, ::-1].argmax(axis=1)

        # A closed mode gets a time outside the table, which never decides a minimum or maximum.
        return _Windows(
            earliest_start=self.project.least(np.where(is_open, first_start, horizon + 1)),
            earliest_end=self.project.least(np.where(is_open, first_end, horizon + 1)),
            latest_start=self.project.most(np.where(is_open, last_start, -1)),
        )

    def _apply_lags(self, case: Case, windows: _Windows) -> None:
        """Remove the starts that leave too little time from or to another activity."""
        earliest_start, earliest_end, latest_start = windows
        owner = self.project.owner

        # These tables are (i, j). Activity j must start late enough for every i.
        via_start = earliest_start[:, None] + self._from_start
        via_end = earliest_end[:, None] + self._from_end
        case &= self._times >= np.maximum(via_start, via_end).max(axis=0)[owner, None]

        # Activity i must start and end early enough for the latest start of every j.
        case &= self._times <= (latest_start - self._from_start).min(axis=1)[owner, None]
        case &= self._end <= (latest_start - self._from_end).min(axis=1)[owner, None]

    def _apply_timetable(self, case: Case, is_open: Case, windows: _Windows) -> None:
        """Remove the starts that overlap a period which other activities fill for certain.

        From its latest start to its earliest end, an activity uses at least its least demand.
        """
        times = self._times
        least_demand = self.project.least(np.where(is_open[:, None], self._demand, _HUGE))
        must_run = (windows.latest_start[:, None] <= times) & (
            times < windows.earliest_end[:, None]
        )

        # `certain_use` and `available` are (resource, activity, time). An activity does not block
        # itself, so its own use is added back. `is_blocked` is (mode, time).
        certain_use = least_demand.T[:, :, None] * must_run
        available = (self._capacity[:, None] - certain_use.sum(axis=1))[:, None] + certain_use
        is_blocked = (self._demand.T[:, :, None] > available[:, self.project.owner]).any(axis=0)

        # A start stays if as many blocked periods lie before its end as before the start itself.
        blocked_before = is_blocked.cumsum(axis=1) - is_blocked
        case &= blocked_before.take(self._end_cell) == blocked_before

    def _apply_disjunctions(self, case: Case, is_open: Case, windows: _Windows) -> None:
        """Keep a mode from overlapping an activity whose open modes all conflict with it."""
        if self._conflicts is None:
            return

        # (n, M): whether every mode of an activity is closed or conflicts with a given mode. Over
        # booleans, `least` means "all".
        always_conflicts = self.project.least(self._conflicts | ~is_open[:, None])
        other, mode = np.nonzero(always_conflicts & is_open)

        # These are (pair, start), for each such pair of an activity `other` and an open `mode`.
        too_early_to_follow = self._times < windows.earliest_end[other, None]
        too_late_to_precede = self._end[mode] > windows.latest_start[other, None]
        pair, start = np.nonzero(too_early_to_follow & too_late_to_precede)
        case[mode[pair], start] = False


def _knapsacks(project: Project, horizon: int, prices: PricesProof) -> tuple[IntArray, IntArray]:
    """Return costs (M, k) and limits (k,) that the sum over the chosen modes must respect."""
    # There is one knapsack per resource, and one for the sum of all budgets (non-renewable
    # resources). A mode's `load` is its demand, times its duration if the resource is renewable.
    # `supply` is the most load that each resource can take until the horizon.
    supply = np.array(project.supply(horizon), np.int64)
    is_budget = ~project.renewable
    costs = [project.load, project.load[:, is_budget].sum(axis=1)]
    limits = [*supply, supply[is_budget].sum()]

    # The sum of the lag and resource constraints, weighted by the prices, is one more knapsack. It
    # is left out if it could overflow.
    priced = Priced(project, prices)
    if max(priced.cost.sum(), abs(priced.limit(horizon))) < _HUGE:
        costs.append(priced.cost.astype(np.int64))
        limits.append(priced.limit(horizon))
    return np.column_stack(costs), np.array(limits, np.int64)
