"""Pictures of gossip: which links average how often, and how fast the error falls."""

import math
from collections.abc import Mapping
from typing import Any, cast

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.readable import counted
from planner.models.gossip_rates import evaluate
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.pictures import charts, network
from planner.pictures.comparison import baseline_of
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import BLUE, GREY, RED, SHARE, canvas, measure_axis, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.gossip_rates.baselines.rules import equal_plan, metropolis_plan

GOAL = 1e-6
"""Squared error, of that at the start, at which the curves end."""
RULES = {"uniform": equal_plan, "metropolis": metropolis_plan}
"""The rates of the asynchronous baselines, by method."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `map` (after `rates` if it names no nodes), `rates`, and `error` where it falls."""
    instance, plan = cast("GossipRates", instance_of(result)), cast("GossipPlan", result.plan)
    view = instance.view
    rate = _link_rates(view, plan)
    if not rate.any():
        return ()
    dropped = np.isin(np.arange(view.edges), getattr(plan, "dropped", []))
    scale = ("weight", "1") if view.objective in SYNCHRONOUS else ("rate", view.unit)
    found = [_rates(result, view, rate, dropped, scale)]
    if network.has_map(view.nodes, view.edges):
        position = 0 if view.nodes <= network.MOST_NAMED_NODES else 1
        found.insert(position, _map(instance, rate, dropped, scale))
    if error := _error(instance, result):
        found.append(error)
    return tuple(found)


def _link_rates(view: NetworkView, plan: GossipPlan) -> FloatArray:
    return matching_rates(view, plan) if isinstance(plan, MatchingPlan) else plan.rate


@guarded
def _map(instance: GossipRates, rate: FloatArray, dropped: Any, scale: charts.Scale) -> Picture:
    view, names = instance.view, instance.topology.names()
    # Among very many candidates only the links in use give the network a shape.
    seen = (rate != 0) | (view.edges <= 5 * view.nodes)
    place, kept = network.layout(view.nodes, view.ends[seen]), seen & ~dropped
    figure, (axes,) = canvas(3.8 if view.nodes > 10 else 2.7)
    network.links(axes, place[view.ends[kept]], rate[kept], abs(rate[kept]), scale)
    network.mark(axes, place[view.ends[seen & dropped]], color=BLUE, ls="--", lw=1, label="dropped")
    weight = np.bincount(view.ends.ravel(), np.repeat(rate, 2), view.nodes).astype(float)
    network.nodes(axes, place, names, weight)
    table = [
        {
            "link": " - ".join(names[end] for end in view.ends[edge].tolist()),
            scale[0]: text(rate[edge], scale[1]),
        }
        for edge in np.argsort(-rate, kind="stable")[:12]
    ]
    caption = f"The wider a link, the higher its {scale[0]}."
    return Picture("map", f"Gossip {scale[0]} of each link", caption, figure, table)


@guarded
def _rates(
    result: Result, view: NetworkView, rate: FloatArray, dropped: Any, scale: charts.Scale
) -> Picture:
    used = abs(rate) > 1e-6 * abs(rate).max()
    counts = {"in use": used.sum(), "unused": (~used & ~dropped).sum(), "dropped": dropped.sum()}
    figure, (curve, histogram) = canvas(2.4, columns=2, sharey=True, width_ratios=(3, 1))
    series = {"plan": rate}
    if (baseline := baseline_of(result)) and baseline.method in RULES:
        usual = RULES[baseline.method](view)
        series[baseline.name] = _link_rates(view, usual)
    charts.sorted_curves(curve, series, "links, sorted", scale)
    begin = int((used & (rate > 0)).sum())
    for name, paint in (("unused", GREY), ("dropped", RED)):
        if count := int(counts[name]):
            curve.axvspan(
                begin, begin + count, color=paint, alpha=0.3, lw=0, label=f"{count:,} {name}"
            )
            begin += count
    heights, edges = np.histogram(rate, 24, (min(rate.min(), 0), max(rate.max(), 0)))
    if charts.is_wide([np.median(rate), rate.max()]) and rate.min() > 0:
        curve.set(ylim=(rate[used].min() / 2, 2 * rate.max()), yscale="log")
        measure_axis(curve.yaxis, *scale, rate[used])
        heights, edges = np.histogram(np.log(rate[used]), 24)
        edges = np.exp(edges)
    histogram.stairs(heights, edges, orientation="horizontal", fill=True, color=BLUE)
    measure_axis(histogram.xaxis, "links", "1", heights)
    tenth = math.ceil(len(rate) / 10)
    share = np.sort(abs(rate))[-tenth:].sum() / abs(rate).sum()
    caption = (
        f"Of the total {scale[0]}, {text(share, SHARE)} is on the top {counted(tenth, 'link')}."
    )
    table = [{"links": name, "number": text(count)} for name, count in counts.items()]
    return Picture("rates", f"Gossip {scale[0]}s of the links, sorted", caption, figure, table)


@guarded
def _error(instance: GossipRates, result: Result) -> Picture | None:
    view = instance.view
    is_synchronous = view.objective in SYNCHRONOUS
    key = "rounds_to_1e-6" if is_synchronous else "consensus_time"
    metrics: Mapping[str, Any] = result.metrics
    if key not in metrics:  # A result of an earlier version.
        metrics = evaluate(instance, cast("GossipPlan", result.plan)).metrics
    if not metrics.get(key):
        return None
    needed: dict[str, Any] = {"plan": metrics[key]}
    baseline = baseline_of(result)
    if baseline and is_synchronous:
        needed[baseline.name] = metrics["metropolis_rounds"]
    elif baseline and baseline.method in RULES:
        usual = evaluate(instance, RULES[baseline.method](view))
        if usual.metrics.get(key):
            needed[baseline.name] = usual.metrics[key]
    time_unit = "s" if view.unit == "1/s" else "time units"
    x = ("time", "rounds" if is_synchronous else time_unit)
    figure, (axes,) = canvas(2.3)
    series = {name: ([0, each], [1, GOAL]) for name, each in needed.items()}
    charts.lines(axes, series, x, ("relative squared error", "1"), log="y")
    axes.yaxis.set_major_formatter(lambda value, _: f"1e{math.log10(value):.0f}".removesuffix("e0"))
    kind = "accelerated" if view.objective in ACCELERATED else "plain"
    basis = f"At the guaranteed convergence rate of {kind} gossip"
    start = "From random states" if is_synchronous else basis
    caption = f"{start}, the squared error falls until the workers agree, at a millionth."
    table = [{"rates": name, "to agree": text(each, x[1])} for name, each in needed.items()]
    return Picture("error", "Convergence of the consensus error", caption, figure, table)
