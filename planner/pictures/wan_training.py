"""Plots of training over a slow link: utilisation by bandwidth, and the waits within one period.

Sites compute on their own, and synchronise once in a *period* of several steps. Compute utilisation
is the share of the time in which they do not wait for the link. The model is sent in groups of
layers, called *fragments*; `plan.send_step` has one entry for each.
"""

from typing import cast

import numpy as np

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan, family, plan_of
from planner.models.wan_training.ring import on_ring
from planner.models.wan_training.simulation import second_period
from planner.models.wan_training.timing import timing_of, transfer_seconds
from planner.models.wan_training.utilisation import curve_of
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import GREY, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

BASELINES = {"diloco": "DiLoCo", "dp": "data parallel"}
"""The published methods that are drawn beside the plan, with their labels."""
TABLE_FACTORS = (0.25, 0.5, 1.0, 2.0, 4.0, 8.0)
"""The bandwidths of the table, as multiples of the plan's."""
CURVE_POINTS = 120
COMPUTE, WAIT, SEND = range(3)
LANES = ("sites compute", "sites wait", "link sends")


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return the plots `period` and `utilisation`; `guarded` replaces one that fails by a note."""
    plan = cast("SchedulePlan", result.plan)

    # If the plan orders the sites in a ring, the link takes the bandwidth of its slowest hop.
    instance = on_ring(cast("WanTraining", instance_of(result)), plan)

    # Without a given bandwidth, the objective is the one that the target utilisation requires.
    bandwidth = cast("float", instance.link.bandwidth or result.value)
    return _period(instance, plan, bandwidth), _utilisation(instance, plan, bandwidth)


@guarded
def _utilisation(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> Picture:
    # Each curve is a function from bandwidths to utilisations.
    curves = {"plan": curve_of(instance, plan)}
    for method, label in BASELINES.items():
        # A method has a variant for each combination of the instance's choices, such as the period.
        first_variant = family(instance, method)[0]
        curves[label] = curve_of(instance, plan_of(first_variant, instance.model.layers))

    # The axis covers the range of the search for a bandwidth, and the bandwidths of the table.
    table_rates = bandwidth * np.array(TABLE_FACTORS)
    lowest = min(instance.search.lowest, table_rates[0])
    highest = max(instance.search.highest, table_rates[-1])
    rates = np.union1d(np.geomspace(lowest, highest, CURVE_POINTS), table_rates)

    figure, (axes,) = canvas()
    series = {name: (rates, curve(rates)) for name, curve in curves.items()}
    charts.lines(axes, series, ("bandwidth", LINK_RATE), ("compute utilisation", SHARE), log="x")
    axes.set_ylim(0, 1.05)
    axes.axhline(1.0, color=GREY, linewidth=1, zorder=1)

    shares = {name: curve(table_rates) for name, curve in curves.items()}
    plan_at_factor = dict(zip(TABLE_FACTORS, shares["plan"], strict=True))
    rate = text(bandwidth, LINK_RATE)
    # Circle the plan's point on its curve.
    charts.ring(axes, (bandwidth, plan_at_factor[1.0]), f"{_bandwidth_label(instance)}: {rate}")
    if instance.target_utilisation is not None:
        charts.limit(axes, instance.target_utilisation, "target")

    caption = (
        f"At {rate} compute utilisation is {text(plan_at_factor[1.0], SHARE)}; at half the "
        f"bandwidth {text(plan_at_factor[0.5], SHARE)}, at twice the bandwidth "
        f"{text(plan_at_factor[2.0], SHARE)}."
    )
    table = [
        {"bandwidth": text(table_rate, LINK_RATE)}
        | {name: text(shares[name][index], SHARE) for name in shares}
        for index, table_rate in enumerate(table_rates)
    ]
    return Picture("utilisation", "Compute utilisation by bandwidth", caption, figure, table)


def _bandwidth_label(instance: WanTraining) -> str:
    if instance.link.bandwidth:
        return "given"
    # The rule `published` follows the Streaming DiLoCo paper: of a grid of bandwidths, it reports
    # the highest that still misses the target utilisation.
    if instance.search.rule == "published":
        return "required, rounded down"
    return "required"


@guarded
def _period(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> Picture:
    """Draw one period as a Gantt chart with the three `LANES`."""
    intervals = _intervals(instance, plan, bandwidth)

    # `lane`, `start` and `end` have one entry per bar.
    lane = np.repeat([COMPUTE, WAIT, SEND], [len(of_lane) for of_lane in intervals.values()])
    start, end = np.array([interval for of_lane in intervals.values() for interval in of_lane]).T
    bars = Timeline(
        lanes=LANES,
        groups=list(intervals),
        lane=lane,
        group=lane,
        start=start,
        end=end,
        lane_kind="state",
    )

    # The sites determine the period. Transfers may reach beyond it, and are cut off.
    period = float(end[lane != SEND].max())
    figure, (axes,) = canvas(rows=len(LANES))
    gantt(axes, bars, window=(0, period))

    durations = end.clip(0, period) - start.clip(0, period)
    seconds = np.bincount(lane, weights=durations, minlength=len(LANES))
    caption = (
        f"Sites synchronise every {counted(plan.inner_steps, 'step')}, in "
        f"{counted(len(plan.send_step), 'fragment')} at {plan.bits:g} bits per parameter. At "
        f"{text(bandwidth, LINK_RATE)} a period takes {text(period, 's')}; each site waits "
        f"{text(seconds[WAIT], 's')}, and the link is busy "
        f"{text(seconds[SEND] / period, SHARE)} of it."
    )
    table = [
        {"what": name, "time": text(time, "s"), "of the period": text(time / period, SHARE)}
        for name, time in zip(LANES, seconds, strict=True)
    ]
    return Picture("period", "One synchronisation period", caption, figure, table)


def _intervals(
    instance: WanTraining, plan: SchedulePlan, bandwidth: float
) -> dict[str, list[tuple[float, float]]]:
    """Return the (start, end) of each bar under `compute`, `wait` and `send`, in this order."""
    # The time to all-reduce the whole model, without latency.
    transfer_time = float(transfer_seconds(instance, plan, np.array([bandwidth]))[0])
    if plan.schedule != "co2":
        # Simulate, and take the first period that needs the results of an earlier one.
        return second_period(timing_of(instance, plan), transfer_time)

    # The schedule CO2 needs no simulation: it sends the whole model while the next period runs.
    compute_end = plan.inner_steps * instance.model.step_time
    send_end = transfer_time + instance.link.latency
    waits = [(compute_end, send_end)] if send_end > compute_end else []
    return {"compute": [(0.0, compute_end)], "wait": waits, "send": [(0.0, send_end)]}
