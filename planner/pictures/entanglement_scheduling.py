"""Plots of a quantum network's plan: a map of its routes, and what each demand receives.

A demand requests entangled pairs at a rate and a minimum fidelity. The plan admits or rejects it,
and a timetable schedules attempts for it, of which only some deliver a pair. `qubit_schedule` draws
the timetable itself. `view` holds the instance as arrays, and the unit `"1"` is a plain number.
"""

from typing import Any, NamedTuple, cast

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import FloatArray
from planner.models.base.artefacts import Plan
from planner.models.base.readable import counted
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.warnings import link_name
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.reporting.footprint import footprint
from planner.models.entanglement_scheduling.reporting.report import quality_table
from planner.models.entanglement_scheduling.view import View
from planner.pictures import charts, network
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.qubit_schedule import schedule
from planner.pictures.style import (
    BLUE,
    INK,
    ORANGE,
    RED,
    canvas,
    text,
)
from planner.pictures.ticks import measure_axis, name_axis
from planner.results.instance import instance_of
from planner.results.result import Result

MAX_NAMED_DEMANDS = 24
FIDELITY_TOLERANCE = 1e-9


class _Comparison(NamedTuple):
    """The rates or the fidelities of all demands, with NaN where a value is not known."""

    requested: FloatArray
    planned: FloatArray
    """The scheduled attempts per second, or the fidelity without decoherence."""
    predicted: FloatArray
    """The delivered pairs per second, or the fidelity with decoherence."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return a timetable's `schedule`, `demands` if there are any, and `map` unless it is large."""
    instance = cast("EntanglementScheduling", instance_of(result))
    view = instance.view
    plan = cast("EntanglementPlan", result.plan)
    demand_plots = [_demands(view, plan)] if view.demands else []

    # A rigid workload is a list of tasks, which has no routes to show.
    has_map = not view.is_rigid and network.has_map(len(view.network.names), len(view.network.ends))
    maps = [_map(view, plan)] if has_map else []

    # Despite the cast, the plan may be of another kind, which only reserves or allocates memories.
    has_timetable = isinstance(plan, EntanglementPlan)
    if not has_timetable:
        return (*maps, *demand_plots)

    timetable = parse_plan(view, plan).rows
    if timetable is None or not len(timetable.held.pool):  # It is malformed, or reserves no qubits.
        return (*demand_plots, *maps)
    return (schedule(instance, plan, timetable), *demand_plots, *maps)


@guarded
def _map(view: View, plan: Plan) -> Picture:
    """Draw the network with each node's memories, and with its routes or else its link loads."""
    names, ends = view.network.names, view.network.ends  # `ends` [links, 2] has node numbers.
    used = footprint(view, plan)  # The plan's `routes`, and its `memories` [nodes].
    link_rate = used.carried(len(ends))  # [links]: the total rate of the routes over each link.
    rate_label = "admitted pairs/s" if view.demands else "granted requests/h"

    positions = network.layout(len(names), ends)
    figure, (axes,) = canvas(3.8 if len(names) > 6 else 2.7)
    if len(used.routes) <= network.MAX_ROUTES:
        network.routes(axes, positions, ends, [(route.name, route.links) for route in used.routes])
    else:
        network.links(
            axes, positions[ends], value=link_rate, width=link_rate, amount=(rate_label, "1")
        )

    # Nodes with more memories are labelled first, and end nodes win ties.
    priority = np.where(view.network.is_end, 0.5, 0.0) + used.memories
    network.nodes(axes, positions, names, priority=priority.astype(float), counts=used.memories)

    busiest = np.argsort(-link_rate, kind="stable")[:MOST_ROWS]
    table = [{"link": link_name(view, link), rate_label: text(link_rate[link])} for link in busiest]
    caption = (
        f"The plan has {counted(len(used.routes), 'route')} on {np.count_nonzero(link_rate):,} of "
        f"{counted(len(ends), 'link')}; the numbers are each node's memories (communication "
        f"qubits), {used.memories.sum():,} in all."
    )
    return Picture("map", "Network, memories and routes", caption, figure, table)


@guarded
def _demands(view: View, plan: EntanglementPlan) -> Picture:
    """Draw a row per demand with its rates, and with its fidelities if deliveries are predicted."""
    records = _sorted_records(view, plan)

    def column(key: str) -> FloatArray:
        return np.array([record[key] for record in records], float)

    rates = _Comparison(
        requested=column("rate"),
        planned=column("scheduled_rate"),
        predicted=column("delivered_rate"),
    )
    fidelities = _Comparison(
        requested=column("min_fidelity"),
        planned=column("fidelity"),
        predicted=column("fidelity_decohered"),
    )
    has_predictions = bool(np.isfinite(rates.predicted).any())

    row_count = min(len(records), MAX_NAMED_DEMANDS)
    figure, panels = canvas(rows=row_count, columns=2 if has_predictions else 1, sharey=True)
    rate_panel = panels[0]
    # Both panels share one legend.
    planned_label = "attempts; ideal fidelity" if has_predictions else "attempts"
    _draw_comparison(rate_panel, rates, planned_label)
    if has_predictions:
        _draw_comparison(panels[1], fidelities, planned_label)
        measure_axis(panels[1].xaxis, "fidelity", "1", fidelities)

    rejected = np.flatnonzero(column("admitted") == 0)
    if len(rejected):
        size = 8 * _marker_scale(len(records))
        rate_panel.plot(rates.requested[rejected], rejected, "X", c=RED, ms=size, label="rejected")
    _set_rate_axes(rate_panel, rates, [_demand_name(record) for record in records])

    caption = _caption(rates, fidelities, has_predictions=has_predictions)
    table = _table(records, has_attempts=_has_attempts(rates), has_predictions=has_predictions)
    return Picture("demands", "Rate and fidelity of each demand", caption, figure, table)


def _table(
    records: list[dict[str, Any]], *, has_attempts: bool, has_predictions: bool
) -> list[dict[str, str]]:
    table = []
    for record in records[:MOST_ROWS]:
        row = {
            "demand": _demand_name(record),
            "admitted": "yes" if record["admitted"] else "no",
            "requested pairs/s": text(record["rate"]),
        }
        if has_attempts:
            row["attempts/s"] = text(record["scheduled_rate"])
        if has_predictions:
            row["predicted pairs/s"] = text(record["delivered_rate"])
            row["fidelity"] = text(record["fidelity_decohered"])
        table.append(row)
    return table


def _sorted_records(view: View, plan: EntanglementPlan) -> list[dict[str, Any]]:
    """Return a record per demand: the rejected first, then by requested and delivered rate.

    `rate` and `min_fidelity` are what a demand requests. A value that is not known is `None`.
    """
    records = cast("list[dict[str, Any]]", quality_table(view, plan))
    named = [record | {"demand": view.described(index)} for index, record in enumerate(records)]
    return sorted(
        named,
        key=lambda record: (record["admitted"], -record["rate"], -(record["delivered_rate"] or 0)),
    )


def _demand_name(record: dict[str, Any]) -> str:
    """Return a demand's name, with its number of parallel attempts (lanes) if it has several."""
    name: str = record["demand"]
    return f"{name} ({record['lanes']} lanes)" if (record["lanes"] or 1) > 1 else name


def _has_attempts(rates: _Comparison) -> bool:
    return bool(np.nansum(rates.planned))


def _marker_scale(demand_count: int) -> float:
    return 1 if demand_count <= MAX_NAMED_DEMANDS else 0.5


def _draw_comparison(axes: Axes, values: _Comparison, planned_label: str) -> None:
    """Mark the three values of each demand in its row."""
    rows = np.arange(len(values.requested))
    scale = _marker_scale(len(rows))
    for xs, label, marker, paint, size in (
        (values.requested, "requested", "|", INK, 13),
        (values.planned, planned_label, "o", BLUE, 8),
        (values.predicted, "predicted", "D", ORANGE, 5),
    ):
        if np.isfinite(xs).any():
            axes.plot(xs, rows, marker, color=paint, markersize=scale * size, label=label)
    axes.grid(visible=True)
    axes.margins(x=0.08)


def _set_rate_axes(axes: Axes, rates: _Comparison, names: list[str]) -> None:
    all_rates = np.concatenate(rates)
    if charts.is_wide(all_rates):  # The largest rate is many times the smallest.
        axes.set(xscale="log")
    else:
        axes.set(xlim=(0, 1.08 * np.nanmax(all_rates)))
    label = "attempts or pairs per second" if _has_attempts(rates) else "pairs per second"
    measure_axis(axes.xaxis, label, "1", all_rates)

    count = len(names)
    axes.set_ylim(count - 0.5 + count / 100, -0.5 - count / 100)  # The first row is at the top.
    if count <= MAX_NAMED_DEMANDS:
        name_axis(axes.yaxis, names)
    else:
        measure_axis(axes.yaxis, "demands", "1", np.arange(count))


def _caption(rates: _Comparison, fidelities: _Comparison, *, has_predictions: bool) -> str:
    caption = f"The demands request {text(rates.requested.sum())} pairs/s"
    if _has_attempts(rates):
        caption += f", and the plan schedules {text(np.nansum(rates.planned))} attempts/s"

    if has_predictions:
        delivered = text(np.nansum(rates.predicted))
        caption += f"; the model predicts that {delivered} pairs/s are delivered"
        is_too_low = fidelities.predicted < fidelities.requested - FIDELITY_TOLERANCE
        if is_too_low.any():
            demands = counted(int(is_too_low.sum()), "demand")
            caption += f", and decoherence takes {demands} below the requested fidelity"
    return f"{caption}."
