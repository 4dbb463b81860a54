"""Plots of a neural network split between a device and the cloud: the cut and its latency.

A split is a mask `local` over the graph's nodes, true for those on the device. Node 0 is the input,
which is always there. `view.loads(local)` gives the seconds on the device, the bytes uploaded, the
seconds in the cloud and the bytes downloaded. For each node, `view.device` has its seconds on the
device, and `view.output` the bytes of its output. An uplink of 0 means that the device is offline.
"""

from typing import cast

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import DURATION, LINK_RATE, SIZE
from planner.models.base.readable import counted
from planner.models.network_split.evaluate import SplitPlan, cut_name
from planner.models.network_split.instance import Mask, NetworkSplit, View
from planner.pictures import charts, grids
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.network_split.min_cut import MOST_EDGES, by_bandwidth

CURVE_POINTS = 120
DEFAULT_BANDWIDTH = 1e6
"""The bytes per second around which the curves are drawn if no bandwidth stands out."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `split`, `bandwidth` unless the graph is large, and `times`."""
    instance = cast("NetworkSplit", instance_of(result))
    local = cast("SplitPlan", result.plan).local(instance.view)
    extremes = {
        "all on the device": np.ones_like(local),
        "all in the cloud": np.arange(len(local)) == 0,  # Only the input is local.
    }

    compared = {"plan": local}
    if instance.uplink.bandwidth:
        compared |= extremes
    plots = [_times(instance, compared)]

    # The curves need the best split for every bandwidth, which is sought only in small graphs.
    edge_count = len(instance.view.tail)  # `tail` has the source of each edge.
    if edge_count <= MOST_EDGES:
        plots.insert(0, _bandwidth(instance, local, extremes))
    return _split(instance.view, local), *plots


@guarded
def _split(view: View, local: Mask) -> Picture:
    """Draw each layer in the row of the device or of the cloud."""
    row = np.where(local, 0, 1)
    uploading = view.sent(local)  # The local nodes whose output the cloud reads.
    others = np.setdiff1d(np.arange(len(local)), uploading)

    figure, (axes,) = canvas(rows=4)
    grids.assignment(
        axes,
        ("", ("device", "cloud")),
        ("input and layers, in execution order", view.names),
        # Each kind of mark is given by the rows and the columns of its cells.
        {"runs here": (row[others], others), "output is uploaded": (row[uploading], uploading)},
    )

    # The input does not count as a layer.
    caption = (
        f"The device runs {local.sum() - 1:,} of {counted(len(local) - 1, 'layer')} and uploads "
        f"{text(view.output[uploading].sum(), SIZE)}."
    )
    table = [
        {"uploaded": view.names[node], "size": text(view.output[node], SIZE)} for node in uploading
    ]
    return Picture("split", f"Split: {cut_name(view, local)}", caption, figure, table)


@guarded
def _bandwidth(instance: NetworkSplit, plan: Mask, extremes: dict[str, Mask]) -> Picture:
    """Draw the latency of the best split and of the two `extremes` against the bandwidth."""
    view = instance.view
    given_rate = instance.uplink.bandwidth
    # Pairs of a bandwidth and the best split from there on. The first, from 0, is all local.
    best_splits = by_bandwidth(instance)

    # The curves pass exactly through the given bandwidth, and those where the best split changes.
    breakpoints = [rate for rate, _ in best_splits]
    key_rates = [rate for rate in (given_rate, *breakpoints) if rate] or [DEFAULT_BANDWIDTH]
    grid = np.geomspace(min(key_rates) / 4, max(key_rates) * 4, CURVE_POINTS)
    rates = np.union1d(grid, key_rates)

    def latency(local: Mask) -> FloatArray:
        """Return the seconds that a split takes at each of the `rates`."""
        fixed_time, transferred = instance.latency_line(local)
        return np.asarray(fixed_time + transferred / rates)

    latencies = {"best split": np.min([latency(local) for _, local in best_splits], axis=0)}
    latencies |= {name: latency(local) for name, local in extremes.items()}
    plan_latency = float(np.interp(given_rate, rates, latency(plan)))

    # Uploads take very long on a slow link, so curves end a little above the all-local latency.
    # If that is 0, the axis still needs some height.
    top = 1.3 * max(plan_latency, view.device.sum()) or 1
    series = {name: (rates, np.where(ys <= top, ys, np.nan)) for name, ys in latencies.items()}
    figure, (axes,) = canvas(3.0)
    charts.lines(axes, series, ("uplink bandwidth", LINK_RATE), ("latency", DURATION), log="x")
    axes.set_ylim(0, top)
    if given_rate:
        charts.ring(axes, (given_rate, plan_latency), "plan")

    table = []
    for rate, local in best_splits[:MOST_ROWS]:
        _, uploaded, _, _ = view.loads(local)
        table.append(
            {
                "from": text(rate, LINK_RATE),
                "best split": cut_name(view, local),
                "sent": text(uploaded, SIZE),
            }
        )
    when = "at no bandwidth"
    if len(breakpoints) > 1:
        when = f"from {text(breakpoints[1], LINK_RATE)} upwards"
    caption = f"Offloading to the cloud reduces the latency {when}."
    return Picture("bandwidth", "Latency by uplink bandwidth", caption, figure, table)


@guarded
def _times(instance: NetworkSplit, splits: dict[str, Mask]) -> Picture:
    """Draw the latency of each split as a stacked bar of its parts."""
    # The loads are [splits, 4], and `pace` [4] has the seconds per unit of each load.
    times = np.array([instance.view.loads(local) for local in splits.values()]) * instance.pace
    parts = dict(zip(("device", "upload", "cloud", "download"), times.T, strict=True))
    parts["link latency"] = [
        0.0 if local.all() else instance.uplink.latency for local in splits.values()
    ]

    figure, (axes,) = canvas(rows=len(splits))
    charts.stacked_bars(axes, list(splits), parts, ("latency", DURATION))

    table = [
        {"split": name} | {part: text(seconds[index], DURATION) for part, seconds in parts.items()}
        for index, name in enumerate(splits)
    ]
    caption = f"Planned split: {cut_name(instance.view, splits['plan'])}."
    return Picture("times", "Latency breakdown", caption, figure, table)
