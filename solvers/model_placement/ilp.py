"""The mixed-integer program of model placement, solved with HiGHS.

For each model m and node n, x_mn says that m is resident on n, and y_mn that it is loaded on demand
there. These copies serve the shares h_mn and c_mn of the model's requests. u_n says that the node
is used. All variables lie between 0 and 1, and x, y and u are binary.

waiting_mn is what m adds to the mean load time per request if it is served on demand on n. work_m
is its request rate times its run time. slots_n limits the number of resident models.

    minimise    sum_mn waiting_mn c_mn
    subject to  sum_n (h_mn + c_mn) = 1                        every request is served
                sum_n x_mn >= replicas_m
                h_mn <= x_mn,  c_mn <= y_mn                    only a copy has a share
                x_mn + y_mn <= u_n                             one copy at most, on a used node
                sum_m size_m x_mn <= memory_n u_n
                sum_m x_mn <= slots_n u_n
                sum_m size_m y_mn <= host_memory_n u_n
                sum_m work_m (h_mn + c_mn) <= busy_limit u_n

If the minimum is zero, a second solve minimises sum_n u_n among the plans without waiting.
"""

from dataclasses import replace
from typing import Any, cast

import numpy as np
from numpy.typing import ArrayLike
from scipy import sparse

from planner.models.base.arrays import FloatArray
from planner.models.model_placement.certificate import (
    EnumerationCertificate,
    Proof,
    check_certificate,
)
from planner.models.model_placement.enumeration import optimum
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.relaxation import fewest_nodes
from planner.models.model_placement.shortage import shortage
from planner.models.model_placement.view import HOST, MEMORY, SLOTS, STATIC, TIME, View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.highs import solve_linear
from planner.solvers.engines.linear import Linear, make_linear
from planner.solvers.engines.outcome import Outcome, Status, is_closed
from planner.solvers.model_placement import fill
from planner.solvers.model_placement.greedy import score

GIGABYTE = 1e9
"""The program's unit of memory, which keeps its coefficients well scaled."""
MIN_SHARE = 1e-8
"""Shares up to this size in a solution are numerical noise."""
HIGHS_OPTIONS = {"mip_feasibility_tolerance": 1e-9}
"""The evaluator accepts a plan only if it keeps the limits to this tolerance."""


def solve(instance: ModelPlacement, run: Run) -> Answer:
    """Return the plan with the least waiting and, if that is zero, with the fewest nodes."""
    view = instance.view

    # The packing heuristic gives an initial solution and a Lagrangian bound.
    answer = replace(fill.solve(instance, run, rounds=2), notes=())
    if answer.infeasible:
        return answer
    answer = _with_previous(view, answer, run)
    # A score is the pair (waiting, nodes used). Lower is better, and a missing plan is the worst.
    best = score(view, cast("Placement | None", answer.plan))
    bound = check_certificate(instance, cast("Proof", answer.certificate)).bounds["waiting"]

    # A tiny instance can be enumerated, which gives a bound that is both tight and verifiable.
    if not is_closed(best.waiting, bound):
        minimum = optimum(instance)  # Infinite if there is no plan; `None` if it is too large.
        if minimum == np.inf:
            return Answer(certificate=EnumerationCertificate(value=None), infeasible=True)
        if minimum is not None:
            answer = replace(answer, certificate=EnumerationCertificate(value=minimum))
            bound = minimum

    def keep_if_better(values: FloatArray | None, *_: object) -> None:
        nonlocal answer, best
        if values is None:
            return
        plan = plan_of(view, values)
        plan_score = score(view, plan)
        if plan_score < best:
            best = plan_score
            answer = replace(answer, plan=plan, objective=best.waiting)
            run.report("ilp", answer=answer, bound=bound)

    def search(program: Linear) -> Outcome:
        outcome = solve_linear(program, run=run, on_solution=keep_if_better, options=HIGHS_OPTIONS)
        keep_if_better(outcome.values)
        return outcome

    program = build_program(view)
    if not is_closed(best.waiting, bound, run.budget.gap):
        outcome = search(program)
        answer = replace(answer, solver="highs", stopped_by=outcome.stopped_by)
        if outcome.status is Status.INFEASIBLE and answer.plan is None:
            return replace(answer, infeasible=True, reasons=(shortage(view),))
        # The bound holds only for `STATIC` plans, whose resident models never change.
        answer = replace(answer, solver_bound=outcome.bound, solver_scope=STATIC)

    # `fewest_nodes` is a lower bound, so a plan that reaches it needs no second solve.
    if best.waiting == 0 and best.nodes > fewest_nodes(view):
        outcome = search(_minimising_nodes(program, len(view.nodes)))
        answer = replace(answer, stopped_by=outcome.stopped_by)
    return answer


def _with_previous(view: View, answer: Answer, run: Run) -> Answer:
    """Return the answer with the run's warm-start plan, if that is better."""
    previous = run.previous
    # The program describes only the policy `static`, under which resident models never change.
    if not isinstance(previous, Placement) or previous.policy != "static":
        return answer

    previous_score = score(view, previous)
    if previous_score < score(view, cast("Placement | None", answer.plan)):
        return replace(answer, plan=previous, objective=previous_score.waiting)
    return answer


def _minimising_nodes(program: Linear, nodes: int) -> Linear:
    """Return the program that minimises the sum of u, and forbids every share that would wait."""
    cost = np.zeros_like(program.cost)
    cost[-nodes:] = 1  # The last columns are u.
    col_upper = np.where(program.cost == 0, program.col_upper, 0.0)
    return replace(program, cost=cost, col_upper=col_upper)


def build_program(view: View) -> Linear:
    """Return the program with the columns x, y, h and c, each [models x nodes], and u [nodes]."""
    models = len(view.models)
    nodes = len(view.nodes)
    pairs = models * nodes

    def columns(
        x: ArrayLike = 0, y: ArrayLike = 0, h: ArrayLike = 0, c: ArrayLike = 0, u: ArrayLike = 0
    ) -> FloatArray:
        """Return a value for each column, from a scalar or an array for each kind of variable."""
        per_pair = [np.broadcast_to(values, pairs) for values in (x, y, h, c)]
        return np.concatenate([*per_pair, np.broadcast_to(u, nodes)], dtype=float)

    # The first block of rows is sum_n (h_mn + c_mn) = 1, and the second -sum_n x_mn <= -replicas_m.
    # The three blocks per pair and the four per node are all at most zero.
    matrix = _constraint_matrix(view)
    upper_by_block = (np.ones(models), -view.replicas, np.zeros(3 * pairs + 4 * nodes))
    row_upper = np.concatenate(upper_by_block, dtype=np.float64)
    row_lower = np.full(len(row_upper), -np.inf)
    row_lower[:models] = 1

    # The waiting is infinite where a model may not be loaded on demand.
    waiting = view.on_demand_waiting[:, view.kind].ravel()
    may_load = np.isfinite(waiting)

    # If a host can hold all models, rounding y up costs nothing, so y may be continuous.
    is_host_memory_scarce = np.tile(view.capacity[:, HOST] < view.size.sum(), models)

    return make_linear(
        cost=columns(c=np.where(may_load, waiting, 0.0)),
        matrix=matrix,
        row_lower=row_lower,
        row_upper=row_upper,
        col_lower=columns(x=view.pins.ravel()),
        col_upper=columns(x=1, y=1, h=1, c=may_load, u=1),
        integrality=columns(x=1, y=is_host_memory_scarce, u=1),
    )


def _constraint_matrix(view: View) -> Any:
    """Return the sparse matrix of the constraints, in the order of the module's docstring."""
    models = len(view.models)
    nodes = len(view.nodes)
    each_node = sparse.eye_array(nodes)
    each_pair = sparse.eye_array(models * nodes)
    sum_over_nodes = sparse.kron(sparse.eye_array(models), [[1] * nodes])
    node_of_pair = sparse.vstack([each_node] * models)

    def resource_blocks(use_by_model: FloatArray, capacity: FloatArray) -> tuple[Any, Any]:
        """Return the blocks that sum a resource's use on each node, and subtract its capacity."""
        # A capacity above the use of all models never binds, and so can replace an infinite one.
        finite_capacity = np.minimum(capacity, use_by_model.sum() + 1)
        return sparse.kron([use_by_model], each_node), sparse.diags_array(-finite_capacity)

    size = view.size / GIGABYTE
    loaded_size = view.loaded_size / GIGABYTE
    memory_use, memory_limit = resource_blocks(loaded_size, view.capacity[:, MEMORY] / GIGABYTE)
    slot_use, slot_limit = resource_blocks(np.ones(models), view.capacity[:, SLOTS])
    host_use, host_limit = resource_blocks(size, view.capacity[:, HOST] / GIGABYTE)
    time_use, time_limit = resource_blocks(view.work, view.capacity[:, TIME])

    # Each row has the blocks of x, y, h, c and u.
    return sparse.block_array(
        [
            [None, None, sum_over_nodes, sum_over_nodes, None],  # Every request is served.
            [-sum_over_nodes, None, None, None, None],  # Replicas.
            [-each_pair, None, each_pair, None, None],  # h <= x
            [None, -each_pair, None, each_pair, None],  # c <= y
            [each_pair, each_pair, None, None, -node_of_pair],  # x + y <= u
            [memory_use, None, None, None, memory_limit],
            [slot_use, None, None, None, slot_limit],
            [None, host_use, None, None, host_limit],
            [None, None, time_use, time_use, time_limit],
        ]
    )


def plan_of(view: View, values: FloatArray, *, keep_idle: bool = False) -> Placement:
    """Return the plan in a solution of the program.

    A resident copy without requests is dropped, unless its model requires replicas or `keep_idle`
    is set.
    """
    # Drop u, and split the rest into x, y, h and c, each [models, nodes].
    x, _, h, c = values[: -len(view.nodes)].reshape(4, len(view.models), -1)
    is_resident = x > 0.5
    share = np.where(h + c > MIN_SHARE, h + c, 0)
    share /= share.sum(axis=1, keepdims=True)

    keeps_idle_copies = (view.replicas[:, None] > 0) | keep_idle
    model, node = np.nonzero((share != 0) | (is_resident & keeps_idle_copies))
    resident = is_resident[model, node].astype(int)
    return Placement(model=model, node=node, resident=resident, share=share[model, node])
