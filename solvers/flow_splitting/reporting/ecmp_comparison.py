"""Tuned ECMP as the baseline of a plan on a fabric.

Tuned ECMP is ECMP with a well-chosen number of queue pairs per connection. A `Tuning` has that
`count`, its mean completion `time`, and the sampled `times` of each count that was tried. It
`is_weighted` if hashing in proportion to the links' bandwidths is faster than a uniform hash.
`Tuning.plain` is the tuning of the uniform hash in either case.

A flow is pinned if the plan fixes its path; `instance.pin` holds the user's own pins.

Uneven flows are compared by the simulated end of the last one. The plan's end is
then `summary.compared`, and that of a baseline is its `figure`.
"""

from collections.abc import Iterator
from dataclasses import replace

from planner.models.base.gains import gain_text
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.models.flow_splitting.variants.host_order import sorted_by_leaf
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    NEGLIGIBLE_RATIO,
    Tuning,
    format_time,
    tune_queue_pairs,
    with_count_if_faster,
    without_slow_links,
)
from planner.solvers.flow_splitting.reporting.advice import (
    with_advice,
    with_slower_jobs,
    with_static_routes_advice,
)
from planner.solvers.flow_splitting.reporting.deployment import sprays_packets
from planner.solvers.flow_splitting.reporting.flow_counts import pinned_flows
from planner.solvers.flow_splitting.reporting.job_times import job_rows, job_times
from planner.solvers.flow_splitting.reporting.replay import ecmp_makespan
from planner.solvers.flow_splitting.reporting.replay_headline import with_pacing_remark, with_replay
from planner.solvers.headline import Baseline, Headline, Outcome

MIN_STATED_ERROR = 0.001
"""Share of ECMP's replayed time from which its sampling error is stated."""
ONE_PORT = "each flow has only one port, because `workload.chooses_ports` is true"


def tuning_for(instance: FlowSplitting, plan: FlowPlan) -> Tuning | None:
    """Return the tuned ECMP with which a plan is compared."""
    tuning = tune_queue_pairs(instance)
    if tuning is not None and uses_ecmp(plan):
        # The plan may use more queue pairs than tuned ECMP. If these speed up ECMP too, it gets
        # the same number, so that the comparison shows only what the routes gain.
        return with_count_if_faster(instance, tuning, plan.queue_pairs)
    return tuning


def against_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome
) -> Headline:
    """Return the summary with tuned ECMP as its baseline, and with the advice that follows."""
    tuning = tuning_for(instance, plan)
    rows = [*summary.details, *job_rows(instance, outcome, tuning)]

    # On a fabric with planes, stock NCCL stripes each flow over all ports of its NIC. If the plan
    # chooses the ports instead, an unsplit (`whole`) flow uses just one. `under_nccl` is the
    # instance with NCCL's ports, so it is another object only in that case.
    overrides_nccl_ports = instance.under_nccl is not instance
    if overrides_nccl_ports and instance.view.splitting == "whole":
        rows.append(("planes", ONE_PORT))
    if tuning is None:  # There are too many flows to sample ECMP.
        return replace(summary, details=rows, is_too_large=True)

    # `tuning.limit` says why larger numbers of queue pairs were not tried. That matters only if the
    # chosen number is the largest one tried, which is the largest key of `tuning.times`.
    if tuning.limit and tuning.count == max(tuning.times):
        tried = f"No more than {counted(tuning.count, 'queue pair')} per connection"
        rows.append(("tuning", Aside(f"{tried}: {tuning.limit}.")))
    summary = replace(summary, details=rows)

    # A plan hashes uniformly. Without pins it is thus tuned ECMP itself, unless that has weights.
    is_tuned_ecmp = uses_ecmp(plan) and not tuning.is_weighted and not pinned_flows(instance, plan)
    tuned_makespan = None
    if not is_tuned_ecmp:
        summary, tuned_makespan = with_replay(instance, plan, summary, outcome, tuning)

    changes = _change_rows(instance, outcome, tuning, is_replayed=tuned_makespan is not None)
    summary = replace(summary, details=[*summary.details, *changes])
    if not is_tuned_ecmp:
        summary = with_slower_jobs(instance, summary, job_times(instance, outcome, tuning))

    # InfiniBand has no ECMP, so the random paths that were sampled stand for static routes.
    if instance.is_infiniband:
        static = Baseline(
            name="random static routes",
            short="static routes",
            note="mean of many draws",
            value=tuning.time,
            figure=tuned_makespan,
        )
        summary = replace(summary, baselines=[static])
        return with_static_routes_advice(instance, summary, outcome, tuning)

    if is_tuned_ecmp:
        return _as_tuned_ecmp(instance, summary, outcome, tuning)

    summary = replace(summary, baselines=_ecmp_baselines(instance, outcome, tuning, tuned_makespan))
    # If the user asked for a scheme that sprays packets over all paths, there is nothing to load.
    if sprays_packets(outcome):
        return replace(summary, exports=[])
    return with_advice(instance, plan, summary, outcome, tuning)


def _change_rows(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning, *, is_replayed: bool
) -> Iterator[tuple[str, str]]:
    """Yield a row for each change that speeds up ECMP without routes, timed like the baselines."""
    if instance.view.limits_traffic:  # The changed system may exceed a cap.
        return

    changes = []  # The row's label, the change, the changed instance, and ECMP before and after.
    if by_leaf := sorted_by_leaf(instance):
        after = tune_queue_pairs(by_leaf)
        changes.append(("host order", "it is sorted by leaf", by_leaf, tuning, after))
    if not instance.is_infiniband and (pruned := without_slow_links(instance)):
        retuned = tune_queue_pairs(pruned)
        after = retuned.plain if retuned else None
        changes.append(("slow links", "they are shut down", pruned, tuning.plain, after))

    startup = stated_startup(instance, outcome.metrics)
    for label, change, changed, before, after in changes:
        if after is None or NEGLIGIBLE_RATIO * after.time > before.time:
            continue

        time = format_time(instance, after.time + startup)
        effect = f"has a {'total' if startup else 'transfer'} time of {time}"
        if is_replayed:
            makespan = ecmp_makespan(changed, outcome, after, after.count)
            if makespan is None:
                continue
            effect = f"ends the last flow after {format_time(instance, makespan)}"

        unneeded = " and no routes" if after.is_weighted else ", no weights and no routes"
        text = f"{after.scheme} {effect} with {counted(after.count, 'queue pair')}{unneeded}"
        if instance.is_infiniband:
            text = f"random static routing {effect}"
        yield label, f"If {change}, {text}."


def _ecmp_baselines(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning, tuned_makespan: float | None
) -> list[Baseline]:
    """Return tuned ECMP, and then the simpler settings that are no faster.

    `tuned_makespan` is given only if the comparison is by simulation.
    """
    name = "bandwidth-weighted ECMP" if tuning.is_weighted else "tuned ECMP"
    if instance.pin:
        name += " without `pin`"
    note = f"{tuning.count} queue pairs" if tuning.count > 1 else "1 queue pair, NCCL's default"
    error = tuning.times[tuning.count].stderr or 0.0
    if instance.workload.jobs and error > MIN_STATED_ERROR * tuning.time:
        note += f"; standard error {format_time(instance, error)}"
    tuned = Baseline(
        name=name,
        short="tuned ECMP",
        note=note,
        method="ecmp_tuned",
        value=tuning.time,
        figure=tuned_makespan,
    )

    plain = tuning.plain
    simpler_settings = {}  # The number of queue pairs, by name.
    if tuning.is_weighted and plain.count > 1:
        simpler_settings["unweighted ECMP"] = plain.count
    if tuning.is_weighted or plain.count > 1:
        simpler_settings["default ECMP"] = 1

    baselines = [tuned]
    for setting, count in simpler_settings.items():
        time = plain.times[count].mean
        simpler = Baseline(name=setting, note=counted(count, "queue pair"), value=time)
        if tuned_makespan is None:
            if time >= tuning.time:
                baselines.append(simpler)
        else:
            makespan = ecmp_makespan(instance, outcome, plain, count)
            if makespan is not None and makespan >= tuned_makespan:
                baselines.append(replace(simpler, figure=makespan))
    return baselines


def _as_tuned_ecmp(
    instance: FlowSplitting, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Describe a plan that pins nothing; it has no baseline, since it is tuned ECMP itself."""
    # Both times include the start-up latency, which is 0 if the answer does not state it.
    startup = stated_startup(instance, outcome.metrics)
    default_time = tuning.times[1].mean + startup
    plan_time = outcome.value + startup
    gain = default_time / (plan_time or 1.0)  # The 1.0 only avoids a division by zero.
    if gain < NEGLIGIBLE_RATIO:  # Less than 5 % faster.
        return replace(summary, reason="the plan needs no routes")

    remark = f"Default ECMP has 1 queue pair, and takes {format_time(instance, default_time)}."
    summary = replace(summary, reason=f"{gain_text(gain)} faster than default ECMP", remark=remark)
    return with_pacing_remark(instance, summary)
