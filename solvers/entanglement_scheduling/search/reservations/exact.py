"""The ILP of standing reservations, with a branch-and-bound certificate of its bound.

With standing reservations, each admitted demand keeps its own memories at the nodes of its routes.
Choosing them is a multiple-choice knapsack: every demand takes exactly one column, which is either
a candidate set of reservations or its rejection, and no node may run out of memories.

`solve` starts from a greedy plan, and improves it with an ILP solver. That solver's bound cannot be
verified, so `_certify` builds a small best-first branch-and-bound tree of LP relaxations. The dual
variables of the nodes' memories at its leaves are the certificate.
"""

from dataclasses import replace
from functools import partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.evaluation.reservations import evaluate_reservations
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.branching import Fixings
from planner.models.entanglement_scheduling.proofs.certificate import MemoryCertificate
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import mandatory_reasons
from planner.models.entanglement_scheduling.proofs.reservations import Knapsack
from planner.solvers.by_formulation import solve_model
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.entanglement_scheduling.formulation.builder import reservation_formulation
from planner.solvers.entanglement_scheduling.search.bounds.branching import (
    INTEGRALITY_TOLERANCE,
    MAX_LEAVES,
)
from planner.solvers.entanglement_scheduling.search.reservations.greedy import (
    best_answer,
    initial_solution,
)

ILP_SHARE, ILP_SECONDS = 0.7, 20.0
"""The ILP's share of a time limit, and its time without one."""
CERTIFICATE_SHARE = 0.5
"""Share of the remaining time for one certificate."""
MAX_TREE_COLUMNS = 60_000
"""Most leaves times columns of a tree, which bounds the effort independently of the clock."""


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Improve the greedy plan by the ILP, and certify as much of its bound as a small tree can."""
    # The greedy plan is reported to `run`. It is also returned if there is no more to do, because
    # it serves every demand that has a candidate, or the time is up.
    final = initial_solution(instance, run)
    if final is not None:
        return final
    view = instance.view
    greedy = run.incumbent or Answer()

    # The root's bound comes first, in case the ILP leaves no time.
    knapsack = Knapsack(view)
    root = _certify(knapsack, np.inf, run.part(CERTIFICATE_SHARE))
    run.report("solve", answer=replace(greedy, certificate=root))

    ilp_run = run.part(ILP_SHARE, ILP_SECONDS if run.remaining() is None else None)
    solved = solve_model(
        reservation_formulation(instance), partial(evaluate_reservations, instance), ilp_run
    )
    best = best_answer(view, greedy.plan, solved.plan)
    reasons = mandatory_reasons(view) if solved.infeasible else ()
    answer = replace(solved, plan=best.plan, objective=best.objective, reasons=reasons, notes=())
    run.report("solve", answer=replace(answer, certificate=root), bound=answer.solver_bound)

    tree = _certify(knapsack, best.objective, run.part(CERTIFICATE_SHARE))
    return replace(answer, certificate=min(root, tree, key=lambda proof: proof.value))


class _Leaf(NamedTuple):
    """A leaf of the branch-and-bound tree, with the solution of its LP."""

    bound: float
    fixings: Fixings
    """Column -> whether it is taken."""
    duals: FloatArray
    """(nodes,): the value of a memory at each node of the network."""
    fractional_column: int | None
    """The column to branch on; `None` if the LP is integral or unsolved."""


class _Relaxation:
    """The LP relaxation of the knapsack.

    Column k has the value value_k, and holds held_kn memories at node n. That node has minimum_n
    memories, and a budget may provide `spare_qubits` further ones for the whole network.

    The variables are the columns x_k, the spare memories s_n that node n receives, and an excess e
    over the budget, which keeps the LP feasible under any fixings:

        maximise sum_k value_k x_k - penalty e, subject to
        sum_k held_kn x_k - s_n <= minimum_n   for each node n
        sum_n s_n - e <= spare
        sum_{k of j} x_k = 1                   for each demand j
    """

    def __init__(self, knapsack: Knapsack) -> None:
        from scipy import sparse

        self.knapsack = knapsack
        columns, nodes = knapsack.held.shape
        # Entry [j, k] is 1 if column k belongs to demand j.
        by_demand = sparse.coo_array((np.ones(columns), (knapsack.demand, np.arange(columns))))
        blocks = [
            [knapsack.held.T, -sparse.eye_array(nodes), None],
            [None, np.ones((1, nodes)), -np.ones((1, 1))],
            [by_demand, None, None],
        ]
        self.matrix = sparse.block_array(blocks, format="csc")
        self.cost = np.r_[-knapsack.value, np.zeros(nodes), knapsack.penalty]

        network = knapsack.network
        one_each = np.ones(by_demand.shape[0])
        self.row_lower = np.r_[np.full(nodes + 1, -np.inf), one_each]
        row_upper = np.r_[network.minimum, network.spare_qubits, one_each]
        self.row_upper = row_upper.astype(np.float64)

    def solve(self, fixings: Fixings, parent_duals: FloatArray, run: Run) -> _Leaf:
        """Return the leaf of some fixings; if its LP is not solved, it keeps the parent's duals."""
        knapsack = self.knapsack
        columns, nodes = knapsack.held.shape
        lower = np.zeros(len(self.cost))
        # A column is taken by giving all other columns of its demand the upper bound 0.
        upper = np.concatenate((knapsack.allowed(fixings), np.full(nodes + 1, np.inf)), dtype=float)
        lp = solve_lp(self.cost, self.matrix, self.row_lower, self.row_upper, lower, upper, run=run)
        if lp.duals is None or lp.values is None:
            return _Leaf(knapsack.bound(fixings, parent_duals), fixings, parent_duals, None)

        # The LP minimises the negated value, so the duals of the nodes' rows change sign.
        duals = np.maximum(0.0, -lp.duals[:nodes])
        taken = lp.values[:columns]
        # The rejections are the first columns, so admissions are decided before routes.
        fractional = np.flatnonzero(np.minimum(taken, 1 - taken) > INTEGRALITY_TOLERANCE)
        column = int(fractional[0]) if len(fractional) else None
        return _Leaf(knapsack.bound(fixings, duals), fixings, duals, column)


def _certify(knapsack: Knapsack, value: float | None, run: Run) -> MemoryCertificate:
    """Branch on the leaf with the highest bound until no bound exceeds `value`, or a limit is hit.

    `value` is one of:

    - the objective of the best plan;
    - infinity, which no bound exceeds, so that the tree is the root alone;
    - `None` if there is no plan. Branching then continues until every leaf has the bound of an
      infeasible one, `-knapsack.penalty`.
    """
    relaxation = _Relaxation(knapsack)
    columns, nodes = knapsack.held.shape
    target = -knapsack.penalty if value is None else value * (1 + COMBINATORIAL)
    max_leaves = min(MAX_LEAVES, MAX_TREE_COLUMNS // columns)

    # The leaves are kept in ascending order of their bounds.
    root = relaxation.solve({}, np.zeros(nodes), run)
    leaves = [root]
    while leaves[-1].bound > target and len(leaves) < max_leaves and not run.stopping():
        column = leaves[-1].fractional_column
        if column is None:
            break
        parent = leaves.pop()
        for is_taken in (True, False):
            leaves.append(relaxation.solve(parent.fixings | {column: is_taken}, parent.duals, run))
        leaves.sort(key=lambda leaf: leaf.bound)

    if leaves[-1].bound >= root.bound:  # Branching has gained nothing.
        leaves = [root]
    # Each leaf stores the columns that it fixes to 1, those that it fixes to 0, and its duals.
    return MemoryCertificate(
        value=leaves[-1].bound,
        admitted=tuple(tuple(k for k in leaf.fixings if leaf.fixings[k]) for leaf in leaves),
        left_out=tuple(tuple(k for k in leaf.fixings if not leaf.fixings[k]) for leaf in leaves),
        price=np.stack([leaf.duals for leaf in leaves]),
    )
