"""The one-sentence summary of a plan, and the baseline that it is compared with.

On a fabric the baseline is its own forwarding tables, or else ECMP with a tuned number of queue
pairs. On a graph without hosts it is ECMP or greedy routing.
"""

from dataclasses import replace

from planner.models.base.performance import Figure
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.caveats import FULL_UTILISATION, format_percentage
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, GraphPlan, uses_ecmp
from planner.models.flow_splitting.timing import bus_bytes, stated_startup
from planner.solvers.flow_splitting.advice import (
    MAX_TRACED_FLOWS,
    ON_INFINIBAND,
    SPRAYING,
    against_ecmp,
    job_rows,
    pinned_flows,
)
from planner.solvers.flow_splitting.baselines import tables
from planner.solvers.flow_splitting.baselines.ecmp import is_hashed
from planner.solvers.flow_splitting.baselines.queue_pairs import (
    format_time,
)
from planner.solvers.flow_splitting.baselines.wan import wan_baselines
from planner.solvers.flow_splitting.upgrades import upgrade_advice
from planner.solvers.formulation import EXTENDED
from planner.solvers.headline import LOWER, Baseline, Figures, Headline, Outcome, joined


def headline(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Headline:
    """Return the routing, and say so if it overloads the network."""
    flows = sum(len(step.traffic) for step in instance.view.steps)
    if not is_hashed(instance.view):
        return _on_graph(instance, plan, flows, outcome)
    is_tuned = outcome.options.get("method") == "ecmp_tuned"
    startup = stated_startup(instance, outcome.metrics)
    summary = Headline(
        decision=_decision(instance, plan, flows, outcome),
        outcome=_outcome_words(instance, plan, outcome, startup),
        overhead=startup,
        details=_time_rows(instance, plan, outcome, startup),
        overview=_overview(instance, plan, flows, outcome),
        exports=["nccl-env" if uses_ecmp(plan) or is_tuned else "plan-csv"],
        needed_exports=["nccl-env"] if uses_ecmp(plan) else [],
    )
    uncompared = replace(summary, details=[*summary.details, *job_rows(instance, outcome)])
    if getattr(instance.topology, "spines", None) == 0:
        return replace(
            uncompared, decision="No flow leaves its leaf, so there are no paths to choose"
        )
    # A failure outdates the fabric's own tables, and then they refuse.
    if (
        outcome.method != "tables"
        and flows <= MAX_TRACED_FLOWS
        and tables.refuses(instance) is None
    ):
        static = Baseline(name="the fabric's forwarding tables", short="tables", method="tables")
        remark = f"{ON_INFINIBAND}." if instance.topology.protocol == "ib" else ""
        return replace(uncompared, baselines=[static], remark=remark)
    if outcome.method == "ecmp":
        return uncompared
    if outcome.options.get(EXTENDED):  # Only exports that pin the paths keep added constraints.
        return replace(summary, exports=["frr-policy", "plan-csv"])
    return replace(uncompared, refined=lambda: against_ecmp(instance, plan, summary, outcome))


def figures(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figures:
    """Return the bus bandwidth of a collective with its start-up, or else the objective."""
    short = _short_plan(instance, plan, outcome)
    startup = stated_startup(instance, outcome.metrics)
    time = _mean_transfer(plan, outcome) + startup
    total = Figure(name="alpha_beta_time", label="total time", value=time, unit="s")
    totals = [total] if startup else []
    if not (size := bus_bytes(instance)):
        return Figures(
            plan=short,
            figures=totals,
            convert=lambda transfer: transfer + startup,
            is_share=instance.workload.is_steady,
        )
    value = size / time
    bus = Figure(name="bus_bandwidth", label="bus bandwidth", value=value, unit="B/s", sense="max")
    return Figures(
        plan=short, figures=[bus, *totals], convert=lambda transfer: size / (transfer + startup)
    )


def _is_one_sample(plan: FlowPlan, outcome: Outcome) -> bool:
    """Return whether the plan is one random sample of ECMP, whose mean the result has too."""
    return outcome.method == "ecmp" and not uses_ecmp(plan) and bool(outcome.baselines.get("ecmp"))


def _mean_transfer(plan: FlowPlan, outcome: Outcome) -> float:
    mean = outcome.baselines["ecmp"] if _is_one_sample(plan, outcome) else None
    return mean or outcome.value


def _short_plan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> str:
    if uses_ecmp(plan):
        pinned = pinned_flows(instance, plan)
        hashed = counted(plan.queue_pairs or 1, "queue pair")
        return f"{pinned:,} pinned, ECMP for the rest" if pinned else f"ECMP, {hashed}"
    if outcome.options.get("method") in SPRAYING:
        return "packet spraying"
    by_split = {None: "multipath", 0: "one path per flow"}
    split = outcome.metrics["split_flows"]
    routing = by_split.get(split) or f"{counted(round(split), 'flow')} split"
    return {"ecmp": "ECMP", "tables": "forwarding tables"}.get(outcome.method, routing)


def _decision(instance: FlowSplitting, plan: FlowPlan, flows: int, outcome: Outcome) -> str:
    split, all_flows = outcome.metrics["split_flows"], counted(flows, "flow")
    if uses_ecmp(plan):
        to_ecmp = f"to ECMP with `NCCL_IB_QPS_PER_CONNECTION={plan.queue_pairs}`"
        if not (pinned := pinned_flows(instance, plan)):
            return f"Leave all flows {to_ecmp}"
        share = f"{pinned:,} of the {len(plan.flow):,} flows between leaves"
        return f"Pin {share}, and leave the rest {to_ecmp}"
    if outcome.method == "ecmp":
        count = outcome.options.get("queue_pairs")
        setting = f" and `NCCL_IB_QPS_PER_CONNECTION={count}`" if count else ""
        scheme = "bandwidth-weighted ECMP" if outcome.options.get("weighted") else "ECMP"
        return f"Hash {all_flows} with {scheme}{setting}"
    if outcome.method == "tables":
        return f"Route {all_flows} by the forwarding tables"
    if outcome.options.get("method") in SPRAYING:
        return f"Spray the packets of {all_flows} over all paths, at best"
    if split is None:
        return f"Spread {all_flows} over {'many paths' if instance.view.network else 'the spines'}"
    if split:
        splits = f"splitting {split:,.0f} into up to {outcome.metrics['max_parts']:.0f} subflows"
        return f"Pin {all_flows} to paths, {splits}"
    return f"Pin {all_flows} to one path each"


def _outcome_words(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, startup: float
) -> str:
    """Return the time with `{}` for its value, what it covers, and the bus bandwidth."""
    time = "{} on average" if uses_ecmp(plan) else "{}"
    if _is_one_sample(plan, outcome):
        mean = format_time(instance, _mean_transfer(plan, outcome) + startup)
        time = f"{mean} on average ({{}} in the stored random sample)"
    words = f"total time {time}" if startup else f"transfer time {time}"
    steps = sorted({each.step for each in instance.workload.collectives if each.step is not None})
    if steps:
        words += f" for step {joined(list(map(str, steps)))} of the collective alone"
    if bus_bytes(instance):
        words += ", bus bandwidth {figure}"
    return words


def _time_rows(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome, startup: float
) -> list[tuple[str, str]]:
    """Return the parts of a total time."""
    if startup:
        transfer = format_time(instance, _mean_transfer(plan, outcome))
        rest = format_time(instance, startup)
        return [("time", f"{transfer} of transfer, and {rest} of start-up under any routing")]
    return []


def _overview(
    instance: FlowSplitting, plan: FlowPlan, flows: int, outcome: Outcome
) -> list[tuple[str, str]]:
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
        rows.append(("fabric", Aside(f"its most loaded link is busy {busy} of the time")))
    if uses_ecmp(plan):
        rows.append(("bound", "assumes perfect splitting, which hashing does not reach"))
    if instance.view.per_target and outcome.method != "ecmp":
        rows.append(("spraying", "a fabric that sprays packets gains nothing from routes"))
    return rows


def _on_graph(instance: FlowSplitting, plan: FlowPlan, flows: int, outcome: Outcome) -> Headline:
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
    template = "the busiest link takes {}" if view.unit == "s" else "maximum load/capacity {}"
    if is_steady:
        template = "maximum link utilisation {}"
    details = []
    if (latency := outcome.metrics.get("mean_latency")) is not None:
        details.append(
            ("latency", f"{format_time(instance, latency)} one way, averaged over the traffic")
        )
    remark = ""
    if is_steady and outcome.value > FULL_UTILISATION:
        assert isinstance(plan, GraphPlan)
        remark, rows = upgrade_advice(instance, plan)
        details += rows
    summary = Headline(
        decision=decision,
        outcome=template,
        details=details,
        is_share=is_steady,
        comparative=LOWER,
        remark=remark,
        overview=_overview(instance, plan, flows, outcome),
        exports=["plan-csv"],
    )
    return replace(summary, refined=lambda: replace(summary, baselines=wan_baselines(view)))
