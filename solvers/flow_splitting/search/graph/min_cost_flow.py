"""Minimum-cost multi-commodity flow within a given utilisation, by column generation with sifting.

    minimise    sum over arcs of unit cost * load + EXCESS_COST * excess
    subject to  load <= capacity + excess,   0 <= excess <= max_excess        (each arc)

The unit cost of an arc is its latency, or 1 if the network has no latencies. Capacity and
max_excess add up to utilisation * rate. Normally all of that is capacity. In an overloaded WAN,
whose utilisation is above 1, the capacity is only the rate, and traffic beyond it is excess.

A commodity is a group of flows with the same ends. As in `PathMaster`, one of its paths is called
its first path, and the variables are the shares that move from there to its other paths. Only a
commodity with other paths needs a row, which keeps the sum of these shares at most 1.

Here nearly every commodity changes its path at some point. A master LP that kept all known paths
would thus have a row for each, and take minutes at 150 nodes. Each round therefore builds a new,
small master (sifting). A commodity's first path is then the one that carries most of it, and only
the most promising other paths are columns.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import concatenate_paths
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.demand import Commodities
from planner.solvers.flow_splitting.search.graph.paths_plan import PathFlows, all_paths

COST_GAP = 1e-3
"""Relative gap at which the cost counts as minimal."""
NEW_PATHS = 3_000
"""Most paths that enter the master in a round; a tuning value."""
IDLE_PATHS = 1_500
"""Most paths without traffic that stay in the master; they keep the duals from oscillating."""
MAX_ROUNDS = 100
"""Limit on the work; a full matrix of demands between 150 nodes needs about 40 rounds."""
EXCESS_COST = 1_000.0
"""Cost of traffic above an arc's rate, in mean arc costs: far more than any detour."""


class ArcCosts(NamedTuple):
    """The piecewise linear cost of the traffic on each arc, and the limit on that traffic."""

    unit: FloatArray
    """Cost[arc] per unit of traffic, about 1 in the mean."""
    capacity: FloatArray
    """Traffic[arc] up to which there is no further cost."""
    max_excess: FloatArray
    """Traffic[arc] that is allowed beyond that, at `EXCESS_COST`."""

    def penalty(self, load: FloatArray) -> float:
        """Return the cost of the excess traffic in load[arc]."""
        return EXCESS_COST * float((load - self.capacity).clip(0).sum())


class MinCostMaster(PathMaster):
    """The restricted master LP that minimises the cost at a fixed utilisation."""

    def __init__(self, commodities: Commodities, known: PathFlows, utilisation: float) -> None:
        """Start from paths that can carry all commodities within the utilisation."""
        # Sort the paths by commodity and then by traffic, so that each commodity's largest leads.
        order = np.lexsort((-known.size, known.commodity))
        is_largest = np.diff(known.commodity[order], prepend=-1) > 0
        super().__init__(replace(commodities, first_paths=known.paths.take(order[is_largest])))

        other_paths = order[~is_largest]
        self.add(known.commodity[other_paths], known.paths.take(other_paths))

        # `PathMaster` keeps the highest utilisation in `value`, and divides the row of each arc by
        # `_reference` * rate. Here both values are the given utilisation.
        self.value = self._reference = utilisation

    def minimise(self, costs: ArcCosts, run: Run) -> bool:
        """Find the cheapest shares and their duals; return `False` if the solver found none."""
        from scipy.sparse import eye_array, hstack

        from planner.solvers.engines.highs import solve_lp

        # First comes one row per arc, in which all terms are divided by the arc's `max_load`:
        #     change of load by the moved shares - excess <= capacity - load of the first paths.
        # Then comes one row per commodity with added paths: sum of its moved shares <= 1.
        max_load = self._reference * self.demand.network.rate
        free_share = costs.capacity / max_load - self._first_utilisation()
        row_upper = np.concatenate([free_share, np.ones(self._commodity_row_count)])

        # The columns are the share of each added path (`self.paths`), and then the excess of each
        # arc, divided by its `max_load`. Moving traffic costs the detour: the cost of the added
        # path less that of its commodity's first path (`_replaced_paths`).
        amount = self.commodities.amount
        detour = self.paths.lengths(costs.unit) - self._replaced_paths.lengths(costs.unit)
        # Column 0 of `PathMaster` is the utilisation, which is no variable here. With a lower bound
        # of zero, that matrix keeps the rows of all arcs.
        path_columns = self._matrix(lower_bound=0.0)[:, 1:]
        excess_columns = -eye_array(len(row_upper), len(max_load))
        column_cost = np.concatenate([detour * amount[self.commodity], EXCESS_COST * max_load])
        column_upper = np.concatenate([np.full(len(detour), np.inf), costs.max_excess / max_load])

        # The solver gets the costs divided by the mean amount.
        outcome = solve_lp(
            column_cost / amount.mean(),
            hstack([path_columns, excess_columns], "csc"),
            np.full(len(row_upper), -np.inf),
            row_upper,
            np.zeros(len(column_cost)),
            column_upper,
            run=run,
            method="simplex",
            options={"primal_feasibility_tolerance": 1e-10},
        )
        self.backends = outcome.backends
        if outcome.values is None or outcome.duals is None:
            return False

        self.share = outcome.values[: len(detour)].clip(0.0, 1.0)

        # HiGHS gives a binding upper limit a negative dual. Undo the scaling of the costs and of
        # the rows; `_read_duals` divides by the rates, and stores the arcs' duals as `self.length`.
        self._read_duals(np.maximum(-outcome.duals, 0.0) * amount.mean() / self._reference)
        return True


def cheaper_flows(
    commodities: Commodities, known: PathFlows, costs: ArcCosts, utilisation: float, run: Run
) -> Iterator[PathMaster]:
    """Yield solved masters of falling cost, from a `known` flow that is within the utilisation."""
    demand = commodities.demand
    dual = np.zeros(len(costs.unit))
    bound = 0.0

    for _ in range(MAX_ROUNDS):
        # Pricing: find each commodity's shortest path under cost plus dual.
        length = costs.unit + dual
        _, trees = demand.trees(length)
        distance = trees.lengths(length)[commodities.cell]

        # Relaxing load <= capacity + excess with the multipliers `dual` bounds the cost from below:
        #     cost >= sum(amount * distance) - sum(dual * capacity)
        #             - sum(max(dual - EXCESS_COST, 0) * max_excess).
        # In the relaxation a unit of excess costs EXCESS_COST - dual. Where that is negative, the
        # arc takes its full excess, which gives the last term.
        capacity_value = dual @ costs.capacity + (dual - EXCESS_COST).clip(0) @ costs.max_excess
        bound = max(bound, float(commodities.amount @ distance - capacity_value))

        # Stop if the current flow is close enough to the bound. With latencies, the allowed gap is
        # a share of the path cost. Without them, the aim is the least excess, and the path cost
        # (the hops) only breaks ties, so the gap is a share of the penalty for excess.
        load = sum_by(known.paths.arcs, known.size[known.paths.owner], len(length))
        path_cost = float(load @ costs.unit)
        penalty = costs.penalty(load)
        tolerance = COST_GAP * (path_cost if demand.network.latency.any() else penalty)
        if path_cost + penalty <= bound + tolerance or run.stopping():
            return

        staying, entering = _sift(known, length, distance, commodities.amount)
        new_paths = trees.paths(commodities.cell[entering])
        columns = PathFlows(
            commodity=np.concatenate([known.commodity[staying], entering]),
            size=np.concatenate([known.size[staying], np.zeros(len(entering))]),
            paths=concatenate_paths([known.paths.take(staying), new_paths]),
        )
        master = MinCostMaster(commodities, columns, utilisation)
        if not master.minimise(costs, run):
            return

        yield master
        known = all_paths(master)
        dual = master.length


def _sift(
    known: PathFlows, length: FloatArray, distance: FloatArray, amount: FloatArray
) -> tuple[IntArray, IntArray]:
    """Return the known paths that stay in the master, and the commodities that get a new path.

    `length` is by arc. `distance`, the length of the shortest path, and `amount` are by commodity.
    """
    path_length = known.paths.lengths(length)
    shortest_known = np.full(len(amount), np.inf)
    np.minimum.at(shortest_known, known.commodity, path_length)

    gain = amount * (shortest_known - distance)
    improvable = np.flatnonzero(shortest_known > distance * (1 + 1e-9))
    entering = improvable[np.argsort(-gain[improvable], kind="stable")[:NEW_PATHS]]

    # All paths with traffic stay. Of the idle paths, keep those with the least detour relative to
    # their commodity's amount: they can take much traffic off other paths at little cost.
    detour_per_amount = (path_length - shortest_known[known.commodity]) / amount[known.commodity]
    idle = np.flatnonzero(known.size <= 0)
    best_idle = idle[np.argsort(detour_per_amount[idle], kind="stable")[:IDLE_PATHS]]
    return np.concatenate([np.flatnonzero(known.size > 0), best_idle]), entering
