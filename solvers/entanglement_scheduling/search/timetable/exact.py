"""Exact search for a periodic timetable with CP-SAT, decomposed into independent components.

The search chooses the demands to admit, a protocol for each, and the start of every repetition. A
component is a set of demands (jobs) that compete for the same pools of qubits. The method `windows`
lets a repetition start anywhere in its window of one period; `strict` repeats it exactly.

1. The utilisation LP, which limits only the mean use of each pool, gives a bound. Heuristics give
   the first incumbent.
2. CP-SAT solves each component, first strictly periodic and then with free starts in each window.
   Components run smallest first, and pass on the time that they do not use.
3. If a brief pass leaves a gap, admission control and a Lagrangian search improve the incumbent
   and the bound, and CP-SAT resumes from there.
4. With `certify`, CP-SAT's bound is replaced by a verifiable certificate if one is found quickly.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.proofs.sequences import supports_sequence_bound
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.common.answers import (
    admits_mandatory,
    answer_for,
    widen_scope,
    with_advice,
)
from planner.solvers.entanglement_scheduling.common.edf.plans import edf_starts
from planner.solvers.entanglement_scheduling.common.jobs import JobSet, Starts, jobs_of
from planner.solvers.entanglement_scheduling.common.utilisation_lp import root_bound
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import independent_components
from planner.solvers.entanglement_scheduling.formulation.timetable import build_model
from planner.solvers.entanglement_scheduling.formulation.timetable_variables import IntervalModel
from planner.solvers.entanglement_scheduling.search.timetable.certification import (
    ComponentResult,
    backends_of,
    final_answer,
    infeasible_answer,
)
from planner.solvers.entanglement_scheduling.search.timetable.incumbent import (
    ScheduleIncumbent,
    is_better,
)
from planner.solvers.entanglement_scheduling.search.timetable.insertion import (
    best_schedule,
    by_density,
    greedy_schedule,
    strictly_periodic,
    warm_start,
)
from planner.solvers.entanglement_scheduling.search.timetable.patience import (
    Patience,
    concluded,
    is_brief,
)

# All time limits are tuning values.
STRICT_SHARE, STRICT_SECONDS = 0.25, 4.0
"""Share of a component's time, and most seconds, for its strictly periodic warm start."""
BRIEF_SHARE, BRIEF_SECONDS = 0.1, 3.0
"""Share of the time, and most seconds, for the brief pass of CP-SAT that precedes step 3."""
ADMISSION_SHARE, ADMISSION_SECONDS = 0.2, 5.0
"""Share of the remaining time, and most seconds, for admitting rejected demands one by one."""
LAGRANGIAN_SHARE, LAGRANGIAN_SECONDS = 0.65, 120.0
"""Share of the remaining time, and most seconds, for the Lagrangian search."""


def _solve(instance: EntanglementScheduling, run: Run, *, strict: bool, certify: bool) -> Answer:
    """Return the best schedule found, among the strictly periodic ones only if `strict`."""
    view = instance.view
    lp_proof = root_bound(view, run)
    if lp_proof.infeasible:
        return Answer(infeasible=True, certificate=lp_proof.certificate)

    jobs = jobs_of(view)
    starts = _initial_schedule(instance, jobs, run, strict=strict)
    incumbent = ScheduleIncumbent(view, run, lp_proof, starts)
    components = independent_components(jobs)

    # If the Lagrangian search may follow, the first pass of CP-SAT leaves it most of the time.
    uses_lagrangian = not strict and _suits_lagrangian_search(instance, incumbent, run)
    first_pass = run.part(BRIEF_SHARE, BRIEF_SECONDS) if uses_lagrangian else run
    results = _solve_components(components, incumbent, [], strict=strict, clock=first_pass)

    has_open_component = any(result.stopped_by == "time" for result in results)
    if uses_lagrangian and run.stopping() is None and has_open_component:
        incumbent.admit_more(run.part(ADMISSION_SHARE, ADMISSION_SECONDS), components)
        incumbent.run_lagrangian(run.part(_lagrangian_share(jobs), LAGRANGIAN_SECONDS), components)
        if incumbent.is_closed():
            # The bound may hold only for the candidate protocols, so try to prove it for all.
            proof = widen_scope(view, incumbent.starts, incumbent.proof, run)
            return answer_for(
                view, incumbent.starts, proof, deterministic=False, backends=backends_of(results)
            )

        results = _solve_components(components, incumbent, results, strict=strict, clock=run)

    # The strictly periodic model is a restriction, so its bound and infeasibility hold for all
    # schedules only if the jobs must repeat exactly in any case.
    covers_all_schedules = not strict or jobs.is_periodic
    if results and results[-1].infeasible:
        return infeasible_answer(instance, results[-1], exact=covers_all_schedules)

    complete = len(results) == len(components) and covers_all_schedules
    answer = final_answer(instance, incumbent, jobs, results, complete=complete, certify=certify)

    # If only a quick attempt was wanted, this marks the answer as final, so no other method runs.
    return concluded(instance, run, answer)


def _is_quick_attempt(instance: EntanglementScheduling, run: Run) -> bool:
    """Return whether CP-SAT only gets a quick attempt to improve on a good warm start.

    The warm start is the timetable of an earlier search, which chose the demands' periods. It is
    taken as good enough if the user asks for no more than the default effort.
    """
    return is_brief(instance, run)


def _suits_lagrangian_search(
    instance: EntanglementScheduling, incumbent: ScheduleIncumbent, run: Run
) -> bool:
    """Return whether the Lagrangian search is wanted and possible."""
    if _is_quick_attempt(instance, run):
        return False
    if not admits_mandatory(instance.view, incumbent.starts):
        return False  # The search starts from the value of a feasible schedule.
    return supports_sequence_bound(instance.view)  # Whether its bound is valid and affordable.


def _lagrangian_share(jobs: JobSet) -> float:
    """Return the share of the remaining time that the Lagrangian search gets."""
    # The relaxation lets each repetition choose its own protocol (mode). It is thus weaker if a job
    # has several, and then gets half the time.
    if any(len(job.modes) > 1 for job in jobs.jobs):
        return LAGRANGIAN_SHARE / 2
    return LAGRANGIAN_SHARE


def _initial_schedule(
    instance: EntanglementScheduling, jobs: JobSet, run: Run, *, strict: bool
) -> Starts:
    """Return the best of greedy insertion, the warm start, and earliest deadline first."""
    view = instance.view
    greedy = greedy_schedule(view, by_density(jobs.jobs), run.stopping)
    baseline = edf_starts(instance, run)
    if strict:
        baseline = strictly_periodic(view, baseline)
    others = [starts for starts in (warm_start(view, strict=strict), baseline) if starts]
    return best_schedule(view, greedy, *others)


def _solve_components(
    components: list[JobSet],
    incumbent: ScheduleIncumbent,
    previous: list[ComponentResult],
    *,
    strict: bool,
    clock: Run,
) -> list[ComponentResult]:
    """Solve the components that a `previous` pass left open, within the time of `clock`.

    The results end early after an infeasible component, or when the run must stop.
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
    hint = current if _has_mandatory_jobs(component, current) else None
    if strict or component.is_periodic:
        return _run_model(component, incumbent, run, hint, strict=True, seconds=seconds)

    # The small, strictly periodic model improves the hint. A quick attempt has a good one already.
    if not _is_quick_attempt(incumbent.instance, run):
        limit = STRICT_SECONDS if seconds is None else min(STRICT_SECONDS, STRICT_SHARE * seconds)
        periodic = _run_model(component, incumbent, run, hint, strict=True, seconds=limit)
        if run.stopping() is not None:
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

    # The cliques, which come with the LP's bound, are sets of demands that exclude one another.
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
        return ComponentResult(None, None, infeasible=True, backends=outcome.backends)

    starts = hint
    if outcome.values is not None:
        new = cp.starts(outcome.values)
        if hint is None or is_better(component, incumbent.view, new, hint):
            starts = new
    return ComponentResult(
        starts, outcome.bound, stopped_by=outcome.stopped_by, backends=outcome.backends
    )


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

    return on_solution


def _has_mandatory_jobs(component: JobSet, starts: Starts) -> bool:
    return all(job.demand in starts for job in component.jobs if job.mandatory)


def _solve_single_job(component: JobSet) -> ComponentResult:
    """Admit the only job of a component in its best mode, at the start of each period."""
    job = component.jobs[0]
    sign = -1 if component.minimises else 1
    best = max(job.modes, key=lambda mode: sign * mode.value)
    times = tuple(range(0, component.hyperperiod, job.period))
    return ComponentResult({job.demand: (best.alternative, times)}, best.value / component.scale)


def windows(instance: EntanglementScheduling, run: Run, *, certify: bool = True) -> Answer:
    """Return the best schedule, beginning at the best strictly periodic one."""
    return with_advice(instance, _solve(instance, run, strict=False, certify=certify))


def strict(instance: EntanglementScheduling, run: Run, *, certify: bool = True) -> Answer:
    """Return the best strictly periodic schedule, which satisfies every jitter limit.

    The model has only one phase per demand, so it is fast. It is exact if jitter must be zero.
    """
    return with_advice(instance, _solve(instance, run, strict=True, certify=certify))
