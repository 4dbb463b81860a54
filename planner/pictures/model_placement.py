"""Plots of a model placement: where the models are, how full the nodes are, and a replay."""

from typing import cast

import numpy as np

from planner.models.base.readable import counted
from planner.models.model_placement.instance import ModelPlacement, View
from planner.models.model_placement.plan import Placement
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, GREY, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_MODELS = 32
"""Rows of the placement; with more models, only some are named."""
MOST_NODES = 8
"""Nodes up to which each has its own bars."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `placement`, `nodes` and `waiting`."""
    view, plan = cast("ModelPlacement", instance_of(result)).view, cast("Placement", result.plan)
    return _placement(view, plan), _nodes(view, plan), _waiting(result, plan)


@guarded
def _placement(view: View, plan: Placement) -> Picture:
    by_rate = np.argsort(-view.rate, kind="stable")
    row = np.argsort(by_rate)[plan.model]
    is_resident = plan.resident > 0
    figure, (axes,) = canvas(rows=min(len(view.models), MOST_MODELS) + 1)
    charts.assignment(
        axes,
        ("models, most requested first", [view.models[at] for at in by_rate]),
        ("node", view.nodes),
        {
            "resident in GPU memory": (row[is_resident], plan.node[is_resident]),
            "loaded on demand": (row[~is_resident], plan.node[~is_resident]),
        },
    )
    traffic = plan.traffic(view)
    when = " at the start, until LRU evicts them" if plan.policy == "lru" else ""
    caption = (
        f"{len(set(plan.model[is_resident])):,} of {counted(len(view.models), 'model')}, with "
        f"{text(float(traffic[is_resident].sum()), SHARE)} of the requests, are resident{when}."
    )
    table = [
        {
            "model": view.models[plan.model[at]],
            "node": view.nodes[plan.node[at]],
            "resident": "yes" if is_resident[at] else "no",
            "share of all requests": text(traffic[at], SHARE),
        }
        for at in np.argsort(-traffic, kind="stable")[:MOST_ROWS]
    ]
    return Picture("placement", "Model placement", caption, figure, table)


@guarded
def _nodes(view: View, plan: Placement) -> Picture:
    full = (plan.used(view) / np.where(view.capacity > 0, view.capacity, np.inf)).T
    named = zip(("GPU memory", "model slots", "host memory", "compute time"), full, strict=True)
    series = {name: row for name, row in named if row.any()} or {"GPU memory": full[0]}
    is_few, scale = len(view.nodes) <= MOST_NODES, ("utilisation", SHARE)
    figure, (axes,) = canvas(rows=len(series) * len(view.nodes) if is_few else None)
    if is_few:
        charts.bars(axes, view.nodes, series, scale)
    else:
        charts.sorted_curves(axes, series, "nodes, each curve sorted", scale)
    charts.capacity(axes, "x" if is_few else "y")
    table = [
        {"node": view.nodes[at]} | {name: text(row[at], SHARE) for name, row in series.items()}
        for at in np.argsort(-full.sum(axis=0), kind="stable")[:10]
    ]
    resource = max(series, key=lambda name: series[name].max())
    caption = (
        f"The tightest limit is the {resource} of {view.nodes[series[resource].argmax()]}, "
        f"at {text(series[resource].max(), SHARE)}."
    )
    return Picture("nodes", "Node utilisation", caption, figure, table)


@guarded
def _waiting(result: Result, plan: Placement) -> Picture:
    """Compare replays only: the objective assumes that a model loaded on demand never stays."""
    own = "lru" if plan.policy == "lru" else "plan"
    rules = {"plan": "residents evicted last", "lru": "LRU", "belady": "Belady (offline)"}
    rules[own] = f"plan: {'LRU' if own == 'lru' else 'evict residents last'}"
    metrics = cast("dict[str, float]", result.metrics)
    waits = {label: metrics[f"{rule}_waiting"] for rule, label in rules.items()}
    scale = ("mean cold-start latency", "s")
    figure, (axes,) = canvas(rows=len(waits))
    colours = [BLUE if rule == own else GREY for rule in rules]
    charts.bars(axes, list(waits), list(waits.values()), scale, colours=colours)
    table = [{"eviction policy": name, scale[0]: text(wait, "s")} for name, wait in waits.items()]
    caption = (
        f"The same {metrics['requests']:,} requests, replayed on this placement under three "
        "eviction policies; Belady's knows all future requests."
    )
    return Picture("waiting", "Cold-start latency by eviction policy", caption, figure, table)
