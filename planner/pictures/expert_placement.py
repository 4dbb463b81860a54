"""Plots of an expert placement: the slots of each GPU, loads, replicas, and traffic between GPUs.

`placed` [layers, GPUs, slots] is the expert in each slot, or -1 if the slot is empty. `copies`
[layers, experts] counts the slots of each expert. `view.profile` is the routing that was planned
on, and its `loads` [layers, experts] are tokens. Loads and traffic are drawn beside the baseline's.

Arrays leave out failed GPUs; `view.working` [GPUs] has the original number of each remaining one.
The objective is either a peak load (`view.fields.balances`) or the traffic between GPUs.
"""

from typing import cast

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.timeline import Timeline
from planner.models.expert_placement.costs.exchanges import gpu_loads, link_traffic
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.evaluation.violations import malformations
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.pictures import charts
from planner.pictures.comparison import baseline_of
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import ORANGE, SKY, canvas, text
from planner.pictures.ticks import name_axis
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.solvers.expert_placement.common.scores import scored_placement
from planner.solvers.expert_placement.reporting.rivals import baseline_placement

MAX_GPUS = 32
"""The most GPUs whose slots are drawn."""
UNREPLICATED_COLUMNS = 4
"""The experts that the plot of replicas shows after the last replicated one."""
_TINY = 1e-300
"""Replaces a divisor of zero in a layer without tokens."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `placement`, `traffic` if that is minimised, `load`, and `copies` if any."""
    view = cast("ExpertPlacement", instance_of(result)).view
    plan = cast("Placement", result.plan)
    if any(malformations(view, plan)):
        return ()
    placed = plan.by_gpu(view)
    copies = sum_by_expert(placed, view.experts)

    plots = [_placement(view, placed, copies)]
    minimises_traffic = not view.fields.balances
    if minimises_traffic:
        plots.append(_traffic(result, view, placed))
    plots.append(_load(result, view, plan))
    if copies.max() > 1:
        plots.append(_copies(view, copies))
    return tuple(plots)


@guarded
def _placement(view: View, placed: IntArray, copies: IntArray) -> Picture:
    """Draw the slots of the layer whose busiest expert has the largest share of the tokens."""
    loads = view.profile.loads
    busiest_share = loads.max(axis=1) / np.maximum(loads.sum(axis=1), _TINY)
    layer = int(busiest_share.argmax())
    experts_by_gpu = placed[layer, :MAX_GPUS]
    gpu_names = [str(gpu) for gpu in view.working[:MAX_GPUS]]

    # The boxes are drawn as a Gantt chart, with slots in the place of time.
    gpu, slot = np.nonzero(experts_by_gpu >= 0)
    expert = experts_by_gpu[gpu, slot]
    boxes = Timeline(
        lanes=gpu_names,
        groups=("single expert", "replicated expert"),
        lane=gpu,
        group=np.where(copies[layer, expert] > 1, 1, 0),
        start=slot - 0.5,
        end=slot + 0.5,
        lane_kind="GPU",
        unit="1",
        labels=list(map(str, expert)),
    )

    figure, (axes,) = canvas(rows=len(gpu_names) + 1)
    gantt(axes, boxes, window=(-0.5, view.slots - 0.5), colours=(SKY, ORANGE))
    name_axis(axes.xaxis, list(map(str, range(view.slots))), "expert slot")
    axes.set_ylabel("GPU" if view.gpus <= MAX_GPUS else f"first {MAX_GPUS} of {view.gpus} GPUs")
    axes.grid(visible=False)

    caption = f"The numbers are the experts of MoE layer {layer}"
    if view.layers > 1:
        caption += f", which has the most skewed load of the {view.layers} layers"
    table = [
        {"GPU": name, "experts": ", ".join(map(str, experts[experts >= 0]))}
        for name, experts in zip(gpu_names, experts_by_gpu, strict=True)
    ]
    return Picture("placement", "The expert in each slot of each GPU", f"{caption}.", figure, table)


def _relative_loads(
    result: Result, view: View, plan: Placement
) -> tuple[dict[str, FloatArray], bool]:
    """Return load / mean [layers, GPUs] of baseline and plan, and whether tokens were held out."""
    # Compare on held-out tokens if there are any: `test_view.evaluation` is their routing, and
    # `placed` was planned without them. `shares` is each slot's share of its expert's tokens, or
    # `None` for equal shares.
    test_view, placed, shares = scored_placement(view, plan)
    routing = test_view.evaluation or view.profile

    tokens = {}  # [layers, GPUs], for the baseline and the plan.
    if baseline := baseline_of(result):
        baseline_placed, baseline_shares = baseline_placement(
            view, test_view, result.method, baseline
        )
        if view.fields.balances:
            # `gpu_loads` would split tokens among replicas by the instance's rule, but a baseline
            # such as EPLB keeps its own split. `by_slot` is [layers, GPUs, slots].
            by_slot = slot_loads(routing.loads, baseline_placed, baseline_shares)
            tokens[baseline.name] = by_slot.sum(axis=2)
        else:
            tokens[baseline.name] = gpu_loads(view, routing, baseline_placed, baseline_shares)
    tokens["plan"] = gpu_loads(view, routing, placed, shares)

    # A GPU's load is its tokens divided by its relative `speed` [GPUs]. The mean is [layers, 1].
    mean_load = np.maximum(routing.loads.sum(axis=1, keepdims=True) / view.speed.sum(), _TINY)
    ratios = {name: counts / view.speed / mean_load for name, counts in tokens.items()}
    return ratios, bool(test_view.evaluation)


@guarded
def _load(result: Result, view: View, plan: Placement) -> Picture:
    """Draw each GPU's load in each layer, relative to the layer's mean."""
    ratios, is_held_out = _relative_loads(result, view, plan)
    matrices = {name: ratio.T for name, ratio in ratios.items()}
    figure = _side_by_side(
        matrices,
        rows=("GPU", _gpu_names(view)),
        columns=("MoE layer", None),
        key_label="summed load / mean",
    )

    which_tokens = "held-out" if is_held_out else "planned"
    caption = (
        f"Each cell is a GPU's load in one layer, summed over the {which_tokens} tokens and "
        "divided by the mean."
    )
    if view.sums_steps:  # The objective adds up the peaks of single steps, which are not drawn.
        caption += " Single steps are less even than their sum."
    if is_held_out and view.evaluation is None:
        caption += " The plan shown is the trial plan, made without these tokens."

    peaks = {name: ratio.max(axis=1) for name, ratio in ratios.items()}
    table = [
        {"MoE layer": str(layer)} | {name: f"{peak[layer]:.3f}" for name, peak in peaks.items()}
        for layer in np.argsort(-peaks["plan"], kind="stable")[:MOST_ROWS]
    ]
    return Picture("load", "GPU load by layer", caption, figure, table)


@guarded
def _copies(view: View, copies: IntArray) -> Picture:
    """Draw the replicas of each layer's experts, from the busiest expert down."""
    loads = view.profile.loads
    replicas = copies - 1  # An expert's first copy is not a replica.
    busiest_first = np.argsort(-loads, axis=1, kind="stable")
    by_load = np.take_along_axis(replicas, busiest_first, axis=1)  # [layers, rank]
    last_replicated = np.flatnonzero(by_load.max(axis=0) > 0)[-1]
    cells = by_load[:, : last_replicated + 1 + UNREPLICATED_COLUMNS]

    figure, (axes,) = canvas()
    columns = ("experts, busiest first", None)
    span = (0, int(replicas.max()))
    charts.heat_map(
        axes, cells, rows=("MoE layer", None), columns=columns, amount=("replicas", "1"), span=span
    )

    # The table lists replicated experts by their number of replicas, and then by their load.
    row_count = min(MOST_ROWS, (replicas > 0).sum())
    order = np.lexsort((-loads.ravel(), -replicas.ravel()))[:row_count]
    table = [
        {
            "MoE layer": str(layer),
            "expert": str(expert),
            "replicas": str(replicas[layer, expert]),
            "tokens": text(loads[layer, expert]),
        }
        for layer, expert in zip(*np.unravel_index(order, replicas.shape), strict=True)
    ]
    caption = "Each cell counts the replicas of an expert: its copies beyond the first."
    return Picture("copies", "Expert replicas", caption, figure, table)


@guarded
def _traffic(result: Result, view: View, placed: IntArray) -> Picture:
    """Draw the tokens that each GPU sends to each other GPU."""
    planned = _tokens_between_gpus(view, placed)
    matrices = {}
    if baseline := baseline_of(result):
        # Traffic is compared on the planned tokens, so `view` also serves as the test view.
        baseline_placed, _ = baseline_placement(view, view, result.method, baseline)
        matrices[baseline.name] = _tokens_between_gpus(view, baseline_placed)
    matrices["plan"] = planned

    gpu_names = _gpu_names(view)
    figure = _side_by_side(
        matrices, rows=("from GPU", gpu_names), columns=("to GPU", gpu_names), key_label="tokens"
    )

    busiest = np.argsort(-planned, axis=None, kind="stable")[:MOST_ROWS]
    table = [
        {"from GPU": str(view.working[source]), "to GPU": str(view.working[target])}
        | {name: text(tokens[source, target]) for name, tokens in matrices.items()}
        for source, target in zip(*np.unravel_index(busiest, planned.shape), strict=True)
        if planned[source, target] > 0
    ]
    caption = "Each cell counts the planned tokens that go from one GPU to another, in all layers."
    return Picture("traffic", "Token traffic between GPUs", caption, figure, table)


def _tokens_between_gpus(view: View, placed: IntArray) -> FloatArray:
    """Return the tokens [GPUs, GPUs] of all exchanges, with NaN on the diagonal."""
    no_tokens = np.zeros_like(view.distance)  # [GPUs, GPUs]
    tokens = sum(link_traffic(view, placed, shares=None), no_tokens)
    return np.where(np.eye(view.gpus), np.nan, tokens)


def _gpu_names(view: View) -> list[str] | None:
    """Return the numbers of the working GPUs; `None` if these are simply 0, 1, 2, ..."""
    return list(map(str, view.working)) if view.fields.topology.failed_gpus else None


def _side_by_side(
    matrices: dict[str, FloatArray],
    rows: tuple[str, list[str] | None],
    columns: tuple[str, list[str] | None],
    key_label: str,
) -> Figure:
    """Return a heat map under each name, with one colour scale (the key) beside the last.

    `rows` and `columns` are each an axis label and the names of the ticks, or `None` for numbers.
    """
    values = np.nan_to_num(list(matrices.values()))
    span = (values.min(), values.max())

    figure, panels = canvas(2.9, columns=len(matrices), sharey=True)
    for axes, (name, matrix) in zip(panels, matrices.items(), strict=True):
        key: bool | list[Axes] = panels if axes is panels[-1] else False
        charts.heat_map(axes, matrix, rows, columns, (key_label, "1"), span=span, key=key)
        axes.set_title(name)
        axes.label_outer()
    return figure
