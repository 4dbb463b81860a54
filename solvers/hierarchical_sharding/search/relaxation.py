"""LP relaxation of the knapsack, whose duals are the Lagrange multipliers of mixed plans.

A mixed plan gives each layer its own sharding. A branch fixes the schedule and the buffer sizes,
which leaves a multiple-choice knapsack: each layer takes one sharding, so that the time is least
and the state fits in memory.

If communication overlaps with compute, the time F of the forward passes is a variable. Its lower
bound is their compute time, and the row `pass_forward` says that F is at least their communication
time. The backward passes have a row of the same kind. The duals of these two rows and of the
`memory` row give the best Lagrangian bound of the branch.
"""

from planner.models.hierarchical_sharding.costs.options import overlaps_by_layer
from planner.models.hierarchical_sharding.proofs.lagrangian import has_overlap, state_budget
from planner.solvers.contract import Run
from planner.solvers.hierarchical_sharding.common.branches import Branch, Branches, branch_options
from planner.solvers.hierarchical_sharding.formulation.columns import class_columns
from planner.solvers.hierarchical_sharding.formulation.mixed_ilp import build_knapsack
from planner.solvers.hierarchical_sharding.formulation.scaling import ROW_SCALE


def solve_relaxation(branches: Branches, branch: Branch, run: Run) -> None:
    """Solve a branch's LP relaxation, and try its duals as multipliers in all branches.

    If the solver returns no duals, the multipliers stay as they are.
    """
    from planner.solvers.engines.pulp_engine import solve_pulp

    view = branches.view
    # The columns of each layer class are its undominated shardings that the branch allows. Their
    # process groups are left out, because the relaxation ignores the limit on communicators.
    classes = [
        class_columns(view, branch, options, branch_options(view, branch, options), groups=())
        for options in branches.pruned
    ]
    # Times are divided by about the optimum, so that the solver sees an objective near 1.
    time_unit = max(branch.bound, branches.time_scale)
    program = build_knapsack(view, branch, classes, time_unit, integer=False)
    branch.is_relaxation_solved = True
    outcome = solve_pulp(program.problem, run=run)
    if outcome.duals is None:
        return

    rows = [row.name for row in program.problem.constraints()]
    duals = dict(zip(rows, outcome.duals.tolist(), strict=True))
    multipliers = {}
    if view.memory is not None:
        # More memory lowers the time, so the row's dual is at most zero, and is negated. The row
        # counts `budget` bytes as `ROW_SCALE`, and the objective counts `time_unit` seconds as 1.
        # Undoing both gives seconds per byte.
        budget = state_budget(view, view.schedules[branch.schedule], branch.case)
        dual = -duals["memory"] * ROW_SCALE / budget * time_unit
        multipliers["memory"] = max(0.0, dual)
    # Terms that already include each layer's compute keep the weight 1.
    if has_overlap(view) and not overlaps_by_layer(view):
        # F has the cost 1, so its row's dual lies between 0 and 1, but for the solver's tolerance.
        # It is the weight of the pass's communication time, and the compute time has the rest.
        for name in ("forward", "backward"):
            multipliers[name] = min(1.0, max(0.0, duals[f"pass_{name}"]))

    branches.share_multipliers(branch.multipliers.model_copy(update=multipliers))


def tighten_lowest_bound(branches: Branches, run: Run) -> Branch:
    """Solve relaxations until the lowest bound is that of a solved one; return that branch.

    The loop also ends if all branches are infeasible, or if the run has to stop.
    """
    branch = branches.lowest()
    while branch.bound < float("inf") and run.stopping() is None:
        if branch.is_relaxation_solved:
            break
        solve_relaxation(branches, branch, run)
        branch = branches.lowest()
    return branch
