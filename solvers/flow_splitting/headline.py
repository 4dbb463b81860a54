"""The one-sentence summary of a plan, and the baseline that it is compared with.

On a fabric the baseline is its own forwarding tables, or else ECMP with a tuned number of queue
pairs. On a graph without hosts it is ECMP or greedy routing.
"""

from dataclasses import replace

from planner.models.base.errors import CapabilityError
from planner.models.base.readable import counted
from planner.models.flow_splitting.bounds import counting_bound
from planner.models.flow_splitting.caveats import FULL_UTILISATION, format_percentage
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.models.flow_splitting.plans.next_hops import next_hops
from planner.solvers.flow_splitting.baselines import tables
from planner.solvers.flow_splitting.baselines.ecmp import is_hashed
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    NEGLIGIBLE_RATIO,
    format_time,
    tune_queue_pairs,
)
from planner.solvers.headline import LOWER, Baseline, Headline, Outcome, joined

MAX_TRACED_FLOWS = 2_000_000
"""Flows up to which forwarding tables are followed, and a plan's next hops are listed."""
MAX_BASELINE_NODES = 150
"""Nodes of a graph up to which a baseline is computed."""
MAX_GREEDY_DEMANDS = 500
"""Demands up to which greedy routing is a baseline."""
ON_INFINIBAND = "No export pins flows on InfiniBand; `rank_placement` orders nodes for its tables"


def headline(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Headline:
    """Return the routing, and say so if it overloads the network."""
    flows = sum(len(step.traffic) for step in instance.view.steps)
    if not is_hashed(instance.view):
        return _on_graph(instance, flows, outcome)
    split = outcome.metrics["split_flows"]
    if outcome.method == "ecmp":
        decision = f"Hash {counted(flows, 'flow')} with ECMP (one random sample)"
    elif outcome.method == "tables":
        decision = f"Route {counted(flows, 'flow')} by the forwarding tables"
    elif split is None:
        over = "the spines" if instance.view.network is None else "many paths"
        decision = f"Spread {counted(flows, 'flow')} over {over}"
    elif split:
        splits = f"splitting {split:,.0f} into up to {outcome.metrics['max_parts']:.0f} subflows"
        decision = f"Pin {counted(flows, 'flow')} to paths, {splits}"
    else:
        decision = f"Pin {counted(flows, 'flow')} to one path each"
    summary = Headline(
        decision=decision,
        outcome="completion time {}" + _scope(instance),
        overview=_overview(instance, flows, outcome),
        exports=["plan-csv"],
    )
    if getattr(instance.topology, "spines", None) == 0:
        return replace(summary, decision="No flow leaves its leaf, so there are no paths to choose")
    # A failure outdates the fabric's own tables, and then they refuse.
    if (
        outcome.method != "tables"
        and flows <= MAX_TRACED_FLOWS
        and tables.refuses(instance) is None
    ):
        static = Baseline(name="the fabric's forwarding tables", method="tables")
        remark = f"{ON_INFINIBAND}." if instance.topology.protocol == "ib" else ""
        return replace(summary, baselines=[static], remark=remark)
    if outcome.method == "ecmp":
        return summary
    return replace(summary, refined=lambda: _against_ecmp(instance, plan, summary, outcome, flows))


def _scope(instance: FlowSplitting) -> str:
    """Return the words that tell the time of one step from that of a whole collective."""
    steps = sorted({each.step for each in instance.workload.collectives if each.step is not None})
    return f" for step {joined(list(map(str, steps)))} of the collective alone" if steps else ""


def _overview(instance: FlowSplitting, flows: int, outcome: Outcome) -> list[tuple[str, str]]:
    """Return how many flows are split, and whether the links or the servers limit the time."""
    metrics, paths = outcome.metrics, "spread over many paths"
    if metrics["split_flows"] == 0:
        paths = "each on one path"
    elif metrics["parts"] is not None:
        paths = f"sent as {metrics['parts']:,.0f} subflows"
    if instance.view.fabric is not None:
        paths += "; tables list only those that leave their leaf"
    link_time, server_time = metrics["theta"], metrics["nic_time"] or 0.0
    limit = f"the links, such as {metrics['busiest_link']}"
    if server_time * FULL_UTILISATION >= outcome.value:
        limit = "the NICs or the links within servers; more spines would not speed up this plan"
    rows = [("flows", f"{flows:,}, {paths}"), ("bottleneck", limit)]
    if server_time:
        busy = format_percentage(link_time / outcome.value)
        rows.append(("fabric", f"its most loaded link is busy {busy} of the time"))
    return rows


def _against_ecmp(
    instance: FlowSplitting, plan: FlowPlan, summary: Headline, outcome: Outcome, flows: int
) -> Headline:
    """Compare with tuned ECMP, and recommend that instead if the plan gains under 5 %."""
    tuning = tune_queue_pairs(instance)
    if tuning is None:
        return replace(summary, remark="The instance is too large to sample ECMP for comparison.")
    count, time = tuning.count, tuning.times[tuning.count].mean
    name = f"ECMP on average with {counted(count, 'queue pair')} per connection"
    default = format_time(instance, tuning.times[1].mean)
    remark = f"NCCL's default of 1 takes {default}" if count > 1 else "That is NCCL's default"
    if tuning.limit and count == max(tuning.times):
        remark += f" ({tuning.limit})"
    if instance.is_infiniband:
        name = "random static routes on average"
        remark = ON_INFINIBAND
    elif (
        time >= NEGLIGIBLE_RATIO * outcome.value or instance.pin
    ):  # ECMP cannot keep the user's pins.
        if flows <= MAX_TRACED_FLOWS:
            sentence, export = _how_to_load(instance, plan, time)
            remark, summary = remark + sentence, replace(summary, exports=[export])
    else:
        setting = f"Set `NCCL_IB_QPS_PER_CONNECTION={count}`" if count > 1 else "Keep ECMP"
        decision = f"{setting} instead of pinning {counted(flows, 'flow')}"
        summary = replace(
            summary,
            decision=decision,
            outcome="the plan takes {}" + _scope(instance),
            exports=["nccl-env"],
        )
    return replace(summary, baselines=[Baseline(name=name, value=time)], remark=f"{remark}.")


def _how_to_load(instance: FlowSplitting, plan: FlowPlan, ecmp_time: float) -> tuple[str, str]:
    """Return a sentence on how to deploy the plan, to be appended to another, and the export."""
    if not isinstance(plan, FabricPlan) or instance.topology.kind != "leaf_spine":
        return ". Stock NCCL cannot follow the plan; the `nccl-env` export tunes ECMP", "nccl-env"
    try:
        if not len(next_hops(instance.view, plan).conflicts):
            return "", "frr-policy"
    except (CapabilityError, LookupError, ValueError):  # A stored plan may not fit its instance.
        return "", "plan-csv"
    unsplit = replace(instance.view, splitting="whole")
    bound = sum(step.repeat * counting_bound(unsplit, step) for step in unsplit.steps)
    if ecmp_time < NEGLIGIBLE_RATIO * bound:
        return ". Splitting needs `source-ports`; with stock NCCL, use tuned ECMP", "nccl-env"
    advice = ". To load routes, solve with `--set workload.routes=per_target`, which may gain less"
    return advice, "plan-csv"


def _on_graph(instance: FlowSplitting, flows: int, outcome: Outcome) -> Headline:
    view = instance.view
    assert view.network is not None
    is_steady = instance.workload.is_steady
    demands = counted(flows, "demand" if is_steady else "flow")
    if outcome.method == "ecmp":
        decision = f"Route {demands} with ECMP"
    elif outcome.metrics["split_flows"] == 0:
        decision = f"Route {demands} on one path each"
    else:
        decision = f"Route {demands} with multipath splitting"
    # ECMP splits at every node, so it is a baseline only where the plan may do that too.
    if view.splitting == "free":
        baselines = [Baseline(name="ECMP", method="ecmp")]
    else:
        greedy = Baseline(name="greedy least-loaded routing", method="greedy_paths")
        baselines = [greedy] if flows <= MAX_GREEDY_DEMANDS else []
    if view.network.nodes > MAX_BASELINE_NODES:
        baselines = []
    template = "the busiest link takes {}" if view.unit == "s" else "maximum load/capacity {}"
    remark = ""
    if is_steady and outcome.value > FULL_UTILISATION:
        fitting = format_percentage(1 / outcome.value)
        remark = f"The network is overloaded: {fitting} of the demand fits on these paths."
    return Headline(
        decision=decision,
        outcome="maximum link utilisation {}" if is_steady else template,
        is_share=is_steady,
        baselines=baselines,
        comparative=LOWER,
        remark=remark,
        overview=_overview(instance, flows, outcome),
        exports=["plan-csv"],
    )
