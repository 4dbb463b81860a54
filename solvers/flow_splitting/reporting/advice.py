"""Compares a plan on a fabric with tuned ECMP, job by job, and advises which of them to deploy."""

from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import (
    HASHED,
    ExplicitPlan,
    FlowPlan,
    pinned_part,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.proofs.bounds import counting_bound
from planner.models.flow_splitting.reporting.question import counted_flows
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    NEGLIGIBLE_RATIO,
    Tuning,
    format_time,
    tune_queue_pairs,
    with_count_if_faster,
)
from planner.solvers.flow_splitting.reporting.job_times import JobTimes, job_rows, job_times
from planner.solvers.headline import Baseline, Headline, Outcome

MAX_TRACED_FLOWS = 2_000_000
"""Flows up to which forwarding tables are followed, and a plan's next hops are listed."""
MAX_LOSS = 1.01
"""Ratio of completion times above which no job's gain makes a plan worth deploying."""
EXPORT_BOTH = "Export both `frr-policy` and `nccl-env`."
SMALL_GAIN = "Routes gain under 5 %, so ECMP alone (the export `nccl-env`) may be enough."
ONE_PORT = "each flow has only one port; to use all, add `--set workload.chooses_ports=false`"
SPRAYING = ("spraying", "adaptive")
ON_INFINIBAND = (
    "No export pins flows on InfiniBand. To suit its static routes, order the nodes with the "
    "problem `rank_placement`."
)


def against_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome
) -> Headline:
    """Return the summary with tuned ECMP as its baseline, and with the advice that follows."""
    tuning = tune_queue_pairs(instance)
    if tuning is not None and uses_ecmp(plan):
        # Otherwise the routes would be credited with the gain of the plan's further queue pairs.
        tuning = with_count_if_faster(instance, tuning, plan.queue_pairs)

    rows = [*summary.details, *job_rows(instance, outcome, tuning)]
    if instance.under_nccl is not instance and instance.view.splitting == "whole":
        rows.append(("planes", ONE_PORT))
    if tuning is None:
        return replace(summary, details=rows, is_too_large=True)

    if tuning.limit and tuning.count == max(tuning.times):
        tried = f"No more than {counted(tuning.count, 'queue pair')} per connection"
        rows.append(("tuning", Aside(f"{tried}: {tuning.limit}.")))
    summary = replace(summary, details=rows)

    if instance.is_infiniband:
        name, short = "random static routes", "static routes"
        static = Baseline(name=name, short=short, note="mean of many draws", value=tuning.time)
        return on_infiniband(replace(summary, baselines=[static]), outcome)
    if uses_ecmp(plan) and not tuning.is_weighted and not pinned_flows(instance, plan):
        return _as_tuned_ecmp(instance, summary, outcome, tuning)

    summary = replace(summary, baselines=_ecmp_baselines(instance, tuning))
    if outcome.options.get("method") in SPRAYING:
        return replace(summary, exports=[])
    return _with_advice(instance, plan, summary, outcome, tuning)


def on_infiniband(summary: Headline, outcome: Outcome) -> Headline:
    """Say that the paths of a plan cannot be loaded; adaptive routing needs none."""
    if outcome.method == "ecmp" or outcome.options.get("method") in SPRAYING:
        return summary
    return _if_paths_can_be_chosen(summary, ON_INFINIBAND)


def _ecmp_baselines(instance: FlowSplitting, tuning: Tuning) -> list[Baseline]:
    """Return tuned ECMP, and then the simpler settings that are no faster."""
    name = "bandwidth-weighted ECMP" if tuning.is_weighted else "tuned ECMP"
    if instance.pin:
        name += " without `pin`"
    note = f"{tuning.count} queue pairs" if tuning.count > 1 else "1 queue pair, NCCL's default"
    tuned = Baseline(
        name=name, short="tuned ECMP", note=note, method="ecmp_tuned", value=tuning.time
    )

    plain, simpler = tuning.plain, {}
    if tuning.is_weighted and plain.count > 1:
        simpler["unweighted ECMP"] = plain.count
    if tuning.is_weighted or plain.count > 1:
        simpler["default ECMP"] = 1
    return [tuned] + [
        Baseline(name=name, note=counted(count, "queue pair"), value=plain.times[count].mean)
        for name, count in simpler.items()
        if plain.times[count].mean >= tuning.time
    ]


def _as_tuned_ecmp(
    instance: FlowSplitting, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Describe a plan that pins nothing; it has no baseline, since it is tuned ECMP itself."""
    startup = stated_startup(instance, outcome.metrics)
    default = tuning.times[1].mean + startup
    gain = default / (outcome.value + startup or 1.0)
    if gain < NEGLIGIBLE_RATIO:
        return replace(summary, reason="the plan needs no routes")
    remark = f"Default ECMP has 1 queue pair, and takes {format_time(instance, default)}."
    return replace(summary, reason=f"{gain:.1f}x faster than default ECMP", remark=remark)


def _with_advice(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Advise the plan if it or one of its jobs gains 5 %, and otherwise say so."""
    startup = stated_startup(instance, outcome.metrics)
    gain = (tuning.time + startup) / (outcome.value + startup or 1.0)
    jobs = job_times(instance, outcome, tuning)
    summary = _with_slower_jobs(summary, jobs)

    winner = max(jobs, key=lambda job: job.gain, default=None)
    if winner and gain * MAX_LOSS >= 1 and gain < NEGLIGIBLE_RATIO <= winner.gain:
        gain = winner.gain
        faster = f"{gain:.1f}x faster than with {summary.baselines[0].name}"
        summary = replace(summary, reason=f"the job `{winner.name}` is {faster}")

    is_worthwhile = gain >= NEGLIGIBLE_RATIO or bool(instance.pin)  # ECMP cannot keep the pins.
    is_faster = tuning.time > outcome.value * FULL_UTILISATION
    if tuning.is_weighted and not is_worthwhile:
        return _advising_ecmp(instance, plan, summary, tuning)
    if uses_ecmp(plan):
        if fallen := int((plan.spine != HASHED).sum()) - pinned_flows(instance, plan):
            remark = f"The flows left to ECMP include {fallen:,} whose pinned link is down."
            summary = _remarked(summary, remark)
        has_prefixes = all(step.flows.target_host.min() >= 0 for step in instance.view.steps)
        if is_worthwhile and has_prefixes:
            summary = _remarked(summary, EXPORT_BOTH)
        elif is_faster and not is_worthwhile:
            summary = _remarked(summary, SMALL_GAIN)
        return replace(summary, exports=["frr-policy", "nccl-env"])
    if is_worthwhile:
        return _with_deployment(instance, plan, summary, tuning)
    if instance.view.may_hash and is_faster:
        return replace(_remarked(summary, SMALL_GAIN), exports=["frr-policy", "nccl-env"])
    return _advising_ecmp(instance, plan, summary, tuning)


def _advising_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Advise tuned ECMP instead of the plan."""
    decision = f"{_setting(tuning)} instead of pinning {counted_flows(instance)}"
    exports = ["nccl-env"]
    if uses_ecmp(plan):  # That export would set the plan's queue pairs.
        decision = _setting(tuning)
        exports = []
    tuned, *others = summary.baselines
    baselines = [replace(tuned, is_advised=True), *others]
    return replace(summary, decision=decision, baselines=baselines, exports=exports)


def _with_slower_jobs(summary: Headline, jobs: list[JobTimes]) -> Headline:
    """Name the job that loses most, if it loses 5 %."""
    losers = [job for job in jobs if job.gain * NEGLIGIBLE_RATIO <= 1]
    if len(jobs) < 2 or not losers:
        return summary
    worst = min(losers, key=lambda job: job.gain)
    longer = f"{100 * (1 / worst.gain - 1):.0f} % longer than with {summary.baselines[0].name}"
    remark = f"With this plan, the job `{worst.name}` takes {longer}"
    if len(losers) > 1:
        remark += f"; it is the worst of {len(losers):,} jobs that are slower"
    return _remarked(summary, f"{remark}.")


def _with_deployment(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Name the export that deploys a plan without hashed flows, or what to deploy instead."""
    if not isinstance(plan, FabricPlan) or instance.topology.kind != "leaf_spine":
        if instance.pin:
            return _if_paths_can_be_chosen(summary, "Stock NCCL cannot follow the plan.")
        remark = f"With stock NCCL, which cannot follow the plan, {_lowered(_setting(tuning))}."
        return replace(_if_paths_can_be_chosen(summary, remark), exports=["nccl-env"])
    if flow_count(instance) > MAX_TRACED_FLOWS and not instance.view.per_target:
        return summary

    try:
        if instance.view.per_target or not len(next_hops(instance.view, plan).conflicts):
            return replace(summary, exports=["frr-policy"])
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return summary

    if instance.why_not_hashed(instance.view):
        unsplit = replace(instance.view, splitting="whole")
        bound = sum(step.repeat * counting_bound(unsplit, step) for step in unsplit.steps)
        if tuning.time < NEGLIGIBLE_RATIO * bound:
            remark = "Splitting needs the export `source-ports`; with stock NCCL, use tuned ECMP."
            return replace(_remarked(summary, remark), exports=["nccl-env"])
    remark = (
        "This plan cannot be loaded into switches as routes. For one that can, add "
        "`--set workload.routes=per_target_or_ecmp`; it may gain less."
    )
    return _remarked(summary, remark)


def _if_paths_can_be_chosen(summary: Headline, obstacle: str) -> Headline:
    decision = f"If you can choose paths, {_lowered(summary.decision)}"
    return replace(_remarked(summary, obstacle), decision=decision)


def pinned_flows(instance: FlowSplitting, plan: ExplicitPlan) -> int:
    """Return how many flows have a pinned path that works."""
    try:
        steps = list_subflows(instance.view, pinned_part(plan))
    except CapabilityError as error:  # A stored plan may not fit its instance.
        raise ValueError(error) from None
    fabric = instance.view.fabric
    assert fabric is not None
    count = 0
    for pinned in steps:
        up = fabric.up[pinned.flows.source[pinned.flow], pinned.spine, pinned.up_lane]
        down = fabric.down[pinned.flows.target[pinned.flow], pinned.spine, pinned.down_lane]
        count += int(((up > 0) & (down > 0)).sum())
    return count


def flow_count(instance: FlowSplitting) -> int:
    """Return the number of flows in the distinct steps."""
    return sum(len(step.traffic) for step in instance.view.steps)


def _setting(tuning: Tuning) -> str:
    variable = f"`NCCL_IB_QPS_PER_CONNECTION={tuning.count}`"
    if tuning.is_weighted:
        weights = "Weight ECMP by link bandwidth"
        return f"{weights} and set {variable}" if tuning.count > 1 else weights
    return f"Set {variable}" if tuning.count > 1 else "Keep ECMP"


def _lowered(sentence: str) -> str:
    return sentence[0].lower() + sentence[1:]


def _remarked(summary: Headline, sentence: str) -> Headline:
    return replace(summary, remark=f"{summary.remark} {sentence}".lstrip())
