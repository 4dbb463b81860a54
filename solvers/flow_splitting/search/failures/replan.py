"""Minimum-change rerouting: a plan as fast as a new one that keeps most previous subflows.

After a failure or a change of traffic, every subflow with a new path or size has to be
reconfigured; it counts as one change. Each *step* of the workload is treated separately:

1. A plan from scratch sets the target time, and is the first solution.
2. Heuristics repair the previous plan. A result is kept if it meets the target with fewer changes.
3. A MILP improves the best solution.

A counting argument bounds the number of changes from below, and the search ends where it is met.

Routes per target couple the steps, so `route_repair.py` takes over after the plan from scratch.
"""

from collections.abc import Callable
from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import answer_for, completion_time
from planner.solvers.flow_splitting.common.subflows import explicit_plan
from planner.solvers.flow_splitting.search.fabric.stages.state import limited_run
from planner.solvers.flow_splitting.search.failures.route_repair import repair_routes
from planner.solvers.flow_splitting.search.failures.step_repair import StepRepair

STAGE_SECONDS = 5.0
"""Time for each *stage*, the heuristics and then the MILPs, where the run has no limit."""
SCRATCH_TIME_SHARE, STAGE_TIME_SHARE = 0.5, 0.8
"""Shares of the remaining time for the plan from scratch, and for each stage after it."""
GAP_SHARE = 0.999
"""Share of a requested gap that is used, so that the result stays inside it."""


def solve(
    instance: FlowSplitting, run: Run, solve_from_scratch: Callable[[FlowSplitting, Run], Answer]
) -> Answer:
    """Return the plan closest to `run.previous` among those as fast as one from scratch.

    If the run's gap allows a slower plan, that freedom is used to change fewer subflows. Without a
    usable previous plan, the answer is that from scratch, with a note.
    """
    view = instance.view

    slowdown = allowed_slowdown(run)

    # A run keeps the fastest plan that is reported to it. If the repaired plan may be slower, the
    # plan from scratch must not be reported, or it would win. `relay` passes reports on to `run`.
    scratch_run = run.part(SCRATCH_TIME_SHARE)
    scratch_run.listener = run.relay if slowdown == 1 else None
    fresh = solve_from_scratch(instance, scratch_run)

    # Repairs need a plan for a fabric, and a bound for each step.
    if not isinstance(fresh.plan, FabricPlan) or not isinstance(
        fresh.certificate, BoundsCertificate
    ):
        return fresh
    assert view.fabric is not None
    scratch_run.report("new plan", answer=fresh)
    if view.per_target:
        return repair_routes(instance, fresh, slowdown, run)

    try:
        if not isinstance(run.previous, FabricPlan):
            raise CapabilityError("there is no previous plan for a fabric")
        old_steps = list_subflows(view, run.previous)
        new_steps = list_subflows(view, fresh.plan)
    except CapabilityError as error:
        return replace(fresh, notes=(*fresh.notes, f"Planned from scratch: {error}."))

    # Each step's proof has a lower bound on its time as `value`. The step may take as long as in
    # the new plan, or as long as the gap allows above that bound.
    proofs = fresh.certificate.steps
    repairs = []
    for old, new, proof in zip(old_steps, new_steps, proofs, strict=True):
        # `routes` numbers the paths that the step's flows may take, given the spines that the user
        # has fixed. `routed` expresses subflows in these numbers.
        routes = Routes(view.fabric, new.flows, keeps_pins=True)
        new_subflows = new.routed(routes)
        target_time = max(routes.time(new_subflows), proof.value * slowdown)
        repairs.append(StepRepair(view, routes, old.routed(routes), new_subflows, target_time))

    _run_stages(repairs, run)

    plan = explicit_plan(view.fabric, [repair.best for repair in repairs])
    objective = completion_time(view, [repair.routes.time(repair.best) for repair in repairs])
    answer = answer_for(instance, plan, proofs, objective=objective)
    changes = sum(repair.changes for repair in repairs)

    # The repairs stop on time limits, so the answer counts as deterministic only if it is minimal.
    # A repair's `solver_bound` is its counting bound on the changes, raised by the MILP if it ran.
    is_minimal = changes <= sum(repair.solver_bound for repair in repairs)
    return replace(
        fresh,
        plan=answer.plan,
        objective=answer.objective,
        certificate=answer.certificate,
        notes=(_note_on_bound(repairs),),
        deterministic=bool(fresh.deterministic and is_minimal),
    )


def allowed_slowdown(run: Run) -> float:
    """Return the factor by which the run's gap lets a plan exceed its bound."""
    # A gap up to `CONTINUOUS`, the numerical tolerance of LP objectives, counts as no gap.
    return 1 + run.budget.gap * GAP_SHARE if run.budget.gap > CONTINUOUS else 1.0


def _run_stages(repairs: list[StepRepair], run: Run) -> None:
    """Run the heuristics and then the MILP on the steps whose changes exceed their bound."""
    for stage in (StepRepair.try_heuristics, StepRepair.solve_milp):
        for number, repair in enumerate(repairs):
            if repair.changes > repair.counting_bound and run.stopping() is None:
                # The steps that remain share the stage's time equally.
                steps_left = len(repairs) - number
                seconds_left = STAGE_SECONDS * steps_left / len(repairs)
                stage(repair, limited_run(run, STAGE_TIME_SHARE / steps_left, seconds_left))


def _note_on_bound(repairs: list[StepRepair]) -> str:
    """Return a sentence with the lower bound on the changes, and its source."""
    counting_bound = sum(repair.counting_bound for repair in repairs)
    solver_bound = sum(repair.solver_bound for repair in repairs)

    min_changes = max(counting_bound, solver_bound)
    source = "says HiGHS" if solver_bound > counting_bound else "by counting"
    return f"Every plan with equally fast steps changes at least {min_changes} subflows ({source})."
