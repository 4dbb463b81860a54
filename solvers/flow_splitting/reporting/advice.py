"""Advises whether to deploy a plan on a fabric, or tuned ECMP instead.

Tuned ECMP (`Tuning`) needs only a number of queue pairs (the export `nccl-env`), whereas a plan
needs routes in the switches (`frr-policy`) or control over paths. The plan is therefore advised
only if it gains 5 % (`NEGLIGIBLE_RATIO`), for the whole workload or for one job. A gain is the time
of ECMP over that of the plan. Both include the start-up time, which no routing changes. With
jobs or uneven flows, both are the simulated end of the last one, where that is known.

A flow is pinned if the plan fixes its path; `instance.pin` holds the user's own pins. Each function
returns a changed copy of the answer's `Headline`, called `summary`, whose first baseline is tuned
ECMP.
"""

from dataclasses import replace

from planner.models.base.gains import gain_text
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, FlowPlan, uses_ecmp
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    MAX_ERROR,
    NEGLIGIBLE_RATIO,
    Tuning,
    format_time,
    tune_queue_pairs,
)
from planner.solvers.flow_splitting.reporting.deployment import (
    ecmp_instruction,
    on_infiniband,
    sprays_packets,
    with_deployment,
    with_remark,
)
from planner.solvers.flow_splitting.reporting.flow_counts import pinned_flows, routed_flows
from planner.solvers.flow_splitting.reporting.job_times import ComparedJob, job_times, last_ends
from planner.solvers.headline import Headline, Outcome

MAX_LOSS = 1.01
"""Ratio of completion times above which no job's gain makes a plan worth deploying."""

EXPORT_BOTH = "Export both `frr-policy` and `nccl-env`."
SMALL_GAIN = "Routes gain under 5 % over ECMP alone (the export `nccl-env`)."
NO_WEIGHTS = "The switches need the weights for this time, and no export configures them."
REPLAY_NOT_OPTIMISED = "The replayed time is not optimised, so other routes may end sooner."
NO_JOB_GAINS = "the plan makes no job faster"


def with_advice(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Advise the plan if it or one of its jobs gains 5 %, and otherwise say that ECMP will do."""
    startup = stated_startup(instance, outcome.metrics)
    plan_time = outcome.value + startup  # `outcome.value` is the plan's transfer time.
    ecmp_time = tuning.time + startup
    simulated_ecmp_time = summary.baselines[0].figure
    if summary.compared is not None and simulated_ecmp_time is not None:
        busiest_link_time = plan_time
        plan_time, ecmp_time = summary.compared, simulated_ecmp_time
        if plan_time >= NEGLIGIBLE_RATIO * busiest_link_time:
            summary = with_remark(summary, REPLAY_NOT_OPTIMISED)
    workload_gain = ecmp_time / (plan_time or 1.0)  # The time is 0 without traffic.

    jobs = job_times(instance, outcome, tuning)
    has_job_startups = any(job.startup for job in jobs)
    if has_job_startups:
        planned_end, ecmp_end = last_ends(jobs)
        workload_gain = (ecmp_end or ecmp_time) / planned_end
    if _no_job_gains(instance, jobs):
        return _advising_ecmp(instance, plan, replace(summary, reason=NO_JOB_GAINS), tuning)

    # If the workload as a whole neither gains nor loses, the gain of one job justifies the plan.
    deciding_gain = workload_gain
    is_about_as_fast = workload_gain * MAX_LOSS >= 1 and workload_gain < NEGLIGIBLE_RATIO
    winner = max(jobs, key=lambda job: job.gain, default=None)
    if is_about_as_fast and winner is not None and winner.gain >= NEGLIGIBLE_RATIO:
        deciding_gain = winner.gain
        faster = f"{gain_text(deciding_gain)} faster than with {summary.baselines[0].name}"
        summary = replace(summary, reason=f"the job `{winner.name}` is {faster}")

    # The user's own pins always justify the plan, since ECMP cannot keep them.
    is_worthwhile = deciding_gain >= NEGLIGIBLE_RATIO or bool(instance.pin)
    rounding_margin = FULL_UTILISATION  # A factor just above 1.
    is_faster = workload_gain > rounding_margin

    # No export configures weights, so routes that are as fast need only beat unweighted ECMP.
    can_replace_weights = tuning.is_weighted and instance.view.per_target and is_about_as_fast
    if can_replace_weights and tuning.plain.time + startup >= NEGLIGIBLE_RATIO * plan_time:
        is_worthwhile = True

    # ECMP that is weighted by link bandwidth needs more than `nccl-env`, so the remark `SMALL_GAIN`
    # would be wrong for it. Advise it directly instead, as also if the last job ends no sooner, or
    # if uneven flows were replayed.
    replay_favours_ecmp = summary.compared is not None or (bool(jobs) and not is_faster)
    with_small_gain = summary
    if has_job_startups and is_faster:  # The default wording would state the gain of the transfers.
        reason = f"with start-up, the plan is {gain_text(workload_gain)} faster"
        with_small_gain = replace(summary, reason=reason)
    if (tuning.is_weighted or replay_favours_ecmp) and not is_worthwhile:
        return _advising_ecmp(instance, plan, with_small_gain, tuning)

    # The plan pins some flows, and leaves the others to ECMP.
    if uses_ecmp(plan):
        summary = _with_failed_pins(instance, plan, summary)
        # A route needs an address as its target, and only hosts have one. `target_host` is -1 for
        # a flow that ends at a leaf as a whole.
        all_targets_are_hosts = all(
            step.flows.target_host.min() >= 0 for step in instance.view.steps
        )
        if is_worthwhile and all_targets_are_hosts:
            summary = with_remark(summary, EXPORT_BOTH)
        elif is_faster and not is_worthwhile:
            summary = with_remark(summary, SMALL_GAIN)
        return replace(summary, exports=["frr-policy", "nccl-env"])

    # The plan gives every flow its paths.
    if is_worthwhile:
        return with_deployment(instance, plan, summary, tuning)

    # With `may_hash`, the user asked for a plan that gives each target one route or leaves it to
    # ECMP. Switches can load such a plan, so both exports are offered even for a small gain,
    # unless the error of ECMP's sampled time could account for it.
    if instance.view.may_hash and workload_gain > 1 + MAX_ERROR:
        return replace(with_remark(summary, SMALL_GAIN), exports=["frr-policy", "nccl-env"])
    return _advising_ecmp(instance, plan, with_small_gain, tuning)


def with_static_routes_advice(
    instance: FlowSplitting, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Advise InfiniBand's static routes if a replay shows no gain, or say that no paths load."""
    (static,) = summary.baselines
    jobs = job_times(instance, outcome, tuning)
    suffices = _no_job_gains(instance, jobs)
    if summary.compared and static.figure and not jobs and not instance.pin:
        suffices = static.figure < NEGLIGIBLE_RATIO * summary.compared
    if sprays_packets(outcome) or not suffices:
        return on_infiniband(summary, outcome)

    if jobs:
        summary = replace(summary, reason=NO_JOB_GAINS)
    static = replace(static, method="ecmp", is_advised=True)
    return replace(summary, decision="Keep the static routes", baselines=[static], exports=[])


def _no_job_gains(instance: FlowSplitting, jobs: list[ComparedJob]) -> bool:
    """Return whether the plan speeds up none of several jobs, and has no pins to justify it."""
    if not jobs or instance.pin:
        return False
    return not any(job.gain > 1 and _differs(instance, job) for job in jobs)


def _differs(instance: FlowSplitting, job: ComparedJob) -> bool:
    """Return whether the job's row shows different times for the plan and for ECMP."""
    if job.hashed is None:
        return False

    # An exact `15 s` and a rounded `15.0 s` show the same time.
    planned, _, planned_unit = format_time(instance, job.planned).partition(" ")
    hashed, _, hashed_unit = format_time(instance, job.hashed).partition(" ")
    return float(planned) != float(hashed) or planned_unit != hashed_unit


def _with_failed_pins(instance: FlowSplitting, plan: ExplicitPlan, summary: Headline) -> Headline:
    """Say how many flows fall back to ECMP because the link that they are pinned to is down."""
    # `pinned_flows` counts only the flows whose path works.
    failed = int((plan.spine != LEFT_TO_ECMP).sum()) - pinned_flows(instance, plan)
    if not failed:
        return summary
    remark = f"The flows left to ECMP include {failed:,} whose pinned link is down."
    return with_remark(summary, remark)


def _advising_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Advise tuned ECMP instead of the plan."""
    decision = f"{ecmp_instruction(tuning)} instead of pinning {routed_flows(instance)}"
    # A replay rules out only this plan, not pinning as such.
    if summary.compared is not None or instance.workload.jobs:
        decision = f"{ecmp_instruction(tuning)} instead of deploying this plan"
    exports = ["nccl-env"]
    if uses_ecmp(plan):  # `nccl-env` would set the plan's queue pairs, not those of tuned ECMP.
        decision = ecmp_instruction(tuning)
        exports = []

    if tuning.is_weighted:
        summary = with_remark(summary, NO_WEIGHTS)

    tuned, *others = summary.baselines
    if tuning is not tune_queue_pairs(instance):
        tuned = replace(tuned, method=None)  # `ecmp_tuned` would choose fewer queue pairs.
    baselines = [replace(tuned, is_advised=True), *others]
    return replace(summary, decision=decision, baselines=baselines, exports=exports)


def with_slower_jobs(
    instance: FlowSplitting, summary: Headline, jobs: list[ComparedJob]
) -> Headline:
    """Name the job that loses most, if it loses 5 %, and count all that are slower."""
    losers = [job for job in jobs if job.gain < 1 and _differs(instance, job)]
    if len(jobs) < 2 or not losers:
        return summary

    worst = min(losers, key=lambda job: job.gain)
    if worst.gain * NEGLIGIBLE_RATIO > 1:
        return summary

    slowed = "the job" if len(losers) == 1 else f"{len(losers):,} jobs, at worst"
    loss = f"the plan slows {slowed} `{worst.name}` by {gain_text(1 / worst.gain)}"
    return replace(summary, loss=loss)
