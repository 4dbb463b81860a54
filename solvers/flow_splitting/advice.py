"""Compares a plan on a fabric with tuned ECMP, job by job, and advises which of them to deploy."""

from dataclasses import replace
from typing import NamedTuple

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.bounds import counting_bound
from planner.models.flow_splitting.caveats import FULL_UTILISATION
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
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    NEGLIGIBLE_RATIO,
    Tuning,
    format_time,
    job_startups,
    tune_queue_pairs,
)
from planner.solvers.headline import Baseline, Headline, Outcome

MAX_TRACED_FLOWS = 2_000_000
"""Flows up to which forwarding tables are followed, and a plan's next hops are listed."""
MAX_JOB_ROWS = 8
"""Jobs that a short answer lists."""
MAX_LOSS = 1.01
"""Ratio of completion times above which no job's gain makes a plan worth deploying."""
EXPORT_BOTH = "Export both `frr-policy` and `nccl-env`."
SMALL_GAIN = "Routes gain under 5 %, so ECMP alone (the export `nccl-env`) may be enough."
ONE_PORT = "each flow has only one port; to use all, add `--set workload.chooses_ports=false`"
SPRAYING = ("spraying", "adaptive")
ON_INFINIBAND = "No export pins flows on InfiniBand; `rank_placement` orders nodes for its tables"


class JobTimes(NamedTuple):
    """The completion time of one job under the plan, and under tuned ECMP if that is known."""

    name: str
    planned: float
    hashed: float | None

    @property
    def gain(self) -> float:
        """The ratio of the two, above 1 if the plan is faster; 1 if they cannot be compared."""
        return self.hashed / self.planned if self.hashed and self.planned else 1.0


def against_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome
) -> Headline:
    """Return the summary with tuned ECMP as its baseline, and with the advice that follows."""
    tuning = tune_queue_pairs(instance)
    rows = [*summary.details, *job_rows(instance, outcome, tuning)]
    if instance.under_nccl is not instance and instance.view.splitting == "whole":
        rows.append(("planes", ONE_PORT))
    summary = replace(summary, details=rows)
    if tuning is None:
        return replace(summary, is_too_large=True)
    time = tuning.time
    if instance.is_infiniband:
        static = Baseline(name="random static routes on average", short="static routes", value=time)
        return replace(summary, baselines=[static], remark=f"{ON_INFINIBAND}.")

    default = format_time(instance, tuning.plain.times[1].mean + summary.overhead)
    remark = f"NCCL's default of 1 takes {default}"
    if tuning.is_weighted:
        remark = _without_weights(instance, tuning.plain, summary.overhead)
    elif uses_ecmp(plan) and not pinned_flows(instance, plan):
        return replace(summary, remark=f"{remark}.")
    elif tuning.count == 1:
        remark = "That is NCCL's default"
    if tuning.limit and tuning.count == max(tuning.times):
        remark += f" (tried up to {tuning.count}: {tuning.limit})"

    scheme = f"{tuning.scheme} alone" if uses_ecmp(plan) else f"{tuning.scheme} on average"
    name = f"{scheme} with {counted(tuning.count, 'queue pair')}"
    if instance.pin:
        name += ", which ignores `pin`"
    baseline = Baseline(name=name, short="tuned ECMP", value=time, method="ecmp_tuned")
    summary = replace(summary, baselines=[baseline], remark=f"{remark}.")
    if outcome.options.get("method") in SPRAYING:
        return replace(summary, exports=[])
    return _with_advice(instance, plan, summary, outcome, tuning)


def _without_weights(instance: FlowSplitting, plain: Tuning, startup: float) -> str:
    """Return the times of plain ECMP, beside a weighted baseline."""
    remark = f"Without weights, ECMP takes {format_time(instance, plain.time + startup)}"
    if plain.count > 1:
        default = format_time(instance, plain.times[1].mean + startup)
        remark += f", or {default} with NCCL's default of 1 queue pair"
    return remark


def _with_advice(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Advise the plan if it or one of its jobs gains 5 %, and otherwise say so."""
    time = tuning.time
    gain = (time + summary.overhead) / (outcome.value + summary.overhead or 1.0)
    jobs = job_times(instance, outcome, tuning)
    if gain * MAX_LOSS >= 1:
        gain = max([gain, *(job.gain for job in jobs)])
    is_worthwhile = gain >= NEGLIGIBLE_RATIO or bool(instance.pin)  # ECMP cannot keep the pins.
    is_faster = time > outcome.value * FULL_UTILISATION
    summary = _with_jobs(summary, jobs)
    if tuning.is_weighted and not is_worthwhile:
        return _advising_ecmp(instance, plan, summary, tuning)
    if uses_ecmp(plan):
        if fallen := int((plan.spine != HASHED).sum()) - pinned_flows(instance, plan):
            remark = f"The hashed flows include {fallen:,} whose pinned link is down."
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
    decision = f"{_setting(tuning)} instead of pinning {counted(_flows(instance), 'flow')}"
    exports = ["nccl-env"]
    if uses_ecmp(plan):  # That export would set the plan's queue pairs.
        decision = _setting(tuning)
        exports = []
    return replace(
        summary,
        decision=decision,
        outcome=f"the plan has {summary.outcome}",
        baselines=[replace(summary.baselines[0], is_advised=True)],
        exports=exports,
    )


def _with_jobs(summary: Headline, jobs: list[JobTimes]) -> Headline:
    """Name the job that gains most and the one that loses most, if they differ by 5 %."""
    if len(jobs) < 2:
        return summary
    winner = max(jobs, key=lambda job: job.gain)
    if winner.gain >= NEGLIGIBLE_RATIO:
        faster = f"which makes the job `{winner.name}` {winner.gain:.1f}x as fast"
        summary = replace(summary, decision=f"{summary.decision}, {faster}")
    losers = [job for job in jobs if job.gain * NEGLIGIBLE_RATIO <= 1]
    if losers:
        worst = min(losers, key=lambda job: job.gain)
        remark = f"The job `{worst.name}` takes {1 / worst.gain:.1f}x as long as under ECMP"
        if len(losers) > 1:
            remark += f", the worst of the {len(losers):,} jobs that are slower"
        summary = _remarked(summary, f"{remark}.")
    return replace(summary, outcome=f"{summary.outcome} for all jobs")


def _with_deployment(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Name the export that deploys a plan without hashed flows, or what to deploy instead."""
    if not isinstance(plan, FabricPlan) or instance.topology.kind != "leaf_spine":
        if instance.pin:
            return _remarked(summary, "Stock NCCL cannot follow the plan.")
        planned = summary.decision[0].lower() + summary.decision[1:]
        decision = f"{_setting(tuning)} for stock NCCL. If you can choose paths, {planned}"
        return replace(summary, decision=decision, exports=["nccl-env"])
    if _flows(instance) > MAX_TRACED_FLOWS and not instance.view.per_target:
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
            remark = "Splitting needs `source-ports`; with stock NCCL, use tuned ECMP."
            return replace(_remarked(summary, remark), exports=["nccl-env"])
    setting = "`--set workload.routes=per_target_or_ecmp`"
    return _remarked(summary, f"To load routes, solve with {setting}, which may gain less.")


def job_times(instance: FlowSplitting, outcome: Outcome, tuning: Tuning | None) -> list[JobTimes]:
    """Return the times of the jobs with their start-up; none if the plan's were not simulated."""
    if not (transfers := outcome.metrics.get("job_times")):
        return []
    startups = job_startups(instance)
    planned = (transfers + startups).tolist()
    hashed = [None] * len(planned)
    if tuning is not None and tuning.job_times is not None:
        hashed = (tuning.job_times + startups).tolist()
    names = [job.name for job in instance.workload.jobs]
    return list(map(JobTimes, names, planned, hashed))


def job_rows(
    instance: FlowSplitting, outcome: Outcome, tuning: Tuning | None = None
) -> list[tuple[str, str]]:
    """Return a row for each job; a short answer keeps those that differ most from ECMP."""
    jobs = job_times(instance, outcome, tuning)
    listed = sorted(jobs, key=lambda job: min(job.gain, 1 / job.gain))[:MAX_JOB_ROWS]
    baseline = "random static routes" if instance.is_infiniband else "tuned ECMP"
    rows = []
    for job in jobs:
        text = format_time(instance, job.planned)
        if job.hashed is not None:
            hashed = format_time(instance, job.hashed)
            text += f"; about {hashed} under {baseline} (gain {job.gain:.2f}x)"
        rows.append((f"job {job.name}", text if job in listed else Aside(text)))
    if jobs:
        method = "with start-up and max-min fair sharing, so a job may outlast the transfer time"
        if len(jobs) > len(listed):
            method += f"; `planner explain` lists all {len(jobs):,}"
        rows.append(("jobs", method))
    return rows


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


def _flows(instance: FlowSplitting) -> int:
    return sum(len(step.traffic) for step in instance.view.steps)


def _setting(tuning: Tuning) -> str:
    variable = f"`NCCL_IB_QPS_PER_CONNECTION={tuning.count}`"
    if tuning.is_weighted:
        weights = "Weight ECMP by link bandwidth"
        return f"{weights} and set {variable}" if tuning.count > 1 else weights
    return f"Set {variable}" if tuning.count > 1 else "Keep ECMP"


def _remarked(summary: Headline, sentence: str) -> Headline:
    return replace(summary, remark=f"{summary.remark} {sentence}")
