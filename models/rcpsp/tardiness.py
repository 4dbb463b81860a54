"""Lower bounds on the weighted tardiness, by a time-indexed Lagrangian relaxation.

The bound takes three steps:

1. The capacities in each period, the budgets and the arcs are moved into the objective with
   non-negative multipliers. Each *cell*, a pair of a mode and a start, then has its own cost.
2. Some arcs are *kept* as constraints. They form a forest, so dynamic programming finds the
   cheapest choice of one cell per activity that respects them.
3. Optionally, a branch-and-bound tree repeats this on restricted cells, and raises the bound.

Only the periods before the proof's *horizon* have multipliers. `project.horizon` is another,
usually later time, by which some optimal plan ends.

If the objective is the makespan, every activity is due at the proof's horizon with weight 1. A
positive bound then shows that no plan ends by that horizon.

All numbers are multiples of 1 / `SCALE`, and small enough for floating point to add them exactly.
"""

import math
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rcpsp import tree
from planner.models.rcpsp.arc_forest import ArcForest
from planner.models.rcpsp.certificate import Lagrangian, OverrunProof, TardinessProof
from planner.models.rcpsp.prices import no_prices
from planner.models.rcpsp.project import Project

SCALE = 4096
"""Units of a stored multiplier in one unit of the objective."""
EXACT = 2**51
"""Sums of integers up to this size are exact in floating point, and so are their differences."""
MAX_CELLS = 2_000_000
"""Limit on the size of the relaxation's tables."""
ROUNDINGS = 5
"""The most rounded copies of one resource; see `capacities`."""


@dataclass(frozen=True, slots=True)
class Multipliers:
    """Non-negative Lagrange multipliers, in units of the objective."""

    periods: FloatArray
    """(horizon, renewable resources and their rounded copies): per unit and period."""
    budgets: FloatArray
    """(budgets,): per unit."""
    arcs: FloatArray
    """(arcs,): per period by which the target starts too early."""

    @classmethod
    def of(cls, project: Project, proof: Lagrangian) -> "Multipliers":
        """Return the multipliers of a proof that has passed `is_well_formed`."""
        periods = proof.periods.reshape(proof.horizon, _priced_resources(project, proof))
        return cls(periods / SCALE, proof.budgets / SCALE, proof.arcs / SCALE)


def longest_horizon(project: Project) -> int:
    """Return the most periods that may have multipliers."""
    # The tables have a row for each mode, and another for each arc that leaves it.
    source, *_ = project.arcs.T
    rows = project.total_modes + int(project.mode_count[source].sum())
    return min(project.horizon, MAX_CELLS // rows)


def capacities(project: Project, rounded: IntArray | None) -> tuple[IntArray, IntArray]:
    """Return demands (M, k) and capacities (k,) of the renewable resources and `rounded` copies.

    A copy with the parameter j rounds a share x of the capacity to floor((j + 1) x) / j, unless
    (j + 1) x is an integer. Shares that add up to at most 1 still do so afterwards (a dual feasible
    function of Fekete and Schepers), so every plan respects the copy as well.

    With j = 1, for example, the shares 0.4, 0.5 and 0.6 become 0, 0.5 and 1.

    With r renewable resources, an entry c of `rounded` means resource c mod r and j = 1 + c // r.
    """
    demand = project.units_in_use[:, project.renewable]
    capacity = project.capacity[project.renewable]
    if rounded is None or not len(rounded):
        return demand, capacity

    quotient, resource = np.divmod(rounded, len(capacity))
    j = quotient + 1
    clipped_demand = np.minimum(demand, capacity)[:, resource]
    scaled_demand = (j + 1) * clipped_demand
    resource_capacity = capacity[resource]
    divisor = np.maximum(resource_capacity, 1)
    floored, remainder = np.divmod(scaled_demand, divisor)

    # A capacity of j (j + 1) makes both floored / j and the unchanged floored / (j + 1) integers.
    copy_demand = floored * np.where(remainder > 0, j + 1, j)
    return np.c_[demand, copy_demand], np.r_[capacity, j * (j + 1)]


def _priced_resources(project: Project, proof: Lagrangian) -> int:
    """Return the number of multipliers per period."""
    copies = 0 if proof.rounded is None else len(proof.rounded)
    return int(project.renewable.sum()) + copies


def is_well_formed(project: Project, proof: Lagrangian) -> bool:
    """Return whether a proof is well formed, and small enough to be verified exactly."""
    if not 0 <= proof.horizon <= longest_horizon(project):
        return False

    multipliers = (proof.periods, proof.budgets, proof.arcs)
    expected_sizes = [
        proof.horizon * _priced_resources(project, proof),
        int((~project.renewable).sum()),
        len(project.arcs),
    ]
    if [len(values) for values in multipliers] != expected_sizes:
        return False
    if any((values < 0).any() for values in multipliers):
        return False
    if (proof.kept < 0).any() or (proof.kept >= len(project.arcs)).any():
        return False

    copies = [] if proof.rounded is None else proof.rounded.tolist()
    possible_copies = set(range(ROUNDINGS * int(project.renewable.sum())))
    if len(set(copies)) < len(copies) or not possible_copies.issuperset(copies):
        return False

    if isinstance(proof, TardinessProof) and proof.branches is not None:
        if not tree.is_well_formed(project, project.horizon, proof.branches):
            return False
    return _largest_sum(project, proof) <= EXACT


def _largest_sum(project: Project, proof: Lagrangian) -> int:
    """Return an upper bound on the sums in the relaxation, in multiples of their smallest step."""
    # A multiplier is multiplied by units of a resource or, for an arc, by a difference of times.
    max_units = int((project.demand.sum(axis=0) + project.capacity).max(initial=0))
    if proof.rounded is not None and len(proof.rounded):
        max_copy_capacity = ROUNDINGS * (ROUNDINGS + 1)
        max_units = max(max_units, max_copy_capacity * (project.total_modes + 1))
    total = sum(sum(values.tolist()) for values in (proof.periods, proof.budgets, proof.arcs))
    max_penalty = total * max(max_units, 2 * proof.horizon)

    # A start at the horizon ends no later than twice the horizon.
    latest_end = 2 * project.horizon
    if project.minimises_tardiness:
        max_tardiness = project.dates.weighted_tardiness(latest_end)
    else:
        max_tardiness = latest_end * project.activities

    # Without multipliers all costs are integers, so the step is 1 instead of 1 / SCALE.
    if not max_penalty:
        return max_tardiness
    return max_penalty + max_tardiness * SCALE


def _bound(project: Project, proof: Lagrangian) -> float:
    relaxation = Relaxation(project, proof.horizon, kept=proof.kept, rounded=proof.rounded)
    cost, constant = relaxation.cell_costs(Multipliers.of(project, proof))
    return relaxation.min_total_cost(cost) + constant


def overruns(project: Project, proof: OverrunProof) -> bool:
    """Return whether a proof shows that no plan ends by its horizon."""
    return _bound(project, proof) > 0


def proved_bound(project: Project, proof: TardinessProof, claimed: float) -> int:
    """Return the Lagrangian bound, or the higher `claimed` one if the proof's tree confirms it."""
    # The relaxation may be infinite. One more than any optimum suffices.
    max_bound = project.max_objective + 1
    bound = max(0, math.ceil(min(_bound(project, proof), max_bound)))

    if proof.branches is not None and bound < claimed <= max_bound:
        goal = math.ceil(claimed)
        if Rules(project, proof, goal - 1).refutes(proof.branches):
            return goal
    return bound


class Relaxation:
    """The relaxed problem, as tables (M, horizon + 1) by mode and start.

    The last column stands for all starts from the horizon on.
    """

    def __init__(
        self, project: Project, horizon: int, kept: IntArray, rounded: IntArray | None
    ) -> None:
        self._project = project
        self.units_in_use, self.capacity = capacities(project, rounded)
        self._times = np.arange(horizon + 1)
        self._rows_of = list(
            map(slice, project.first_mode, project.first_mode + project.mode_count)
        )
        """By activity, the rows of its modes."""
        owner, dates = project.activity_of, project.dates

        # The last column is optimistic: it takes the earliest of its starts, and no break bars it.
        start = np.tile(self._times, (len(owner), 1))
        start[:, -1] = np.maximum(horizon, project.min_start[owner])
        end = np.array([project.end(mode, row) for mode, row in enumerate(start)])
        violation = [project.break_violation(mode, row) for mode, row in enumerate(start)]
        avoids_breaks = np.array(violation) == 0
        avoids_breaks[:, -1] = True

        is_released = start >= project.min_start[owner, None]
        meets_deadline = end <= dates.latest_end[owner, None]
        is_allowed = avoids_breaks & project.usable[:, None] & is_released & meets_deadline
        if project.minimises_tardiness:
            tardiness = dates.weight[owner, None] * np.maximum(end - dates.due[owner, None], 0.0)
        else:
            tardiness = np.maximum(end - horizon, 0.0)
        self._tardiness = np.where(is_allowed, tardiness, np.inf)

        self.end = np.minimum(end, horizon)
        """The column in which each cell ends."""
        self.min_target_start: list[IntArray] = []
        """Per arc, and by cell of its source: the first column in which the target may start."""
        for source, _, lag, from_end in project.arcs.tolist():
            source_time = end if from_end else start
            required_start = source_time[self._rows_of[source]] + lag
            self.min_target_start.append(np.clip(required_start, 0, horizon))
        self._forest = ArcForest(project, kept, self.min_target_start, self._times)

    def cell_costs(self, prices: Multipliers) -> tuple[FloatArray, float]:
        """Return the cost of each cell, and the constant term of the Lagrangian function."""
        project = self._project
        is_budget = ~project.renewable

        # Prefix sums over time give the cost of running a mode from 0 until t. A cell pays the
        # difference between its end and its start.
        price_until = np.pad(prices.periods.cumsum(axis=0), ((1, 0), (0, 0)))
        cost_until = np.einsum("mk,tk->mt", self.units_in_use.astype(float), price_until)
        cost_until_end = np.take_along_axis(cost_until, self.end, axis=1)
        cost = self._tardiness + (cost_until_end - cost_until)
        cost += (project.demand[:, is_budget] @ prices.budgets)[:, None]

        # An arc adds its multiplier times the periods by which the target starts too early.
        for arc in np.flatnonzero(prices.arcs).tolist():
            source, target, _, _ = project.arcs[arc]
            cost[self._rows_of[source]] += prices.arcs[arc] * self.min_target_start[arc]
            cost[self._rows_of[target]] -= prices.arcs[arc] * self._times

        priced_supply = price_until[-1] @ self.capacity
        priced_supply += prices.budgets @ project.capacity[is_budget]
        return cost, -float(priced_supply)

    def min_total_cost(self, cost: FloatArray) -> float:
        """Return the least sum of one cell per activity under the kept arcs; changes `cost`."""
        return self._forest.min_total_cost(cost)

    def optimal_cells(self, cost: FloatArray) -> tuple[IntArray, IntArray]:
        """Return the modes (n,), numbered per activity, and columns (n,) of that least sum."""
        return self._forest.optimal_cells(cost)


class Rules(tree.Rules):
    """Propagation in a tree, for plans whose weighted tardiness is at most `max_tardiness`.

    A node of the tree is a boolean table of the cells that it still allows, with starts
    up to `project.horizon`. That horizon must pass `tree.is_small_enough`.
    """

    def __init__(self, project: Project, proof: TardinessProof, max_tardiness: int) -> None:
        super().__init__(project, project.horizon, no_prices(project))
        self._max_tardiness = max_tardiness
        self._last_column = proof.horizon

        weight = project.dates.weight[project.activity_of, None]
        due = project.dates.due[project.activity_of, None]
        # The base class has the end of each cell in `_end`.
        self._tardiness = weight * np.maximum(self._end - due, 0)

        self._relaxation = Relaxation(
            project, proof.horizon, kept=proof.kept, rounded=proof.rounded
        )
        self._cell_cost, self._constant = self._relaxation.cell_costs(
            Multipliers.of(project, proof)
        )

    def propagate(self, node: tree.Node) -> tree.Node | None:
        """Propagate, and then refute the node (`None`) if its Lagrangian bound is too high."""
        remaining = super().propagate(node)
        if remaining is None:
            return None

        # The relaxation merges all late starts into its last column.
        has_late_start = remaining[:, self._last_column :].any(axis=1)
        is_allowed = np.c_[remaining[:, : self._last_column], has_late_start]
        cost = np.where(is_allowed, self._cell_cost, np.inf)
        bound = self._relaxation.min_total_cost(cost) + self._constant
        self.passes += 1
        return remaining if bound <= self._max_tardiness else None

    def _allowed_starts(self, node: tree.Node, is_open: NDArray[np.bool_]) -> tree.Node:
        """Also remove the cells whose tardiness, plus the least of all others, is too high."""
        least_by_mode = np.where(node, self._tardiness, self._max_tardiness + 1).min(axis=1)
        least_by_activity = self.project.min_by_activity(least_by_mode)
        slack = self._max_tardiness - least_by_activity.sum()

        limit = (least_by_activity + slack)[self.project.activity_of, None]
        is_affordable: tree.Node = self._tardiness <= limit
        return super()._allowed_starts(node, is_open) & is_affordable
