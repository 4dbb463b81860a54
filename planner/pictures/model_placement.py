"""Plots of a model placement: where the models are, how full the nodes are, and a replay.

A plan has the arrays `model`, `node` and `resident`, each with one entry per replica. The first two
are indices into the names `view.models` and `view.nodes`. A *resident* replica is kept in GPU
memory, and any other is loaded on demand, which delays its request. If the plan's `policy` is
`lru`, the resident replicas are only the initial state of an LRU cache.
"""

from typing import cast

import numpy as np

from planner.models.base.readable import counted
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement
from planner.models.model_placement.view import View
from planner.pictures import charts, grids
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, GREY, SHARE, canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MAX_NAMED_MODELS = 32
"""With more models the figure grows no taller, and only some are named."""
MAX_BAR_GROUPS = 8
"""With more nodes, their utilisations are drawn as sorted curves."""
TABLE_NODES = 10
RESOURCES = ("GPU memory", "model slots", "host memory", "compute time")
"""The columns of `view.capacity` and of `plan.used`, which are both [nodes, resources]."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `placement`, `nodes` and `waiting`."""
    view = cast("ModelPlacement", instance_of(result)).view
    plan = cast("Placement", result.plan)
    return _placement(view, plan), _nodes(view, plan), _waiting(result, plan)


@guarded
def _placement(view: View, plan: Placement) -> Picture:
    """Draw a grid of models and nodes, with a mark for each replica."""
    models_by_rate = np.argsort(-view.rate, kind="stable")  # `rate` is requests per second.
    row_of_model = np.argsort(models_by_rate)  # The inverse permutation.
    row = row_of_model[plan.model]  # [replicas]
    is_resident = plan.resident > 0

    figure, (axes,) = canvas(rows=min(len(view.models), MAX_NAMED_MODELS) + 1)
    grids.assignment(
        axes,
        ("models, most requested first", [view.models[model] for model in models_by_rate]),
        ("node", view.nodes),
        {
            "resident in GPU memory": (row[is_resident], plan.node[is_resident]),
            "loaded on demand": (row[~is_resident], plan.node[~is_resident]),
        },
    )

    traffic = plan.traffic(view)  # Each replica's share of all requests.
    caption = (
        f"{len(set(plan.model[is_resident])):,} of {counted(len(view.models), 'model')}, with "
        f"{text(float(traffic[is_resident].sum()), SHARE)} of the requests, are resident"
    )
    if plan.policy == "lru":
        caption += " at the start, until LRU evicts them"
    table = [
        {
            "model": view.models[plan.model[replica]],
            "node": view.nodes[plan.node[replica]],
            "resident": "yes" if is_resident[replica] else "no",
            "share of all requests": text(traffic[replica], SHARE),
        }
        for replica in np.argsort(-traffic, kind="stable")[:MOST_ROWS]
    ]
    return Picture("placement", "Model placement", f"{caption}.", figure, table)


@guarded
def _nodes(view: View, plan: Placement) -> Picture:
    """Draw each node's utilisation of the resources that are in use."""
    capacity = np.where(view.capacity > 0, view.capacity, np.inf)  # Avoids a division by zero.
    utilisation = (plan.used(view) / capacity).T  # [resources, nodes]
    by_resource = dict(zip(RESOURCES, utilisation, strict=True))
    series = {name: shares for name, shares in by_resource.items() if shares.any()}
    if not series:
        series = {"GPU memory": by_resource["GPU memory"]}

    scale = ("utilisation", SHARE)
    if len(view.nodes) <= MAX_BAR_GROUPS:
        figure, (axes,) = canvas(rows=len(series) * len(view.nodes))
        charts.bars(axes, view.nodes, series, scale)
        charts.capacity(axes, "x")
    else:
        figure, (axes,) = canvas()
        charts.sorted_curves(axes, series, "nodes, each curve sorted", scale)
        charts.capacity(axes, "y")

    table = [
        {"node": view.nodes[node]}
        | {name: text(shares[node], SHARE) for name, shares in series.items()}
        for node in np.argsort(-utilisation.sum(axis=0), kind="stable")[:TABLE_NODES]
    ]
    tightest = max(series, key=lambda name: series[name].max())
    caption = (
        f"The tightest limit is the {tightest} of {view.nodes[series[tightest].argmax()]}, "
        f"at {text(series[tightest].max(), SHARE)}."
    )
    return Picture("nodes", "Node utilisation", caption, figure, table)


@guarded
def _waiting(result: Result, plan: Placement) -> Picture:
    """Draw the mean wait for a model in replays of the requests under three eviction policies.

    The objective is not comparable with these replays, and so is not drawn: it assumes that a model
    loaded on demand is dropped again after its request.
    """
    # The result has a metric `<policy>_waiting` for each key. The policy called `plan` evicts the
    # resident replicas last, and is the one in use unless the plan asks for LRU.
    labels = {"plan": "residents evicted last", "lru": "LRU", "belady": "Belady (offline)"}
    if plan.policy == "lru":
        chosen = "lru"
        labels[chosen] = "plan: LRU"
    else:
        chosen = "plan"
        labels[chosen] = "plan: evict residents last"
    metrics = cast("dict[str, float]", result.metrics)
    waits = {label: metrics[f"{policy}_waiting"] for policy, label in labels.items()}

    quantity = "mean cold-start latency"
    figure, (axes,) = canvas(rows=len(waits))
    colours = [BLUE if policy == chosen else GREY for policy in labels]
    charts.bars(axes, list(waits), list(waits.values()), (quantity, "s"), colours=colours)

    table = [{"eviction policy": name, quantity: text(wait, "s")} for name, wait in waits.items()]
    caption = (
        f"The same {metrics['requests']:,} requests, replayed on this placement under three "
        "eviction policies; Belady's knows all future requests."
    )
    return Picture("waiting", "Cold-start latency by eviction policy", caption, figure, table)
