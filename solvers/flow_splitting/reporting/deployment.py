"""Says how a plan can be deployed, or what prevents that and what to deploy instead.

The export `frr-policy` holds routes for the switches, which need one next hop per target (the
destination of a flow). The export `nccl-env` configures tuned ECMP, the alternative that needs no
routes. A `Tuning` has its `count` of queue pairs per connection, and its completion `time`.
"""

from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.models.flow_splitting.proofs.bounds import counting_bound
from planner.solvers.flow_splitting.baselines.queue_pairs import NEGLIGIBLE_RATIO, Tuning
from planner.solvers.flow_splitting.reporting.flow_counts import flow_count
from planner.solvers.headline import Headline, Outcome

MAX_TRACED_FLOWS = 2_000_000
"""Flows up to which forwarding tables are followed, and a plan's next hops are listed."""
ON_INFINIBAND = "No export pins flows on InfiniBand."


def sprays_packets(outcome: Outcome) -> bool:
    """Return whether the user asked to spray packets over all paths, which needs no routes."""
    requested_scheme = outcome.options.get("method")  # `outcome.method` is the search that ran.
    return requested_scheme in ("spraying", "adaptive")


def with_deployment(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, tuning: Tuning
) -> Headline:
    """Name the export that deploys a plan, or what to deploy instead.

    The plan must fix the path of every flow, and leave none to ECMP's hash.
    """
    # Only plans on a fabric can be exported as routes.
    if not isinstance(plan, FabricPlan):
        if instance.pin:  # The user has fixed some paths, which tuned ECMP cannot keep.
            return _if_paths_can_be_chosen(summary, "Stock NCCL cannot follow the plan.")
        instruction = _lower_first(ecmp_instruction(tuning))
        remark = f"With stock NCCL, which cannot follow the plan, {instruction}."
        return replace(_if_paths_can_be_chosen(summary, remark), exports=["nccl-env"])

    # Switches can follow the plan if it has one next hop per target. With `view.per_target`, the
    # instance requires that. Otherwise each flow is checked for `conflicts`, unless too many.
    if flow_count(instance) > MAX_TRACED_FLOWS and not instance.view.per_target:
        return summary

    try:
        if instance.view.per_target or not len(next_hops(instance.view, plan).conflicts):
            return replace(summary, exports=["frr-policy"])
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return summary

    # This plan cannot be loaded. The usual advice is to solve again, so that each target is either
    # routed or left to ECMP. `why_not_hashed` returns a reason if the latter is not supported.
    must_route_all_targets = bool(instance.why_not_hashed(instance.view))
    if must_route_all_targets:
        # Routes alone split no flow. They are not worth suggesting if tuned ECMP is within 5 %
        # (`NEGLIGIBLE_RATIO`) of the lower bound on the time of unsplit (`whole`) flows.
        unsplit = replace(instance.view, splitting="whole")
        bound = sum(step.repeat * counting_bound(unsplit, step) for step in unsplit.steps)
        if tuning.time < NEGLIGIBLE_RATIO * bound:
            remark = "Splitting needs the export `source-ports`; with stock NCCL, use tuned ECMP."
            return replace(with_remark(summary, remark), exports=["nccl-env"])

    remark = (
        "This plan cannot be loaded into switches as routes. For one that can, add "
        "`--set workload.routes=per_target_or_ecmp`; it may gain less."
    )
    return with_remark(summary, remark)


def on_infiniband(summary: Headline, outcome: Outcome) -> Headline:
    """Say that InfiniBand cannot load the paths of a plan, unless the plan needs no routes."""
    # `outcome.method` made the plan. The option `method` is what the user named, such as a scheme.
    if outcome.method in ("ecmp", "tables") or sprays_packets(outcome):
        return summary
    return _if_paths_can_be_chosen(summary, ON_INFINIBAND)


def _if_paths_can_be_chosen(summary: Headline, obstacle: str) -> Headline:
    """Make the decision conditional, and add the sentence `obstacle` to the remark."""
    decision = f"If you can choose paths, {_lower_first(summary.decision)}"
    return replace(with_remark(summary, obstacle), decision=decision)


def ecmp_instruction(tuning: Tuning) -> str:
    """Return the instruction that configures tuned ECMP."""
    variable = f"`NCCL_IB_QPS_PER_CONNECTION={tuning.count}`"
    if tuning.is_weighted:
        weights = "Weight ECMP by link bandwidth"
        return f"{weights} and set {variable}" if tuning.count > 1 else weights
    return f"Set {variable}" if tuning.count > 1 else "Keep ECMP"


def _lower_first(sentence: str) -> str:
    return sentence[0].lower() + sentence[1:]


def with_remark(summary: Headline, sentence: str) -> Headline:
    """Return the summary with a sentence added to its remark."""
    return replace(summary, remark=f"{summary.remark} {sentence}".lstrip())
