"""Compares a plan on a fabric with tuned ECMP, job by job, and advises which of them to deploy.

Tuned ECMP is ECMP with a well-chosen number of queue pairs per connection (`Tuning`). It needs only
an NCCL variable, whereas a plan needs routes in the switches or control over paths. The plan is
therefore advised only if it gains 5 %, for the whole workload or for one job. Tuned ECMP is
weighted (`is_weighted`) if hashing in proportion to the links' bandwidths is faster than a uniform
hash, and `Tuning.plain` then holds the times of the uniform hash.

Each function here returns a changed copy of the answer's `Headline`, called `summary`: its
decision, its remark below the table, or the exports that deploy it. The export `frr-policy` holds
the routes for the switches, and `nccl-env` the number of queue pairs.

A flow is pinned if the plan fixes its path; `instance.pin` holds the user's own pins. A plan may
pin only some flows, and leave the others to ECMP with its own number of queue pairs (`uses_ecmp`).

A gain is the time of ECMP over that of the plan, and `NEGLIGIBLE_RATIO` is the threshold of 5 %.
Both times include the start-up time, which no routing changes.
"""

from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import crossing_count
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
SPRAYING = ("spraying", "adaptive")
"""The schemes that spray packets over all paths, and so need no routes."""

EXPORT_BOTH = "Export both `frr-policy` and `nccl-env`."
SMALL_GAIN = "Routes gain under 5 %, so ECMP alone (the export `nccl-env`) may be enough."
ONE_PORT = "each flow has only one port; to use all, add `--set workload.chooses_ports=false`"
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
        # The plan may use more queue pairs than tuned ECMP. If these speed up ECMP too, it gets
        # the same number, so that the comparison shows only what the routes gain.
        tuning = with_count_if_faster(instance, tuning, plan.queue_pairs)

    rows = [*summary.details, *job_rows(instance, outcome, tuning)]

    # On a fabric with planes, stock NCCL stripes each flow over all ports of its NIC. `under_nccl`
    # is a different instance only if the plan chooses the ports instead, and then an unsplit flow
    # uses just one of them.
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

    # InfiniBand has no ECMP, so the random paths that were sampled stand for static routes.
    if instance.is_infiniband:
        static = Baseline(
            name="random static routes",
            short="static routes",
            note="mean of many draws",
            value=tuning.time,
        )
        return on_infiniband(replace(summary, baselines=[static]), outcome)

    # A plan hashes uniformly. Without pins it is thus tuned ECMP itself, unless that has weights.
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

    plain = tuning.plain
    simpler_settings = {}  # The number of queue pairs, by name.
    if tuning.is_weighted and plain.count > 1:
        simpler_settings["unweighted ECMP"] = plain.count
    if tuning.is_weighted or plain.count > 1:
        simpler_settings["default ECMP"] = 1

    baselines = [tuned]
    for setting, count in simpler_settings.items():
        time = plain.times[count].mean
        if time >= tuning.time:
            baselines.append(Baseline(name=setting, note=counted(count, "queue pair"), value=time))
    return baselines


def _as_tuned_ecmp(
    instance: FlowSplitting, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Describe a plan that pins nothing; it has no baseline, since it is tuned ECMP itself."""
    startup = stated_startup(instance, outcome.metrics)
    default_time = tuning.times[1].mean + startup
    plan_time = outcome.value + startup
    gain = default_time / (plan_time or 1.0)
    if gain < NEGLIGIBLE_RATIO:
        return replace(summary, reason="the plan needs no routes")

    remark = f"Default ECMP has 1 queue pair, and takes {format_time(instance, default_time)}."
    return replace(summary, reason=f"{gain:.1f}x faster than default ECMP", remark=remark)


def _with_advice(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, tuning: Tuning
) -> Headline:
    """Advise the plan if it or one of its jobs gains 5 %, and otherwise say that ECMP will do."""
    startup = stated_startup(instance, outcome.metrics)
    plan_time = outcome.value + startup
    gain = (tuning.time + startup) / (plan_time or 1.0)
    jobs = job_times(instance, outcome, tuning)
    summary = _with_slower_jobs(summary, jobs)

    # If the workload as a whole neither gains nor loses, the gain of one job justifies the plan.
    is_about_as_fast = gain * MAX_LOSS >= 1 and gain < NEGLIGIBLE_RATIO
    winner = max(jobs, key=lambda job: job.gain, default=None)
    if is_about_as_fast and winner is not None and winner.gain >= NEGLIGIBLE_RATIO:
        gain = winner.gain
        faster = f"{gain:.1f}x faster than with {summary.baselines[0].name}"
        summary = replace(summary, reason=f"the job `{winner.name}` is {faster}")

    is_worthwhile = gain >= NEGLIGIBLE_RATIO or bool(instance.pin)  # ECMP cannot keep the pins.
    is_faster = tuning.time > outcome.value * FULL_UTILISATION  # By more than rounding error.

    # The remark `SMALL_GAIN` below offers `nccl-env` alone, but weighted ECMP needs weights too.
    if tuning.is_weighted and not is_worthwhile:
        return _advising_ecmp(instance, plan, summary, tuning)

    # The plan pins some flows, and leaves the others to ECMP.
    if uses_ecmp(plan):
        summary = _with_failed_pins(instance, plan, summary)
        # A route needs an address as its target, and only hosts have one.
        all_targets_are_hosts = all(
            step.flows.target_host.min() >= 0 for step in instance.view.steps
        )
        if is_worthwhile and all_targets_are_hosts:
            summary = _with_remark(summary, EXPORT_BOTH)
        elif is_faster and not is_worthwhile:
            summary = _with_remark(summary, SMALL_GAIN)
        return replace(summary, exports=["frr-policy", "nccl-env"])

    # The plan gives every flow its paths.
    if is_worthwhile:
        return _with_deployment(instance, plan, summary, tuning)
    # With `may_hash`, the user asked for routes per target or ECMP. The switches can then load the
    # plan, so both exports are offered even for a small gain.
    if instance.view.may_hash and is_faster:
        return replace(_with_remark(summary, SMALL_GAIN), exports=["frr-policy", "nccl-env"])
    return _advising_ecmp(instance, plan, summary, tuning)


def _with_failed_pins(instance: FlowSplitting, plan: ExplicitPlan, summary: Headline) -> Headline:
    """Say how many flows fall back to ECMP because the link that they are pinned to is down."""
    # The plan pins every flow whose spine is not `HASHED`, but `pinned_flows` counts only those
    # whose path works.
    failed = int((plan.spine != HASHED).sum()) - pinned_flows(instance, plan)
    if not failed:
        return summary
    remark = f"The flows left to ECMP include {failed:,} whose pinned link is down."
    return _with_remark(summary, remark)


def _advising_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Advise tuned ECMP instead of the plan."""
    decision = f"{_ecmp_instruction(tuning)} instead of pinning {routed_flows(instance)}"
    exports = ["nccl-env"]
    if uses_ecmp(plan):  # `nccl-env` would set the plan's queue pairs, not those of tuned ECMP.
        decision = _ecmp_instruction(tuning)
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
    return _with_remark(summary, f"{remark}.")


def _with_deployment(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Name the export that deploys a plan without hashed flows, or what to deploy instead."""
    # Only plans on two tiers can be exported as routes.
    if not isinstance(plan, FabricPlan) or instance.topology.kind != "leaf_spine":
        if instance.pin:  # Tuned ECMP is no substitute, as it cannot keep the pins.
            return _if_paths_can_be_chosen(summary, "Stock NCCL cannot follow the plan.")
        instruction = _lower_first(_ecmp_instruction(tuning))
        remark = f"With stock NCCL, which cannot follow the plan, {instruction}."
        return replace(_if_paths_can_be_chosen(summary, remark), exports=["nccl-env"])

    # Switches can follow the plan if it has one next hop per target. A `per_target` plan has that
    # by construction. Any other is checked flow by flow, unless there are too many flows.
    if flow_count(instance) > MAX_TRACED_FLOWS and not instance.view.per_target:
        return summary

    try:
        if instance.view.per_target or not len(next_hops(instance.view, plan).conflicts):
            return replace(summary, exports=["frr-policy"])
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return summary

    # This plan cannot be loaded, so the last remark suggests solving again for routes per target.
    # If `why_not_hashed` gives a reason why no target may be left to ECMP, those routes would keep
    # every flow unsplit. They are then not worth suggesting if tuned ECMP is within 5 % of the
    # lower bound for unsplit flows.
    must_pin_all_targets = bool(instance.why_not_hashed(instance.view))
    if must_pin_all_targets:
        unsplit = replace(instance.view, splitting="whole")
        bound = sum(step.repeat * counting_bound(unsplit, step) for step in unsplit.steps)
        if tuning.time < NEGLIGIBLE_RATIO * bound:
            remark = "Splitting needs the export `source-ports`; with stock NCCL, use tuned ECMP."
            return replace(_with_remark(summary, remark), exports=["nccl-env"])

    remark = (
        "This plan cannot be loaded into switches as routes. For one that can, add "
        "`--set workload.routes=per_target_or_ecmp`; it may gain less."
    )
    return _with_remark(summary, remark)


def _if_paths_can_be_chosen(summary: Headline, obstacle: str) -> Headline:
    """Make the decision conditional, and add the sentence `obstacle` to the remark."""
    decision = f"If you can choose paths, {_lower_first(summary.decision)}"
    return replace(_with_remark(summary, obstacle), decision=decision)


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
        # The arrays are indexed by [leaf, spine, parallel link], and are zero where a link is down.
        up = fabric.up[pinned.flows.source[pinned.flow], pinned.spine, pinned.up_lane]
        down = fabric.down[pinned.flows.target[pinned.flow], pinned.spine, pinned.down_lane]
        count += int(((up > 0) & (down > 0)).sum())
    return count


def flow_count(instance: FlowSplitting) -> int:
    """Return the number of flows in the distinct steps."""
    return sum(len(step.traffic) for step in instance.view.steps)


def local_flow_count(instance: FlowSplitting) -> int:
    """Return the number of flows that stay within a leaf of a fabric; 0 on a graph."""
    view = instance.view
    if view.fabric is None:
        return 0
    return flow_count(instance) - sum(crossing_count(step.traffic) for step in view.steps)


def routed_flows(instance: FlowSplitting) -> str:
    """Return the flows that need a path: `128 flows`, or `the 64 flows between leaves`."""
    local = local_flow_count(instance)
    crossing = flow_count(instance) - local
    if not local or not crossing:
        return counted_flows(instance)
    return f"the {counted(crossing, 'flow')} between leaves"


def _ecmp_instruction(tuning: Tuning) -> str:
    """Return the instruction that configures tuned ECMP."""
    variable = f"`NCCL_IB_QPS_PER_CONNECTION={tuning.count}`"
    if tuning.is_weighted:
        weights = "Weight ECMP by link bandwidth"
        return f"{weights} and set {variable}" if tuning.count > 1 else weights
    return f"Set {variable}" if tuning.count > 1 else "Keep ECMP"


def _lower_first(sentence: str) -> str:
    return sentence[0].lower() + sentence[1:]


def _with_remark(summary: Headline, sentence: str) -> Headline:
    return replace(summary, remark=f"{summary.remark} {sentence}".lstrip())
