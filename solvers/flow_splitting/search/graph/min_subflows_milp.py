"""Fixed-charge MILP for the fewest subflows on a graph at a given maximum utilisation.

x is the share of a flow on a candidate path, and the binary y says whether the path is used:

    minimise    sum of y(flow, path)
    subject to  sum over paths of x(flow, path) = 1,   x(flow, path) <= y(flow, path)
                sum of size * x(flow, path) over the paths through an arc <= utilisation * rate

A vertex of the flow LP splits few flows, but not necessarily the fewest. After the MILP, an LP on
the chosen paths recomputes the shares.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import NEGLIGIBLE
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.path_set import Path, PathSet
from planner.solvers.flow_splitting.search.graph.paths_plan import utilisation

MAX_PATH_CHOICES = 1_000
"""Most choices of a path for a flow; more take long, and seldom save a subflow."""
MAX_NODES = 20
"""Nodes of the search tree."""
SLACK = 1e-9
"""Relative excess over the utilisation that counts as none."""


def with_fewer_subflows(
    plan: ExplicitPathsPlan, master: PathMaster, flows: Flows, min_subflows: int, run: Run
) -> ExplicitPathsPlan:
    """Return a plan with the same utilisation and fewer subflows, or `plan` if none is found.

    `min_subflows` is a lower bound, which counts only flows that leave their node.
    """
    network, paths = master.demand.network, PathSet(master.demand.network, flows)
    paths.complete()
    if not paths.is_complete:
        paths.add_master(master)
    choices = [
        (flow, path)
        for flow in flows.crosses.tolist()
        for path in paths.paths[int(paths.pair[flow])]
    ]
    if len(choices) > MAX_PATH_CHOICES:
        return plan
    program = _FixedChargeMilp(network, flows, choices, utilisation(network, plan))
    taken = program.choose_paths(min_subflows, len(plan.flow) - 1, run)
    fewer = None if taken is None else program.plan(taken, run)
    return plan if fewer is None else fewer


class _FixedChargeMilp:
    """The program over given choices; loads are in units of the utilisation times the rates."""

    def __init__(
        self,
        network: ArcNetwork,
        flows: Flows,
        choices: list[tuple[int, Path]],
        max_utilisation: float,
    ) -> None:
        from scipy.sparse import csr_array

        self.network = network
        self.flows = flows
        self.choices = choices
        self.max_utilisation = max_utilisation
        self.flow: IntArray = np.array([flow for flow, _ in choices], dtype=np.int64)
        column = np.repeat(np.arange(len(choices)), [len(path) for _, path in choices])
        arc = np.array([arc for _, path in choices for arc in path], dtype=np.int64)
        load = flows.size[self.flow[column]] / network.rate[arc] / max_utilisation
        self.loads = csr_array((load, (arc, column)), shape=(len(network.rate), len(choices)))
        row = np.searchsorted(flows.crosses, self.flow)
        shape = (len(flows.crosses), len(choices))
        self.demand_rows = csr_array((np.ones(len(row)), (row, np.arange(len(row)))), shape=shape)

    def choose_paths(self, min_subflows: int, max_subflows: int, run: Run) -> np.ndarray | None:
        """Return which choices a solution within the subflow limits uses, or `None`."""
        from scipy import sparse

        count, identity = len(self.choices), sparse.eye_array(len(self.choices))
        matrix = sparse.block_array(
            [
                [self.demand_rows, None],
                [self.loads, None],
                [identity, -identity],
                [None, np.ones((1, count))],
            ]
        )
        arcs, flows = self.loads.shape[0], self.demand_rows.shape[0]
        lower = np.concatenate([np.ones(flows), np.full(arcs + count, -np.inf), [min_subflows]])
        upper = np.concatenate([np.ones(flows + arcs), np.zeros(count), [max_subflows]])
        cost = np.concatenate([np.zeros(count), np.ones(count)])
        values = self._solve(cost, matrix, lower, upper, run, cost > 0)
        return None if values is None else values[count:] > 0.5

    def plan(self, taken: np.ndarray, run: Run) -> ExplicitPathsPlan | None:
        """Return the best plan on the `taken` choices, or `None` if it exceeds the utilisation."""
        from scipy import sparse

        loads, demand_rows = self.loads[:, taken], self.demand_rows[:, taken]
        count, (arcs, flows) = int(taken.sum()), (loads.shape[0], demand_rows.shape[0])
        matrix = sparse.block_array([[demand_rows, None], [loads, -np.ones((arcs, 1))]])
        lower = np.concatenate([np.ones(flows), np.full(arcs, -np.inf)])
        upper = np.concatenate([np.ones(flows), np.zeros(arcs)])
        values = self._solve(np.append(np.zeros(count), 1.0), matrix, lower, upper, run)
        if values is None or not np.isin(self.flows.crosses, self.flow[taken]).all():
            return None
        flow, share = self.flow[taken], np.maximum(values[:-1], 0.0)
        share = np.where(share > NEGLIGIBLE, share, 0.0)
        # A flow below the solver's tolerance may get no share; it still takes its chosen paths.
        share[np.bincount(flow, share, len(self.flows))[flow] == 0] = 1.0
        share /= np.bincount(flow, share, len(self.flows))[flow]
        kept = np.flatnonzero(taken)[share > 0]
        paths = [self.choices[choice][1] for choice in kept.tolist()]
        size = self.flows.size[flow] * share
        plan = Paths.from_lists(paths).plan(flow[share > 0], size[share > 0])
        return (
            plan if utilisation(self.network, plan) <= self.max_utilisation * (1 + SLACK) else None
        )

    def _solve(
        self,
        cost: FloatArray,
        matrix: Any,
        lower: FloatArray,
        upper: FloatArray,
        run: Run,
        integral: np.ndarray | None = None,
    ) -> FloatArray | None:
        from planner.solvers.engines.highs import solve_linear
        from planner.solvers.engines.linear import make_linear

        column_upper = np.full(len(cost), np.inf) if integral is None else np.ones(len(cost))
        zero = np.zeros(len(cost))
        options = {"primal_feasibility_tolerance": 1e-9}
        program = make_linear(cost, matrix, lower, upper, zero, column_upper, integral)
        if integral is not None:
            options |= {"mip_max_nodes": MAX_NODES, "mip_feasibility_tolerance": 1e-9}
        return solve_linear(program, run=run, options=options).values
