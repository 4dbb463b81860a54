"""Pictures of a placement: loads before and after, copies of the experts, traffic between GPUs."""

from typing import cast

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline
from planner.models.expert_placement import costs
from planner.models.expert_placement.evaluate import malformations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.metrics import step_balance
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import ORANGE, SHARE, SKY, canvas, name_axis, text
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_GPUS = 32
"""Rows of the placement."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `placement`, `traffic` if that is minimised, `load`, and `copies` if any."""
    view, plan = cast("ExpertPlacement", instance_of(result)).view, cast("Placement", result.plan)
    if any(malformations(view, plan)):
        return ()
    placed = plan.by_gpu(view)
    copies = costs.by_expert(placed, view.experts)
    return (
        _placement(view, placed, copies),
        *(() if view.fields.balances or result.is_extended else (_traffic(view, placed),)),
        *(() if result.is_extended else (_load(view, plan),)),  # Both draw a baseline.
        *((_copies(view, copies),) if copies.max() > 1 else ()),
    )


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
    which = f", the one of {view.layers} with the most skewed load" if view.layers > 1 else ""
    caption = f"The expert in each slot of MoE layer {layer}{which}."
    table = [
        {"GPU": name, "experts": ", ".join(map(str, row[row >= 0]))}
        for name, row in zip(names, slots, strict=True)
    ]
    return Picture("placement", "Expert placement", caption, figure, table)


def _before(view: View) -> tuple[str, IntArray]:
    if view.current is not None and view.held.any(axis=1).all():
        return "current", view.current
    return "contiguous", contiguous(view)


def _gpus(view: View) -> list[str] | None:
    return list(map(str, view.working)) if view.fields.topology.failed_gpus else None


@guarded
def _load(view: View, plan: Placement) -> Picture:
    (name, before), routing = _before(view), view.evaluation or view.profile
    mean = np.maximum(routing.loads.sum(axis=1, keepdims=True) / view.speed.sum(), 1e-300)
    both = ((before, None), (plan.by_gpu(view), plan.shares))
    loads = np.array([costs.gpu_loads(view, routing, *each) / view.speed / mean for each in both])
    figure, panels = canvas(2.9, columns=2, sharey=True)
    for axes, title, load, (slots, split) in zip(panels, (name, "plan"), loads, both, strict=True):
        charts.heat_map(
            axes,
            load.T,
            ("GPU" if title == name else "", _gpus(view)),
            ("MoE layer", None),
            ("total load / mean", "1"),
            span=(loads.min(), loads.max()),
            key=title != name and panels,
        )
        steps = step_balance(view, slots, costs.shares_of(view, slots, split))
        axes.set_title(f"{title}\nmax / mean per step {steps:.2f}" if view.sums_steps else title)
    old, new = loads.max(axis=2)
    caption = (
        f"On the {'held-out' if view.evaluation else 'profiled'} tokens the busiest GPU of a layer "
        f"has on average {new.mean():.3f} times the mean total load ({name}: {old.mean():.3f})."
    )
    table = [
        {"MoE layer": str(layer), "peak / mean": f"{new[layer]:.3f}", name: f"{old[layer]:.3f}"}
        for layer in np.argsort(-new, kind="stable")[:MOST_ROWS]
    ]
    return Picture("load", "GPU load by layer", caption, figure, table)


@guarded
def _copies(view: View, copies: IntArray) -> Picture:
    loads = view.profile.loads
    ranked = np.take_along_axis(copies, np.argsort(-loads, axis=1, kind="stable"), axis=1)
    ranked = ranked[:, : np.flatnonzero(ranked.max(axis=0) > 1)[-1] + 5]
    figure, (axes,) = canvas()
    columns, most = ("experts, busiest first", None), int(copies.max())
    charts.heat_map(axes, ranked, ("MoE layer", None), columns, ("replicas", "1"), span=(1, most))
    caption = (
        f"Of {counted(copies.size, 'expert')} in all layers {text((copies > 1).mean(), SHARE)} "
        f"have more than one replica, and none has more than {most}."
    )
    order = np.lexsort((-loads.ravel(), -copies.ravel()))[: min(MOST_ROWS, (copies > 1).sum())]
    table = [
        {
            "MoE layer": str(at // view.experts),
            "expert": str(at % view.experts),
            "replicas": str(copies.flat[at]),
            "tokens": text(loads.flat[at]),
        }
        for at in order
    ]
    return Picture("copies", "Expert replicas", caption, figure, table)


@guarded
def _traffic(view: View, placed: IntArray) -> Picture:
    (name, before), none = _before(view), np.zeros_like(view.distance)
    links = np.array([sum(costs.link_traffic(view, each, None), none) for each in (before, placed)])
    links *= 1 - np.eye(view.gpus)
    figure, panels = canvas(2.9, columns=2, sharey=True)
    for axes, title, tokens in zip(panels, (name, "plan"), links, strict=True):
        charts.heat_map(
            axes,
            np.where(np.eye(view.gpus), np.nan, tokens),
            ("from GPU" if title == name else "", _gpus(view)),
            ("to GPU", _gpus(view)),
            ("tokens", "1"),
            span=(0, links.max()),
            key=title != name and panels,
        )
        axes.set_title(title)
    old, new = links
    caption = (
        f"In all layers {text(new.sum())} profiled tokens go from one GPU to another "
        f"({name}: {text(old.sum())})."
    )
    table = [
        {
            "from GPU": str(view.working[at // view.gpus]),
            "to GPU": str(view.working[at % view.gpus]),
            "tokens": text(new.flat[at]),
            name: text(old.flat[at]),
        }
        for at in np.argsort(-new, axis=None, kind="stable")[: min(MOST_ROWS, (new > 0).sum())]
    ]
    return Picture("traffic", "Token traffic between GPUs", caption, figure, table)
