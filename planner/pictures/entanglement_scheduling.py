"""Pictures of a quantum plan: the network, what demands get, and when qubits are held."""

from contextlib import suppress
from dataclasses import replace
from typing import Any, cast

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.errors import CapabilityError
from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline
from planner.models.entanglement_scheduling.evaluation.allocation import with_allocation
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable, occupation
from planner.models.entanglement_scheduling.evaluation.warnings import link_name
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.reporting.footprint import footprint
from planner.models.entanglement_scheduling.reporting.report import quality_table
from planner.models.entanglement_scheduling.reporting.timeline import timeline
from planner.models.entanglement_scheduling.view import View
from planner.pictures import charts, network
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import (
    BLUE,
    GREY,
    INK,
    ORANGE,
    RED,
    SHARE,
    canvas,
    measure_axis,
    name_axis,
    short,
    text,
)
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_LANES = 24
WINDOW, WINDOW_PROTOCOLS = 200, 12
"""Slots of a chart; in the short slots of a fitted timetable, at least this many protocols."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return a timetable's `schedule`, `demands` if there are any, and `map` unless it is large."""
    instance = cast("EntanglementScheduling", instance_of(result))
    view, plan = instance.view, cast("EntanglementPlan", result.plan)
    found = [_demands(view, plan)] if view.demands else []
    is_timetable = isinstance(plan, EntanglementPlan)
    if is_timetable and (rows := parse_plan(view, plan).rows) is not None and len(rows.held.pool):
        found.insert(0, _schedule(instance, plan, rows))
    if not view.is_rigid and network.has_map(len(view.network.names), len(view.network.ends)):
        found.insert(len(found) if is_timetable else 0, _map(view, plan))
    return tuple(found)


@guarded
def _map(view: View, plan: Plan) -> Picture:
    names, ends, used = view.network.names, view.network.ends, footprint(view, plan)
    carried, place = used.carried(len(ends)), network.layout(len(names), ends)
    label = "admitted pairs/s" if view.demands else "granted requests/h"
    figure, (axes,) = canvas(3.8 if len(names) > 6 else 2.7)
    if len(used.routes) <= network.MOST_ROUTES:
        network.routes(axes, place, ends, [(route.name, route.links) for route in used.routes])
    else:
        network.links(axes, place[ends], carried, carried, (label, "1"))
    network.nodes(
        axes, place, names, used.memories + np.array(view.network.is_end) / 2, used.memories
    )
    busiest = np.argsort(-carried, kind="stable")[:MOST_ROWS]
    table = [{"link": link_name(view, link), label: text(carried[link])} for link in busiest]
    caption = (
        f"The plan has {counted(len(used.routes), 'route')} on {np.count_nonzero(carried):,} of "
        f"{counted(len(ends), 'link')}; the numbers are each node's memories (communication "
        f"qubits), {used.memories.sum():,} in all."
    )
    return Picture("map", "Network, memories and routes", caption, figure, table)


@guarded
def _schedule(instance: EntanglementScheduling, plan: EntanglementPlan, rows: Timetable) -> Picture:
    view = with_allocation(instance.view, rows)
    held, slots = occupation(view, rows), view.hyperperiod
    typical = int(np.median(rows.length)) if view.is_fitted else 0
    total, width = held.sum(axis=0), min(max(WINDOW, WINDOW_PROTOCOLS * typical), slots)
    begin = int(np.convolve(total, np.ones(width), "valid").argmax())
    share = held / np.maximum(view.capacity, 1)[:, None]
    mean, bars = share.mean(axis=1), None
    if held.max(axis=1).sum() <= MOST_LANES:
        with suppress(CapabilityError):
            bars = timeline(instance, plan)
            bars = replace(bars, groups=[view.described(demand) for demand in rows.demand])
            bars = _wrapped(bars, slots)
    lanes = len(bars.lanes) if bars else min(len(np.unique(view.pool_node[mean > 0])), MOST_LANES)
    figure, (axes, *strip) = canvas(
        max(0.2 * lanes + 0.9, 0 if bars else 2), *[0.6] * (slots > width)
    )
    if bars:
        gantt(axes, bars, window=(begin, begin + width))
    else:
        _nodes(axes, view, share, range(begin, begin + width), lanes)
    for overview in strip:
        (most,), (_, step) = charts.binned(total[None].astype(float), 512)
        overview.stairs(most, np.arange(len(most) + 1) * step, fill=True, color=GREY)
        overview.axvspan(begin, begin + width, fill=False, edgecolor=INK, clip_on=False)
        overview.set_xlim(0, slots)
        measure_axis(overview.xaxis, "whole schedule, with the part above framed", "slots", [slots])
        measure_axis(overview.yaxis, "qubits", "1", total)
    order = np.argsort(-mean, kind="stable")
    caption = (
        f"The schedule repeats after {text(slots, 'slots')}. The busiest qubits, "
        f"{short(view.pools[order[0]])}, are in use {text(mean.max(), SHARE)} of the time."
    )
    if not view.is_rigid:
        caption += " C and S are communication and storage qubits."
    table = [
        {
            "qubits": view.pools[pool],
            "count": text(view.capacity[pool]),
            "peak": text(held[pool].max()),
            "occupancy": text(mean[pool], SHARE),
        }
        for pool in order[:12]
    ]
    return Picture("schedule", "Qubit schedule", caption, figure, table)


def _wrapped(bars: Timeline, slots: int) -> Timeline:
    """Return the bars, and once more at the start those that go round the circle."""
    at = np.r_[np.arange(len(bars)), np.flatnonzero(bars.end > slots)]
    shift = slots * (np.arange(len(at)) >= len(bars))
    start, end = bars.start[at] - shift, bars.end[at] - shift
    group, labels = bars.group[at], None
    if "lane" in bars.details and bars.details["lane"].any():
        named = zip(group, bars.details["lane"][at], strict=True)
        labels = [f"{bars.groups[demand]}, lane {lane}" for demand, lane in named]
    return replace(
        bars, lane=bars.lane[at], group=group, start=start, end=end, labels=labels, details={}
    )


def _nodes(axes: Axes, view: View, share: FloatArray, window: range, lanes: int) -> None:
    """Draw a lane for each of the busiest nodes: how much of its fullest pool is held."""
    names = view.network.names
    matrix, mean = np.zeros((len(names), len(window))), np.zeros(len(names))
    np.maximum.at(matrix, view.pool_node, share[:, window.start : window.stop])
    np.maximum.at(mean, view.pool_node, share.mean(axis=1))
    busiest = np.argsort(-mean, kind="stable")[:lanes]
    label = f"{lanes} busiest of {len(names):,} nodes" if lanes < len(names) else "node"
    rows = (label, [names[node] for node in busiest])
    columns = ("time (slots)", [str(slot) for slot in window])
    cells = np.where(matrix > 0, matrix, np.nan)[busiest]
    charts.heat_map(axes, cells, rows, columns, ("peak qubit occupancy", SHARE), span=(0, 1))


@guarded
def _demands(view: View, plan: EntanglementPlan) -> Picture:
    records = cast("list[dict[str, Any]]", quality_table(view, plan))
    records = [each | {"demand": view.described(j)} for j, each in enumerate(records)]
    records.sort(key=lambda each: (each["admitted"], -each["rate"], -(each["delivered_rate"] or 0)))
    keys = ("admitted", "rate", "delivered_rate", "min_fidelity", "fidelity", "fidelity_decohered")
    admitted, asked, achieved, *fidelities = np.array(
        [[r[k] for r in records] for k in keys], float
    )
    attempts = np.array([each["scheduled_rate"] for each in records], float)
    scheduled = np.nansum(attempts)
    is_known = bool(np.isfinite(achieved).any())
    count, at = len(records), np.arange(len(records))
    figure, panels = canvas(rows=min(count, MOST_LANES), columns=1 + is_known, sharey=True)
    size = 1 if count <= MOST_LANES else 0.5
    attempted = "attempts; ideal fidelity" if is_known else "attempts"
    marks = (("requested", "|", INK, 13), (attempted, "o", BLUE, 8), ("predicted", "D", ORANGE, 5))
    for axes, columns in zip(panels, ((asked, attempts, achieved), fidelities), strict=False):
        for values, (label, marker, paint, points) in zip(columns, marks, strict=True):
            if np.isfinite(values).any():
                axes.plot(values, at, marker, color=paint, markersize=size * points, label=label)
        axes.grid(visible=True)
        axes.margins(x=0.08)
    rates = panels[0]
    if not admitted.all():
        rates.plot(
            asked[admitted == 0], at[admitted == 0], "X", c=RED, ms=8 * size, label="rejected"
        )
    both = np.r_[asked, attempts, achieved]
    right = 1.08 * np.nanmax(both)
    rates.set(**({"xscale": "log"} if charts.is_wide(both) else {"xlim": (0, right)}))
    rates.set_ylim(count - 0.5 + count / 100, -0.5 - count / 100)
    measure_axis(rates.xaxis, f"{'attempts or ' if scheduled else ''}pairs per second", "1", both)
    if count <= MOST_LANES:
        name_axis(rates.yaxis, [_with_lanes(each) for each in records])
    else:
        measure_axis(rates.yaxis, "demands", "1", at)
    caption = f"The demands request {text(asked.sum())} pairs/s"
    if scheduled:
        caption += f", and the plan schedules {text(scheduled)} attempts/s"
    table = [
        {
            "demand": _with_lanes(r),
            "admitted": "yes" if r["admitted"] else "no",
            "requested pairs/s": text(r["rate"]),
            **({"attempts/s": text(r["scheduled_rate"])} if scheduled else {}),
        }
        for r in records[:MOST_ROWS]
    ]
    if is_known:
        measure_axis(panels[1].xaxis, "fidelity", "1", fidelities)
        caption += f"; the model predicts that {text(np.nansum(achieved))} pairs/s are delivered"
        if below := int((fidelities[2] < fidelities[0] - 1e-9).sum()):
            caption += (
                f", and decoherence takes {counted(below, 'demand')} below the requested fidelity"
            )
        for row, rate, fidelity in zip(table, achieved, fidelities[2], strict=False):
            row |= {"predicted pairs/s": text(rate), "fidelity": text(fidelity)}
    return Picture("demands", "Rate and fidelity of each demand", f"{caption}.", figure, table)


def _with_lanes(record: dict[str, Any]) -> str:
    name: str = record["demand"]
    return f"{name} ({record['lanes']} lanes)" if (record["lanes"] or 1) > 1 else name
