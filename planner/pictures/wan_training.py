"""Pictures of training over a slow link: what bandwidth buys, and where a period waits."""

from typing import cast

import numpy as np

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan, family, plan_of
from planner.models.wan_training.ring import on_ring
from planner.models.wan_training.simulation import second_period, timing_of, transfer_seconds
from planner.models.wan_training.utilisation import curve_of
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import GREY, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

PEERS = {"diloco": "DiLoCo", "dp": "data parallel"}


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `period` and `utilisation`, at the bandwidth that is given or else required."""
    instance, plan = cast("WanTraining", instance_of(result)), cast("SchedulePlan", result.plan)
    instance = on_ring(instance, plan)
    bandwidth = cast("float", instance.link.bandwidth or result.value)
    return _period(instance, plan, bandwidth), _utilisation(instance, plan, bandwidth)


@guarded
def _utilisation(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> Picture:
    search, curves = instance.search, {"plan": curve_of(instance, plan)}
    for name, label in PEERS.items():
        curves[label] = curve_of(
            instance, plan_of(family(instance, name)[0], instance.model.layers)
        )
    near = bandwidth * 2.0 ** np.arange(-2, 4)
    ends = min(search.lowest, near[0]), max(search.highest, near[-1])
    points = np.union1d(np.geomspace(*ends, 120), near)
    figure, (axes,) = canvas()
    series = {name: (points, curve(points)) for name, curve in curves.items()}
    charts.lines(axes, series, ("bandwidth", LINK_RATE), ("compute utilisation", SHARE), log="x")
    axes.set_ylim(0, 1.05)
    axes.axhline(1.0, color=GREY, linewidth=1, zorder=1)
    shares = {name: curve(near) for name, curve in curves.items()}
    half, here, twice = shares["plan"][1:4]
    rate = text(bandwidth, LINK_RATE)
    # The published rule names the last point of the grid that misses the target.
    required = "required, rounded down" if search.rule == "published" else "required"
    label = "given" if instance.link.bandwidth else required
    charts.ring(axes, (bandwidth, here), f"{label}: {rate}")
    if instance.target_utilisation is not None:
        charts.limit(axes, instance.target_utilisation, "target")
    caption = (
        f"At {rate} compute utilisation is {text(here, SHARE)}; at half the bandwidth "
        f"{text(half, SHARE)}, at twice the bandwidth {text(twice, SHARE)}."
    )
    table = [
        {"bandwidth": text(each, LINK_RATE)}
        | {name: text(shares[name][at], SHARE) for name in shares}
        for at, each in enumerate(near)
    ]
    return Picture("utilisation", "Compute utilisation by bandwidth", caption, figure, table)


@guarded
def _period(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> Picture:
    transfer = float(transfer_seconds(instance, plan, np.array([bandwidth]))[0])
    if plan.schedule == "co2":
        # Its utilisation is a closed form, not the simulation.
        block, sent = plan.inner_steps * instance.model.step_time, transfer + instance.link.latency
        spans = {
            "compute": [(0.0, block)],
            "wait": [(block, sent)] * (sent > block),
            "send": [(0.0, sent)],
        }
    else:
        spans = second_period(timing_of(instance, plan), transfer)
    kind = np.repeat(np.arange(3), [len(each) for each in spans.values()])
    start, end = np.array([span for each in spans.values() for span in each]).T
    length = float(end[kind < 2].max())
    lanes = ("sites compute", "sites wait", "link sends")
    bars = Timeline(
        lanes=lanes,
        groups=list(spans),
        lane=kind,
        group=kind,
        start=start,
        end=end,
        lane_kind="state",
    )
    figure, (axes,) = canvas(rows=3)
    gantt(axes, bars, window=(0, length))
    seconds = np.bincount(kind, end.clip(0, length) - start.clip(0, length), 3)
    caption = (
        f"Sites synchronise every {counted(plan.inner_steps, 'step')}, in "
        f"{counted(len(plan.send_step), 'fragment')} at {plan.bits:g} bits per parameter. At "
        f"{text(bandwidth, LINK_RATE)} a period takes {text(length, 's')}; each site waits "
        f"{text(seconds[1], 's')}, and the link is busy {text(seconds[2] / length, SHARE)} of it."
    )
    table = [
        {"what": lane, "time": text(each, "s"), "of the period": text(each / length, SHARE)}
        for lane, each in zip(lanes, seconds, strict=True)
    ]
    return Picture("period", "One synchronisation period", caption, figure, table)
