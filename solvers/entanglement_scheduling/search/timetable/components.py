"""One pass of CP-SAT over the independent components of a periodic timetable.

Each component passes on the time that it does not use, and its better schedules go to the
`incumbent`, the best timetable so far.

A component has two models. In the small, `strict` one, each job repeats exactly after its period.
In the full one, a repetition may start anywhere in its window of one period. Unless only strict
schedules are wanted, the former supplies the hint (CP-SAT's initial solution) of the latter.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.jobs import JobSet, Starts
from planner.solvers.entanglement_scheduling.formulation.timetable import build_model
from planner.solvers.entanglement_scheduling.formulation.timetable_variables import IntervalModel
from planner.solvers.entanglement_scheduling.search.timetable.certification import ComponentResult
from planner.solvers.entanglement_scheduling.search.timetable.incumbent import (
    ScheduleIncumbent,
    is_better,
)
from planner.solvers.entanglement_scheduling.search.timetable.insertion import strictly_periodic
from planner.solvers.entanglement_scheduling.search.timetable.patience import (
    Patience,
    is_quick_attempt,
)

STRICT_SHARE, STRICT_SECONDS = 0.25, 4.0
"""Share of a component's time, and most seconds, for its strictly periodic warm start."""


def solve_components(
    components: list[JobSet],
    incumbent: ScheduleIncumbent,
    previous: list[ComponentResult],
    *,
    strict: bool,
    clock: Run,
) -> list[ComponentResult]:
    """Solve the components that a `previous` pass left open, within the time of `clock`.

    `previous` has one result per component, or is empty in the first pass. A component is open if
    its time ran out. The results end early after an infeasible component, or if the run must stop.
    """
    run = incumbent.run
    results: list[ComponentResult] = []
    for index, component in enumerate(components):
        if previous and previous[index].stopped_by != "time":
            results.append(previous[index])
            continue

        # The remaining components share the remaining time by their numbers of repetitions.
        seconds = None
        remaining = clock.remaining()
        if remaining is not None:
            repetitions_left = sum(later.repetitions for later in components[index:])
            seconds = remaining * component.repetitions / repetitions_left

        result = _solve_component(component, incumbent, run, strict=strict, seconds=seconds)
        results.append(result)
        if result.starts is not None:
            incumbent.set_starts(component, result.starts)
        if result.infeasible or run.stopping() is not None:
            break
    return results


def _solve_component(
    component: JobSet,
    incumbent: ScheduleIncumbent,
    run: Run,
    *,
    strict: bool,
    seconds: float | None = None,
) -> ComponentResult:
    """Return the best schedule of one component, warm-started from the incumbent."""
    if len(component.jobs) == 1:
        return _solve_single_job(component)

    current = incumbent.starts_in(component)

    # CP-SAT does not know the certified bound, and might search for long to prove it again.
    has_unwanted_jitter = strict and strictly_periodic(incumbent.view, current) != current
    if incumbent.is_closed() and not has_unwanted_jitter:
        return ComponentResult(current, bound=None)

    hint = current if _has_mandatory_jobs(component, current) else None
    if strict or component.is_periodic:  # The latter means that only strict schedules are feasible.
        return _run_model(component, incumbent, run, hint, strict=True, seconds=seconds)

    # The small, strictly periodic model improves the hint. A quick attempt has a good one already.
    if not is_quick_attempt(incumbent.instance, run):
        limit = STRICT_SECONDS if seconds is None else min(STRICT_SECONDS, STRICT_SHARE * seconds)
        periodic = _run_model(component, incumbent, run, hint, strict=True, seconds=limit)
        if run.stopping() is not None or incumbent.is_closed():
            # The bound and infeasibility of a restriction say nothing about the full model.
            return replace(periodic, bound=None, infeasible=False)
        hint = periodic.starts

    return _run_model(component, incumbent, run, hint, strict=False, seconds=seconds)


def _run_model(
    component: JobSet,
    incumbent: ScheduleIncumbent,
    run: Run,
    hint: Starts | None,
    *,
    strict: bool,
    seconds: float | None,
) -> ComponentResult:
    """Solve a component's CP-SAT model; keep the hint unless the solver improves on it."""
    from planner.solvers.engines.cpsat import solve_cpsat
    from planner.solvers.engines.outcome import Status

    cp = build_model(component, strict=strict, conflicts=incumbent.proof.cliques)
    if hint is not None:
        cp.hint(hint)
    options: dict[str, Any] = {}
    if seconds is not None:
        options["max_time_in_seconds"] = seconds

    # `patience` is the run, but ends a quick attempt once the solutions stop improving.
    patience = Patience(incumbent.instance, run)
    phase = "strict" if strict else "windows"
    outcome = solve_cpsat(
        cp.model,
        run=patience,
        scale=component.scale,
        on_solution=_listener(cp, component, incumbent, patience, phase),
        options=options,
    )
    if outcome.status is Status.INFEASIBLE:
        return ComponentResult(starts=None, bound=None, infeasible=True, backends=outcome.backends)

    starts = hint
    if outcome.values is not None:
        new = cp.starts(outcome.values)
        if hint is None or is_better(component, incumbent.view, new, hint):
            starts = new
    stopped_by = None if patience.is_bound_met else outcome.stopped_by
    return ComponentResult(starts, outcome.bound, stopped_by=stopped_by, backends=outcome.backends)


def _listener(
    cp: IntervalModel,
    component: JobSet,
    incumbent: ScheduleIncumbent,
    patience: Patience,
    phase: str,
) -> Callable[[FloatArray, float, float | None], None]:
    """Return the callback that passes each of CP-SAT's improving solutions to the incumbent."""

    def on_solution(values: FloatArray, objective: float, bound: float | None) -> None:
        new = cp.starts(values)
        old = incumbent.starts_in(component)
        is_old_feasible = _has_mandatory_jobs(component, old)
        if not is_old_feasible or is_better(component, incumbent.view, new, old):
            incumbent.set_starts(component, new)
            incumbent.report(phase)
            patience.renew()
            patience.is_bound_met = incumbent.is_closed()

    return on_solution


def _has_mandatory_jobs(component: JobSet, starts: Starts) -> bool:
    return all(job.demand in starts for job in component.jobs if job.mandatory)


def _solve_single_job(component: JobSet) -> ComponentResult:
    """Admit the only job of a component in its best mode, at the start of each period."""
    job = component.jobs[0]
    sign = -1 if component.minimises else 1
    best = max(job.modes, key=lambda mode: sign * mode.value)
    times = tuple(range(0, component.hyperperiod, job.period))

    # A mode's `alternative` is its protocol's index, and its `value` is the objective x `scale`.
    starts = {job.demand: (best.alternative, times)}
    return ComponentResult(starts, bound=best.value / component.scale)
