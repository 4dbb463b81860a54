"""Pictures of a placement: loads before and after, copies of the experts, traffic between GPUs."""

from typing import cast

import numpy as np
from matplotlib.figure import Figure

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.timeline import Timeline
from planner.models.expert_placement.costs.exchanges import gpu_loads, link_traffic
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import by_expert
from planner.models.expert_placement.evaluation.violations import malformations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.pictures import charts
from planner.pictures.comparison import baseline_of
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import ORANGE, SKY, canvas, name_axis, text
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.expert_placement.reporting.rivals import baseline_placement, scored_placement

MOST_GPUS = 32
"""Rows of the placement."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `placement`, `traffic` if that is minimised, `load`, and `copies` if any."""
    view, plan = cast("ExpertPlacement", instance_of(result)).view, cast("Placement", result.plan)
    if any(malformations(view, plan)):
        return ()
    placed = plan.by_gpu(view)
    copies = by_expert(placed, view.experts)
    found = [_placement(view, placed, copies)]
    if not view.fields.balances:
        found.append(_traffic(result, view, placed))
    found.append(_load(result, view, plan))
    if copies.max() > 1:
        found.append(_copies(view, copies))
    return tuple(found)


@guarded
def _placement(view: View, placed: IntArray, copies: IntArray) -> Picture:
    """Draw the layer with the most skewed load; `placed` is [L, G, c] and `copies` [L, E]."""
    loads = view.profile.loads
    layer = int((loads.max(axis=1) / np.maximum(loads.sum(axis=1), 1e-300)).argmax())
    slots = placed[layer, :MOST_GPUS]
    gpu, slot = np.nonzero(slots >= 0)
    expert = slots[gpu, slot]
    names = [str(each) for each in view.working[:MOST_GPUS]]
    boxes = Timeline(
        lanes=names,
        groups=("single expert", "replicated expert"),
        lane=gpu,
        group=(copies[layer, expert] > 1).astype(np.int64),
        start=slot - 0.5,
        end=slot + 0.5,
        lane_kind="GPU",
        unit="1",
        labels=[str(each) for each in expert],
    )
    figure, (axes,) = canvas(rows=len(names) + 1)
    gantt(axes, boxes, window=(-0.5, view.slots - 0.5), colours=(SKY, ORANGE))
    name_axis(axes.xaxis, [str(each) for each in range(view.slots)], "expert slot")
    axes.set_ylabel("GPU" if view.gpus <= MOST_GPUS else f"first {MOST_GPUS} of {view.gpus} GPUs")
    axes.grid(visible=False)
    caption = f"The numbers are the experts of MoE layer {layer}"
    if view.layers > 1:
        caption += f", which has the most skewed load of the {view.layers} layers"
    table = [
        {"GPU": name, "experts": ", ".join(map(str, row[row >= 0]))}
        for name, row in zip(names, slots, strict=True)
    ]
    return Picture("placement", "The expert in each slot of each GPU", f"{caption}.", figure, table)


def _gpus(view: View) -> list[str] | None:
    return list(map(str, view.working)) if view.fields.topology.failed_gpus else None


@guarded
def _load(result: Result, view: View, plan: Placement) -> Picture:
    """Draw the loads of the tokens on which the headline compares."""
    earlier, placed, shares = scored_placement(view, plan)
    routing = earlier.evaluation or view.profile
    tokens = {}
    if baseline := baseline_of(result):
        usual, split = baseline_placement(view, earlier, result.method, baseline)
        if view.fields.balances:  # EPLB's own split may differ from that of the instance.
            tokens[baseline.name] = slot_loads(routing.loads, usual, split).sum(axis=2)
        else:
            tokens[baseline.name] = gpu_loads(view, routing, usual, split)
    tokens["plan"] = gpu_loads(view, routing, placed, shares)
    mean = np.maximum(routing.loads.sum(axis=1, keepdims=True) / view.speed.sum(), 1e-300)
    loads = {name: each / view.speed / mean for name, each in tokens.items()}
    matrices = {name: each.T for name, each in loads.items()}
    figure = _side_by_side(
        matrices, ("GPU", _gpus(view)), ("MoE layer", None), "summed load / mean"
    )
    peaks = {name: each.max(axis=1) for name, each in loads.items()}
    caption = (
        f"Each cell is a GPU's load in one layer, summed over the "
        f"{'held-out' if earlier.evaluation else 'planned'} tokens and divided by the mean."
    )
    if view.sums_steps:
        caption += " Single steps are less even than their sum."
    table = [
        {"MoE layer": str(layer)} | {name: f"{each[layer]:.3f}" for name, each in peaks.items()}
        for layer in np.argsort(-peaks["plan"], kind="stable")[:MOST_ROWS]
    ]
    return Picture("load", "GPU load by layer", caption, figure, table)


def _side_by_side(
    matrices: dict[str, FloatArray],
    rows: tuple[str, list[str] | None],
    columns: tuple[str, list[str] | None],
    amount: str,
) -> Figure:
    """Return a heat map under each name, on one scale."""
    values = np.nan_to_num(list(matrices.values()))
    span = (values.min(), values.max())
    figure, panels = canvas(2.9, columns=len(matrices), sharey=True)
    for axes, (name, matrix) in zip(panels, matrices.items(), strict=True):
        key = axes is panels[-1] and panels
        charts.heat_map(axes, matrix, rows, columns, (amount, "1"), span=span, key=key)
        axes.set_title(name)
        axes.label_outer()
    return figure


@guarded
def _copies(view: View, copies: IntArray) -> Picture:
    loads = view.profile.loads
    ranked = np.take_along_axis(copies, np.argsort(-loads, axis=1, kind="stable"), axis=1)
    ranked = ranked[:, : np.flatnonzero(ranked.max(axis=0) > 1)[-1] + 5]
    figure, (axes,) = canvas()
    # As in the answer, an expert's first copy is not a replica.
    most = int(copies.max()) - 1
    columns = ("experts, busiest first", None)
    charts.heat_map(
        axes, ranked - 1, ("MoE layer", None), columns, ("replicas", "1"), span=(0, most)
    )
    caption = "Each cell counts the replicas of an expert: its copies beyond the first."
    order = np.lexsort((-loads.ravel(), -copies.ravel()))[: min(MOST_ROWS, (copies > 1).sum())]
    table = [
        {
            "MoE layer": str(at // view.experts),
            "expert": str(at % view.experts),
            "replicas": str(copies.flat[at] - 1),
            "tokens": text(loads.flat[at]),
        }
        for at in order
    ]
    return Picture("copies", "Expert replicas", caption, figure, table)


@guarded
def _traffic(result: Result, view: View, placed: IntArray) -> Picture:
    def between_gpus(slots: IntArray) -> FloatArray:
        tokens = sum(link_traffic(view, slots, None), np.zeros_like(view.distance))
        return np.where(np.eye(view.gpus), np.nan, tokens)

    planned = between_gpus(placed)
    caption = "Each cell counts the planned tokens that go from one GPU to another, in all layers."
    links = {}
    if baseline := baseline_of(result):
        usual, _ = baseline_placement(view, view, result.method, baseline)
        links[baseline.name] = between_gpus(usual)
    links["plan"] = planned
    figure = _side_by_side(links, ("from GPU", _gpus(view)), ("to GPU", _gpus(view)), "tokens")
    table = [
        {
            "from GPU": str(view.working[at // view.gpus]),
            "to GPU": str(view.working[at % view.gpus]),
        }
        | {name: text(each.flat[at]) for name, each in links.items()}
        for at in np.argsort(-planned, axis=None, kind="stable")[:MOST_ROWS]
        if planned.flat[at] > 0
    ]
    return Picture("traffic", "Token traffic between GPUs", caption, figure, table)
