"""The decision of a routing, its figures, and the baseline that it is compared with.

`headline` writes the words of the answer, such as "Pin 128 flows to one path each", and `figures`
the numbers in its table. Both read the evaluator's metrics from `outcome`.

On a fabric the baseline is its own forwarding tables, or else ECMP with a tuned number of queue
pairs. On a graph without hosts it is ECMP or greedy routing. Baselines that are slow to compute are
deferred to the function `Headline.refined`.

The objective is the transfer time. The total time adds the start-up time, which no routing changes.
A row is a (label, text) below the table. Only `planner explain` shows a text that is an `Aside`.

ECMP occurs in two forms. A plan for which `uses_ecmp` holds leaves some flows to hashing, and its
objective is a mean over many hashes. The method `ecmp` can instead return the paths of one random
sample. The objective is then that sample's time, and the mean is in `outcome.baselines`.
"""

from dataclasses import replace

from planner.models.base.performance import Figure
from planner.models.base.readable import Aside, counted
from planner.models.flow_splitting.costs.nic_time import host_limit
from planner.models.flow_splitting.evaluation.startup import (
    STATED_STARTUP,
    bus_bytes,
    stated_startup,
)
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.input.workload import Limits
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, GraphPlan, uses_ecmp
from planner.models.flow_splitting.reporting.question import counted_flows
from planner.solvers.flow_splitting.baselines import tables
from planner.solvers.flow_splitting.baselines.ecmp import is_hashed
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.baselines.wan import wan_baselines
from planner.solvers.flow_splitting.reporting.advice import (
    MAX_TRACED_FLOWS,
    SPRAYING,
    against_ecmp,
    flow_count,
    local_flow_count,
    on_infiniband,
    pinned_flows,
    routed_flows,
)
from planner.solvers.flow_splitting.reporting.job_times import job_rows
from planner.solvers.flow_splitting.reporting.upgrades import with_upgrades
from planner.solvers.formulation import EXTENDED
from planner.solvers.headline import LOWER, Baseline, Figures, Headline, Outcome, joined


def headline(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Headline:
    """Return the decision, the notes and rows of the answer, and the baseline to compare with."""
    # `is_hashed` is false for aggregate demands on a graph, whose objective is a utilisation.
    if not is_hashed(instance.view):
        return _on_graph(instance, plan, outcome)

    is_tuned = outcome.options.get("method") == "ecmp_tuned"
    summary = Headline(
        decision=_decision(instance, plan, outcome),
        plan_note=_plan_note(instance, plan, outcome),
        bound_note=_bound_note(instance, plan),
        details=_time_rows(instance, plan, outcome),
        overview=_overview(instance, plan, outcome),
        exports=["nccl-env" if uses_ecmp(plan) or is_tuned else "plan-csv"],
        # Flows that are left to ECMP need their queue pairs set, whatever else is exported.
        needed_exports=["nccl-env"] if uses_ecmp(plan) else [],
    )

    # `against_ecmp` starts from `summary`, since it writes its own rows for the jobs.
    with_jobs = replace(summary, details=[*summary.details, *job_rows(instance, outcome)])
    if getattr(instance.topology, "spines", None) == 0:
        decision = "No flow leaves its leaf, so there are no paths to choose"
        return replace(with_jobs, decision=decision)

    # The method `tables` refuses a fabric without tables, or whose tables a failure has outdated.
    can_trace = outcome.method != "tables" and flow_count(instance) <= MAX_TRACED_FLOWS
    if can_trace and tables.refuses(instance) is None:
        static = Baseline(name="the fabric's forwarding tables", short="tables", method="tables")
        compared = replace(with_jobs, baselines=[static])
        return on_infiniband(compared, outcome) if instance.topology.protocol == "ib" else compared

    if outcome.method == "ecmp":  # The plan is the baseline itself.
        return with_jobs

    # `EXTENDED` marks a result for which the user added constraints to the formulation. ECMP would
    # ignore them, so it is no baseline, and only exports that pin the paths are offered.
    if outcome.options.get(EXTENDED):
        return replace(summary, exports=["frr-policy", "plan-csv"])
    return replace(with_jobs, refined=lambda: against_ecmp(instance, plan, summary, outcome))


def figures(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figures:
    """Return the figures of the answer's table: bus bandwidth and total time, where they exist.

    Without either, the table shows the objective. `convert` turns the transfer time of a baseline
    or of the bound into the first figure, and `convert_second` into the second.
    """
    startup = stated_startup(instance, outcome.metrics)
    time = _mean_transfer(plan, outcome) + startup
    total_time = Figure(name="alpha_beta_time", label="total time", value=time, unit="s")
    time_figures = Figures(
        plan=_short_plan(instance, plan, outcome),
        figures=[total_time] if startup else [],
        convert=lambda transfer: transfer + startup,
    )

    # Only a single collective has a bus bandwidth.
    size = bus_bytes(instance)
    if not size:
        return replace(time_figures, is_share=instance.workload.is_steady)

    # The bandwidth is the first figure. The second is the time from which it is computed: the total
    # time if there is a start-up time, and otherwise the objective.
    second: str | None = outcome.objective
    if startup:
        second = total_time.name
    elif _is_one_sample(plan, outcome):
        second = None  # The objective is that of the sample, and the bandwidth is the mean.

    bandwidth = Figure(
        name="bus_bandwidth", label="bus bandwidth", value=size / time, unit="B/s", sense="max"
    )
    return replace(
        time_figures,
        figures=[bandwidth, *time_figures.figures],
        convert=lambda transfer: size / (transfer + startup),
        second=second,
        convert_second=time_figures.convert,
    )


def _is_one_sample(plan: FlowPlan, outcome: Outcome) -> bool:
    """Return whether the plan is one random sample of ECMP, whose mean the result has too."""
    return outcome.method == "ecmp" and not uses_ecmp(plan) and bool(outcome.baselines.get("ecmp"))


def _mean_transfer(plan: FlowPlan, outcome: Outcome) -> float:
    """Return the transfer time; for a sample of ECMP, the mean of all samples."""
    mean = outcome.baselines["ecmp"] if _is_one_sample(plan, outcome) else None
    return mean or outcome.value


def _short_plan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> str:
    """Return the plan in a few words, for a cell of a table."""
    if uses_ecmp(plan):
        pinned = pinned_flows(instance, plan)
        if pinned:
            return f"{pinned:,} pinned, ECMP for the rest"
        return f"ECMP, {counted(plan.queue_pairs, 'queue pair')}"

    if outcome.options.get("method") in SPRAYING:
        return "packet spraying"
    if outcome.method == "ecmp":
        return "ECMP"
    if outcome.method == "tables":
        return "forwarding tables"

    split_flows = outcome.metrics["split_flows"]
    if split_flows is None:  # The plan lists no subflows.
        return "multipath"
    if split_flows == 0:
        return "one path per flow"
    return f"{counted(round(split_flows), 'flow')} split"


def _decision(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> str:
    """Return what to do with the flows, which begins the answer."""
    all_flows = counted_flows(instance)
    if uses_ecmp(plan):
        to_ecmp = f"to ECMP with `NCCL_IB_QPS_PER_CONNECTION={plan.queue_pairs}`"
        pinned = pinned_flows(instance, plan)
        if not pinned:
            return f"Leave all flows {to_ecmp}"
        share = f"{pinned:,} of the {len(plan.flow):,} flows between leaves"
        return f"Pin {share}, and leave the rest {to_ecmp}"

    # The user asked for a baseline.
    if outcome.method == "ecmp" and instance.is_infiniband:
        return f"Leave {all_flows} to random static routes"
    if outcome.method == "ecmp":
        count = outcome.options.get("queue_pairs")
        setting = f" and `NCCL_IB_QPS_PER_CONNECTION={count}`" if count else ""
        scheme = "bandwidth-weighted ECMP" if outcome.options.get("weighted") else "ECMP"
        return f"Hash {all_flows} with {scheme}{setting}"
    if outcome.method == "tables":
        return f"Route {all_flows} by the forwarding tables"
    if outcome.options.get("method") in SPRAYING:
        return f"Spray the packets of {all_flows} over all paths"

    routed = routed_flows(instance)
    split_flows = outcome.metrics["split_flows"]
    if split_flows is None:  # The plan lists no subflows.
        return f"Spread {routed} over {'many paths' if instance.view.network else 'the spines'}"
    if split_flows:
        max_subflows = outcome.metrics["max_parts"]
        subflows = "two" if max_subflows == 2 else f"up to {max_subflows:.0f}"
        splitting = f"splitting {split_flows:,.0f} of them into {subflows} subflows"
        return f"Pin {routed} to paths, {splitting}"
    return f"Pin {routed} to {_one_path(instance)}"


def _one_path(instance: FlowSplitting) -> str:
    return "one path each" if flow_count(instance) > 1 else "one path"


def _plan_note(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> str:
    """Return the note on the plan's row: whether it is a sample or a mean, and what it covers."""
    notes = []

    # The figures are computed from the mean. Without any, the table shows the sample's own time.
    if _is_one_sample(plan, outcome) and not figures(instance, plan, outcome).figures:
        mean = format_time(instance, _mean_transfer(plan, outcome))
        notes.append(f"one random sample; {mean} on average")
    elif _is_one_sample(plan, outcome) or uses_ecmp(plan):
        notes.append("mean of many random hashes")
    elif outcome.options.get("method") in SPRAYING:
        notes.append("if spraying is ideal")

    collectives = instance.workload.collectives
    steps = sorted({collective.step for collective in collectives if collective.step is not None})
    if steps:
        notes.append(f"for step {joined(list(map(str, steps)))} of the collective alone")
    if len(instance.workload.jobs) > 1:
        notes.append("until all jobs are done")
    return "; ".join(notes)


def _bound_note(instance: FlowSplitting, plan: FlowPlan) -> str:
    """Return the note on the bound's row: the restrictions under which the bound holds.

    A baseline need not keep them, and may then beat the bound.
    """
    view = instance.view
    if uses_ecmp(plan):  # Hashed queue pairs spread a flow, so the bound must allow any split.
        return "with perfect splitting"

    restrictions = []
    if view.splitting == "whole":
        restrictions.append("one next hop per target" if view.per_target else "one path per flow")
    if instance.pin:
        restrictions.append("`pin`")
    if instance.limits != Limits():
        restrictions.append("`limits`")
    return f"with {joined(restrictions)}" if restrictions else ""


def _time_rows(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> list[tuple[str, str]]:
    """Return rows for the start-up time, and for a sample's own time if the table has the mean."""
    rows = []
    if startup := stated_startup(instance, outcome.metrics):
        text = f"{format_time(instance, startup)} of the total time, under any routing"
        is_notable = startup > STATED_STARTUP * outcome.value
        rows.append(("start-up", text if is_notable else Aside(text)))

    if _is_one_sample(plan, outcome) and figures(instance, plan, outcome).figures:
        sample = format_time(instance, outcome.value + startup)
        rows.append(("sample", Aside(f"The stored paths are a random sample, and take {sample}.")))
    return rows


def _overview(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> list[tuple[str, str]]:
    """Return the count of subflows, and whether the links or the servers limit the time."""
    view = instance.view
    metrics = outcome.metrics
    rows = []
    if metrics["split_flows"] and metrics["parts"] is not None and not uses_ecmp(plan):
        # The metric also counts the flows within a leaf, each of which is one subflow.
        subflows = metrics["parts"] - local_flow_count(instance)
        rows.append(("subflows", f"{subflows:,.0f} in all, each on one path"))

    # A link can tie as the busiest without limiting the optimum; `explain` names those that do.
    bottleneck = "the links between switches; `planner explain` names them"
    if view.fabric is None:
        bottleneck = f"the links, of which {metrics['busiest_link']} is among the busiest"

    # `FULL_UTILISATION` is 1 plus a tolerance for rounding error.
    is_limited_by_servers = (metrics["nic_time"] or 0.0) * FULL_UTILISATION >= outcome.value
    if is_limited_by_servers:
        remedy = "more spines" if view.fabric else "faster links between switches"
        bottleneck = f"{host_limit(view, view.steps)}; {remedy} would not help"
    rows.append(("bottleneck", bottleneck))

    # A plan with one next hop per target is meant to be loaded into the switches as routes.
    if view.per_target and outcome.method != "ecmp":
        rows.append(("spraying", "if your switches spray packets, you do not need this plan"))
    if view.fabric is not None:
        rows.append(("flows", Aside("Exports list only the flows that leave their leaf.")))
    return rows


def _on_graph(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Headline:
    """Return the headline of demands on a graph, and say so if they overload a link."""
    is_steady = instance.workload.is_steady
    demands = counted_flows(instance)
    if outcome.method == "ecmp":
        decision = f"Route {demands} with ECMP"
    elif outcome.metrics["split_flows"] == 0:
        decision = f"Route {demands} on {_one_path(instance)}"
    else:
        decision = f"Route {demands} with multipath splitting"

    details = []
    if (latency := outcome.metrics.get("mean_latency")) is not None:
        mean = format_time(instance, latency)
        details.append(("latency", f"{mean} one way, averaged over the traffic"))

    summary = Headline(
        decision=decision,
        details=details,
        is_share=is_steady,
        comparative=LOWER,
        gain="the peak link load is {difference} than with {baseline}",
        bound_note=_bound_note(instance, plan),
        overview=_overview(instance, plan, outcome),
        exports=["plan-csv"],
    )
    if is_steady and outcome.value > FULL_UTILISATION:
        assert isinstance(plan, GraphPlan)
        summary = with_upgrades(instance, plan, summary, outcome.bound)
    return replace(
        summary, refined=lambda: replace(summary, baselines=wan_baselines(instance.view))
    )
