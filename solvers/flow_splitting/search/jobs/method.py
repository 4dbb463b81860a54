"""The method `jobs`: a search for each group of jobs that can share a link, joined into one plan.

Its answers claim no objective. The joined plan has one number of queue pairs for all groups, so
its replay may differ from theirs.
"""

from collections.abc import Sequence
from dataclasses import replace

from planner.models.flow_splitting.costs.constraints.cuts import ruled_jobs_bound
from planner.models.flow_splitting.evaluation.job_groups import job_groups
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.proofs.certificate import RuledCutProof, StepProof
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Progress, Run
from planner.solvers.flow_splitting.common.answer import (
    cannot_list,
    certificate_for,
    simple_proofs,
    unreachable_answer,
)
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.graph import greedy_paths
from planner.solvers.flow_splitting.search.jobs.candidates import (
    ListedPlan,
    Solver,
    can_be_joined,
    joined_plan,
)
from planner.solvers.flow_splitting.search.jobs.group_search import GroupSearch


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    if len(instance.view.steps[0].phases) < 2:
        return "it needs `workload.jobs` with several jobs or phases"
    return None if instance.view.fabric is None else cannot_list(instance)


def report_initial_plan(instance: FlowSplitting, run: Run) -> None:
    """Report a quick plan, without the paced time by which it would beat every replayed one."""

    def relay(progress: Progress, answer: Answer | None) -> None:
        if answer is not None:
            run.report(progress.phase, answer=replace(answer, objective=None), bound=progress.bound)

    quick_run = run.part()
    quick_run.listener = relay
    search = greedy_paths if instance.view.fabric is None else routing
    search.report_initial_plan(instance, quick_run)


def jobs_proof(view: View) -> StepProof:
    """Return the strongest bound on the end of the last job that needs no search."""
    (proof,) = simple_proofs(view)
    by_phase = ruled_jobs_bound(view, view.steps[0])
    if by_phase > proof.value * TIME_SLACK:
        return RuledCutProof(value=by_phase, by_phase=True)
    return proof


def solve(
    instance: FlowSplitting, run: Run, solve_steps: Solver, baselines: Sequence[Solver]
) -> Answer:
    """Return the plan whose jobs end soonest in a replay.

    `solve_steps` is a method for workloads without jobs, and `baselines` supply further plans.
    """
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable

    view = instance.view
    proof = jobs_proof(view)
    groups = job_groups(instance)
    searches: list[GroupSearch] = []

    def fits_the_others(own: GroupSearch, plan: ListedPlan) -> bool:
        parts = [(other.group, other.plan) for other in searches if other is not own]
        return can_be_joined(view, [*parts, (own.group, plan)])

    def report(phase: str) -> Answer:
        # A group's proof bounds all jobs, but is stated for its own flows.
        proofs = [proof, *searches[0].proofs] if len(searches) == 1 else [proof]
        best_proof = max(proofs, key=lambda each: each.value)
        last_end = max(search.last_end for search in searches)
        answer = Answer(
            plan=joined_plan([(search.group, search.plan) for search in searches]),
            certificate=certificate_for(view, [best_proof], at=max(last_end, best_proof.value)),
            deterministic=not any(search.was_cut_short for search in searches),
            is_final=True,  # The other methods optimise only the paced time.
        )
        run.report(phase, answer=answer, objective=last_end, bound=best_proof.value)
        return answer

    for group in groups:
        searches.append(GroupSearch(group, run, solve_steps, fits_the_others, proof.value))
    report("routes of each job")

    for search in sorted(searches, key=lambda search: -search.last_end):
        search.improve(baselines, lambda: report("replaying other routes"))
    answer = report("replaying other routes")

    is_late = any(search.ran_out_of_time for search in searches)
    return replace(answer, stopped_by=run.stopping() or ("time" if is_late else None))
