"""Solves the ILP of standing reservations, and certifies its bound by branch and bound."""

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
MAX_TREE_COLUMNS = 60_000
"""Most leaves times columns of a tree, which bounds the effort independently of the clock."""


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Improve the greedy plan by the ILP, and certify as much of its bound as a small tree can."""
    if (final := initial_solution(instance, run)) is not None:
        return final
    view, greedy = instance.view, run.incumbent or Answer()
    # The root's bound comes first, in case the ILP leaves no time.
    knapsack = Knapsack(view)
    root = _certify(knapsack, np.inf, run.part(0.5))
    run.report("solve", answer=replace(greedy, certificate=root))
    part = run.part(ILP_SHARE, ILP_SECONDS if run.remaining() is None else None)
    solved = solve_model(
        reservation_formulation(instance), partial(evaluate_reservations, instance), part
    )
    best = best_answer(view, greedy.plan, solved.plan)
    reasons = mandatory_reasons(view) if solved.infeasible else ()
    answer = replace(solved, plan=best.plan, objective=best.objective, reasons=reasons, notes=())
    run.report("solve", answer=replace(answer, certificate=root), bound=answer.solver_bound)
    tree = _certify(knapsack, best.objective, run.part(0.5))
    return replace(answer, certificate=min(root, tree, key=lambda proof: proof.value))


class _Leaf(NamedTuple):
    bound: float
    fixings: Fixings
    duals: FloatArray
    branch: int | None
    """A column that is fractional in the leaf's LP."""


def _certify(knapsack: Knapsack, value: float | None, run: Run) -> MemoryCertificate:
    """Branch on the weakest leaf until none exceeds a plan's value, or all are infeasible."""
    from scipy import sparse

    network, (columns, nodes) = knapsack.network, knapsack.held.shape
    choice = sparse.coo_array((np.ones(columns), (knapsack.demand, np.arange(columns))))
    # Further variables: each node's spare qubits, and a penalised excess that keeps LPs feasible.
    blocks = [
        [knapsack.held.T, -sparse.eye_array(nodes), None],
        [None, np.ones((1, nodes)), -np.ones((1, 1))],
        [choice, None, None],
    ]
    matrix, once = sparse.block_array(blocks, format="csc"), np.ones(choice.shape[0])
    cost = np.r_[-knapsack.value, np.zeros(nodes), knapsack.penalty]
    unlimited = np.full(nodes + 1, np.inf)
    rows = np.r_[-unlimited, once], np.r_[network.minimum, network.spare, once]

    def relax(fixings: Fixings, duals: FloatArray) -> _Leaf:
        most, branch = np.r_[knapsack.allowed(fixings), unlimited], None
        lp = solve_lp(cost, matrix, *rows, np.zeros(len(cost)), most, run=run)
        if lp.duals is not None and lp.values is not None:
            duals, taken = np.maximum(0.0, -lp.duals[:nodes]), lp.values[:columns]
            fractional = np.flatnonzero(np.minimum(taken, 1 - taken) > INTEGRALITY_TOLERANCE)
            branch = next(iter(fractional.tolist()), None)  # Admissions come before routes.
        return _Leaf(knapsack.bound(fixings, duals), fixings, duals, branch)

    target = -knapsack.penalty if value is None else value * (1 + COMBINATORIAL)
    root = relax({}, np.zeros(nodes))
    leaves, most_leaves = [root], min(MAX_LEAVES, MAX_TREE_COLUMNS // columns)
    while leaves[-1].bound > target and len(leaves) < most_leaves and not run.stopping():
        _, fixings, duals, branch = leaves[-1]
        if branch is None:
            break
        leaves[-1:] = (relax(fixings | {branch: side}, duals) for side in (True, False))
        leaves.sort(key=lambda leaf: leaf.bound)
    leaves = leaves if leaves[-1].bound < root.bound else [root]
    return MemoryCertificate(
        value=leaves[-1].bound,
        admitted=tuple(tuple(k for k in leaf.fixings if leaf.fixings[k]) for leaf in leaves),
        left_out=tuple(tuple(k for k in leaf.fixings if not leaf.fixings[k]) for leaf in leaves),
        price=np.stack([leaf.duals for leaf in leaves]),
    )
