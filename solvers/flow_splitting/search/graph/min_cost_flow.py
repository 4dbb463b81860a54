"""Minimum-cost multi-commodity flow within a utilisation, by column generation with sifting.

Nearly every commodity leaves its initial path, so a master with all known paths would have a row
for each, and take minutes at 150 nodes. Each round therefore builds a small master. A commodity's
first path is the one that carries most of it, and only the most promising others are columns.

Above a utilisation of 1, an arc's traffic beyond its rate is a penalised variable of its own.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Paths, concatenate_paths
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.demand import Commodities
from planner.solvers.flow_splitting.search.graph.paths_plan import all_paths

COST_GAP = 1e-3
"""Relative gap at which the cost counts as least."""
NEW_PATHS = 3_000
"""Most paths that enter the master in a round."""
IDLE_PATHS = 1_500
"""Most paths without traffic that stay in it; they keep the duals from oscillating."""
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


class PathFlows(NamedTuple):
    """Paths with their commodities and their traffic."""

    commodity: IntArray
    size: FloatArray
    paths: Paths


class MinCostMaster(PathMaster):
    """The restricted master with a fixed utilisation."""

    def __init__(self, commodities: Commodities, known: PathFlows, utilisation: float) -> None:
        """Start from paths that can carry all commodities within the utilisation."""
        order = np.lexsort((-known.size, known.commodity))
        is_first = np.diff(known.commodity[order], prepend=-1) > 0
        super().__init__(replace(commodities, first=known.paths.take(order[is_first])))
        later = order[~is_first]
        self.add(known.commodity[later], known.paths.take(later))
        self.value = self._unit = utilisation

    def minimise(self, costs: ArcCosts, run: Run) -> bool:
        """Find the cheapest shares; `False` if the solver found none."""
        from scipy.sparse import eye_array, hstack

        from planner.solvers.engines.highs import solve_lp

        amount = self.commodities.amount
        # An arc's row and its excess are in units of its greatest allowed load.
        max_load = self._unit * self.demand.network.rate
        free_share = costs.capacity / max_load - self._first_utilisation()
        row_upper = np.concatenate([free_share, np.ones(self._rows)])

        detour = self.paths.lengths(costs.unit) - self._first.lengths(costs.unit)
        path_columns = self._matrix(0.0)[:, 1:]  # Without the column of the utilisation.
        excess_columns = -eye_array(len(row_upper), len(max_load))
        column_cost = np.concatenate([detour * amount[self.commodity], EXCESS_COST * max_load])
        column_upper = np.concatenate([np.full(len(detour), np.inf), costs.max_excess / max_load])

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
        self._read_duals(np.maximum(-outcome.duals, 0.0) * amount.mean() / self._unit)
        return True


def cheaper_flows(
    commodities: Commodities, known: PathFlows, costs: ArcCosts, utilisation: float, run: Run
) -> Iterator[PathMaster]:
    """Yield solved masters of falling cost, from a flow that is within the utilisation."""
    demand = commodities.demand
    dual = np.zeros(len(costs.unit))
    bound = 0.0
    for _ in range(MAX_ROUNDS):
        length = costs.unit + dual
        _, trees = demand.trees(length)
        distance = trees.lengths(length)[commodities.cell]

        # This is the Lagrangian relaxation of the capacities.
        capacity_value = dual @ costs.capacity + (dual - EXCESS_COST).clip(0) @ costs.max_excess
        bound = max(bound, float(commodities.amount @ distance - capacity_value))
        load = sum_by(known.paths.arcs, known.size[known.paths.owner], len(length))
        path_cost = float(load @ costs.unit)
        penalty = costs.penalty(load)
        # Without latencies, the cost of the paths only breaks ties.
        tolerance = COST_GAP * (path_cost if demand.network.latency.any() else penalty)
        if path_cost + penalty <= bound + tolerance or run.stopping():
            return

        kept, entering = _sift(known, length, distance, commodities.amount)
        columns = PathFlows(
            np.concatenate([known.commodity[kept], entering]),
            np.concatenate([known.size[kept], np.zeros(len(entering))]),
            concatenate_paths([known.paths.take(kept), trees.paths(commodities.cell[entering])]),
        )
        master = MinCostMaster(commodities, columns, utilisation)
        if not master.minimise(costs, run):
            return
        yield master
        known = PathFlows(*all_paths(master))
        dual = master.length


def _sift(
    known: PathFlows, length: FloatArray, distance: FloatArray, amount: FloatArray
) -> tuple[IntArray, IntArray]:
    """Return the known paths that stay, and the commodities whose shortest path enters."""
    path_length = known.paths.lengths(length)
    best_known = np.full(len(amount), np.inf)
    np.minimum.at(best_known, known.commodity, path_length)
    gain = amount * (best_known - distance)
    improving = np.flatnonzero(best_known > distance * (1 + 1e-9))
    entering = improving[np.argsort(-gain[improving], kind="stable")[:NEW_PATHS]]
    # A large commodity with a nearly equal alternative is the cheapest way to free capacity.
    loss = (path_length - best_known[known.commodity]) / amount[known.commodity]
    idle = np.flatnonzero(known.size <= 0)
    staying = idle[np.argsort(loss[idle], kind="stable")[:IDLE_PATHS]]
    return np.concatenate([np.flatnonzero(known.size > 0), staying]), entering
