"""The numbers in the table of a routing's answer: bus bandwidth and total time.

The objective is the transfer time. The total time adds the start-up time, which no routing changes.

ECMP occurs in two forms. A plan for which `uses_ecmp` holds leaves some flows to hashing, and its
objective is a mean over many hashes. The method `ecmp` can instead return the paths of one random
sample. The objective is then that sample's time, and the mean is in `outcome.baselines`.
"""

from dataclasses import replace

from planner.models.base.performance import Figure, Performance
from planner.models.base.readable import counted
from planner.models.flow_splitting.evaluation.startup import bus_bytes, stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan, uses_ecmp
from planner.solvers.flow_splitting.reporting.deployment import sprays_packets
from planner.solvers.flow_splitting.reporting.flow_counts import (
    hashed_subflows,
    local_flow_count,
    pinned_flows,
)
from planner.solvers.headline import Figures, Outcome


def figures(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> Figures:
    """Return the figures of the answer's table: bus bandwidth and total time, where they exist.

    Without either, the table shows the objective. `convert` turns the transfer time of a baseline
    or of the bound into the first figure, and `convert_second` into the second.
    """
    startup = stated_startup(instance, outcome.metrics)  # 0 if it is not worth stating.
    time = mean_transfer_time(plan, outcome) + startup
    total_time = Figure(name="alpha_beta_time", label="total time", value=time, unit="s")
    time_figures = Figures(
        plan=_short_plan(instance, plan, outcome),
        figures=[total_time] if startup else [],
        convert=lambda transfer: transfer + startup,
        counts=_subflow_column(instance, plan, outcome),
    )

    # With sizes in place of rates, load over capacity is a time.
    if outcome.objective == "max_utilisation" and instance.view.unit == "s":
        transfer_time = Figure(name=outcome.objective, label="transfer time", value=time, unit="s")
        return replace(time_figures, figures=[transfer_time])

    # The bus bandwidth is these bytes over the time. Only a single collective has them.
    size = bus_bytes(instance)
    if not size:
        # If demands are rates rather than sizes, the objective is a utilisation, shown in per cent.
        has_rate_demands = instance.workload.is_steady
        return replace(time_figures, is_share=has_rate_demands)

    # The bandwidth is the first figure. `second` names the time from which it is computed: the
    # total time if there is a start-up time, and otherwise the objective.
    second: str | None = outcome.objective
    if startup:
        second = total_time.name
    elif is_ecmp_sample(plan, outcome):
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


def time_figure(performance: Performance) -> Figure:
    """Return the figure in the column of times of the answer's table."""
    is_bandwidth = performance.figure.name == "bus_bandwidth"
    return performance.others[0] if is_bandwidth else performance.figure


def compared_times(performance: Performance) -> dict[str, float]:
    """Return the times that the answer compares, under `plan` and the name of any baseline."""
    figure = time_figure(performance)
    baseline = performance.baseline
    assert figure.value is not None
    if baseline is not None and figure is performance.figure:
        return {"plan": baseline.planned, baseline.name: baseline.value}

    times = {"plan": figure.value}
    if baseline is not None and figure.name in baseline.others:
        times[baseline.name] = baseline.others[figure.name]
    return times


def is_ecmp_sample(plan: FlowPlan, outcome: Outcome) -> bool:
    """Return whether the plan is one random sample of ECMP, whose mean the result has too."""
    return outcome.method == "ecmp" and not uses_ecmp(plan) and bool(outcome.baselines.get("ecmp"))


def mean_transfer_time(plan: FlowPlan, outcome: Outcome) -> float:
    """Return the transfer time; for a sample of ECMP, the mean of all samples."""
    mean = outcome.baselines["ecmp"] if is_ecmp_sample(plan, outcome) else None
    return mean or outcome.value


def _subflow_column(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> dict[str, int]:
    """Count the separately routed subflows; sprayed packets form none."""
    subflows = outcome.metrics.get("parts")
    if not instance.view.fabric or subflows is None or sprays_packets(outcome):
        return {}
    if is_ecmp_sample(plan, outcome):  # A sample merges the subflows that meet on one path.
        return {"subflows": hashed_subflows(instance, outcome.options)}
    return {"subflows": round(subflows) - local_flow_count(instance)}


def _short_plan(instance: FlowSplitting, plan: FlowPlan, outcome: Outcome) -> str:
    """Return the plan in a few words, for a cell of a table."""
    if uses_ecmp(plan):
        pinned = pinned_flows(instance, plan)  # The number of flows that are not left to hashing.
        if pinned:
            return f"{pinned:,} pinned, ECMP for the rest"
        return f"ECMP, {counted(plan.queue_pairs, 'queue pair')}"

    if sprays_packets(outcome):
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
