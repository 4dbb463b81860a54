"""The comparison with ECMP on a fabric whose `constraints` bar or cap links."""

from dataclasses import replace

from planner.models.constraints.compilation import rules_of
from planner.models.flow_splitting.costs.constraints.kinds import is_cap
from planner.models.flow_splitting.costs.constraints.links import link_traffic
from planner.models.flow_splitting.costs.constraints.quantities import QUANTITIES
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.hashing import all_hashed, sample_count
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from planner.solvers.flow_splitting.reporting.deployment import on_infiniband
from planner.solvers.flow_splitting.reporting.ecmp_comparison import against_ecmp
from planner.solvers.flow_splitting.reporting.job_times import job_rows
from planner.solvers.headline import Headline, Outcome, joined


def within_rules(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome
) -> Headline:
    """Compare a plan with ECMP if that meets the rules, and otherwise say why not."""
    obstacle = ecmp_obstacle(instance)
    if obstacle is None:
        return against_ecmp(instance, plan, summary, outcome)

    rows = [*summary.details, *job_rows(instance, outcome)]
    if instance.is_infiniband:
        return on_infiniband(replace(summary, details=rows), outcome)

    rows.append(("ECMP", f"is not compared, as it {obstacle}."))
    exports = ["frr-policy" if instance.view.per_target else "plan-csv", *summary.needed_exports]
    return replace(summary, details=rows, exports=exports)


def ecmp_obstacle(instance: FlowSplitting) -> str | None:
    """Return words such as "violates `quota`", or `None` if tuned ECMP meets all the rules."""
    view = instance.view
    if not view.limits_traffic:
        return None

    if view.has_bars:
        bars = view.steps[0].flows.bars  # All steps have the same classes.
        assert bars is not None
        paths = dict.fromkeys(path for of_class in bars.rules for path in of_class)
        return f"violates {_quoted(list(paths))}"

    # The mean loads are known only for an unweighted hash that a plan could use too.
    unknown = "may exceed the `constraints` on `traffic`"
    if instance.under_nccl is not instance or instance.why_not_hashed(view):
        return unknown
    hashing = replace(view, may_hash=True)
    ecmp = all_hashed(hashing, queue_pairs=1)
    if not sample_count(hashing, ecmp):
        return unknown

    traffic = link_traffic(hashing, ecmp)[instance.switches.working]
    caps = filter(is_cap, rules_of(instance, QUANTITIES))
    if exceeded := [rule.path for rule in caps if not rule.is_met(traffic)]:
        return f"violates {_quoted(exceeded)}"
    tuning = tune_queue_pairs(instance)
    return unknown if tuning is not None and tuning.is_weighted else None


def _quoted(paths: list[str]) -> str:
    return joined([f"`{path}`" for path in paths])
