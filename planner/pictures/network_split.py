"""Pictures of a split: where its time goes, and which cut is best at which bandwidth."""

from typing import cast

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import DURATION, LINK_RATE, SIZE
from planner.models.base.readable import counted
from planner.models.network_split.evaluate import SplitPlan, cut_name
from planner.models.network_split.instance import Mask, NetworkSplit, View
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.network_split.min_cut import MOST_EDGES, by_bandwidth


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `split`, `bandwidth` unless the graph is large, and `times`."""
    instance = cast("NetworkSplit", instance_of(result))
    local = cast("SplitPlan", result.plan).local(instance.view)
    ends = {"all on the device": local | True, "all in the cloud": np.arange(len(local)) == 0}
    times = _times(instance, {"plan": local} | (ends if instance.uplink.bandwidth else {}))
    is_small = len(instance.view.tail) <= MOST_EDGES
    bandwidth = (_bandwidth(instance, local, ends),) if is_small else ()
    return _split(instance.view, local), *bandwidth, times


@guarded
def _split(view: View, local: Mask) -> Picture:
    side, sent = (~local).astype(np.int64), view.sent(local)
    others = np.setdiff1d(np.arange(len(local)), sent)
    figure, (axes,) = canvas(rows=4)
    charts.assignment(
        axes,
        ("", ("device", "cloud")),
        ("input and layers, in execution order", view.names),
        {"runs here": (side[others], others), "output is uploaded": (side[sent], sent)},
    )
    caption = (
        f"The device runs {local.sum() - 1:,} of {counted(len(local) - 1, 'layer')} and uploads "
        f"{text(view.output[sent].sum(), SIZE)}."
    )
    table = [{"uploaded": view.names[at], "size": text(view.output[at], SIZE)} for at in sent]
    return Picture("split", f"Split: {cut_name(view, local)}", caption, figure, table)


@guarded
def _bandwidth(instance: NetworkSplit, plan: Mask, ends: dict[str, Mask]) -> Picture:
    view, today, cuts = instance.view, instance.uplink.bandwidth, by_bandwidth(instance)
    marks = [rate for rate in (today, *(rate for rate, _ in cuts)) if rate] or [1e6]
    rates = np.union1d(np.geomspace(min(marks) / 4, max(marks) * 4, 120), marks)

    def latency(local: Mask) -> FloatArray:
        device, sent, cloud = view.loads(local)
        return np.asarray(device + sent / rates + cloud + instance.uplink.latency * ~local.all())

    series = {"best split": np.min([latency(local) for _, local in cuts], axis=0)}
    series |= {name: latency(local) for name, local in ends.items()}
    now = float(np.interp(today, rates, latency(plan)))
    top = 1.3 * max(now, view.device.sum()) or 1
    shown = {name: (rates, np.where(ys <= top, ys, np.nan)) for name, ys in series.items()}
    figure, (axes,) = canvas(3.0)
    charts.lines(axes, shown, ("uplink bandwidth", LINK_RATE), ("latency", DURATION), log="x")
    axes.set_ylim(0, top)
    if today:
        charts.ring(axes, (today, now), "plan")
    table = [
        {"from": text(rate, LINK_RATE), "best split": cut_name(view, local)}
        | {"sent": text(view.loads(local)[1], SIZE)}
        for rate, local in cuts[:MOST_ROWS]
    ]
    when = f"from {table[1]['from']} upwards" if len(cuts) > 1 else "at no bandwidth"
    caption = f"Offloading to the cloud reduces the latency {when}."
    return Picture("bandwidth", "Latency by uplink bandwidth", caption, figure, table)


@guarded
def _times(instance: NetworkSplit, splits: dict[str, Mask]) -> Picture:
    times = np.array([instance.view.loads(local) for local in splits.values()]) * instance.pace
    parts = dict(zip(("device", "link", "cloud"), times.T, strict=True))
    parts["link latency"] = [instance.uplink.latency * ~local.all() for local in splits.values()]
    figure, (axes,) = canvas(rows=len(splits))
    charts.stacked_bars(axes, list(splits), parts, ("latency", DURATION))
    table = [
        {"split": name} | {part: text(each[at], DURATION) for part, each in parts.items()}
        for at, name in enumerate(splits)
    ]
    caption = f"Planned split: {cut_name(instance.view, splits['plan'])}."
    return Picture("times", "Latency breakdown", caption, figure, table)
