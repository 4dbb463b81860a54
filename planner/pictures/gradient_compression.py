"""Plots of gradient compression: each layer's choice, its size and error, and its arrival time.

A *choice* is a way to compress a layer's gradient. The view has tables `size`, `error` and `time`
[layers, choices], with the layers in sending order. A plan is an array `chosen` [layers] of column
indices, and `of(table, chosen)` gives `table[layer, chosen[layer]]` for every layer.
"""

from collections import Counter
from typing import cast

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import GradientCompression, View, of
from planner.pictures import charts, grids
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

_LAYERS_LABEL = "layers, in sending order"
MAX_NAMED_CHOICES = 3
"""The caption names only the commonest choices."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return the plots `choices`, `layers` and, if the network link is given, `arrivals`."""
    instance = cast("GradientCompression", instance_of(result))
    view = instance.view
    plans = {"plan": cast("ChoicesPlan", result.plan).chosen(view)}
    if instance.uniform:  # The name of a baseline's choice for all layers.
        plans[f"uniform {instance.uniform}"] = view.uniform(instance.uniform)

    plots = [_layers(view, plans, instance.error_budget)]
    if instance.link:
        plots.append(_arrivals(view, plans))
    return _choices(view, plans["plan"]), *plots


@guarded
def _choices(view: View, chosen: IntArray) -> Picture:
    """Draw a grid of choices and layers, with a mark at each layer's choice."""
    # For each layer, `view.choices` maps the name of a choice to its column.
    choice_of_layer = []
    for columns, chosen_column in zip(view.choices, chosen.tolist(), strict=True):
        choice_of_layer.append(next(name for name in columns if columns[name] == chosen_column))
    counts = Counter(choice_of_layer)
    layer_count = len(choice_of_layer)

    # Unused choices get a row only if there are few choices in all.
    row_names = list(dict.fromkeys(name for columns in view.choices for name in columns))
    if len(row_names) > MOST_ROWS:
        row_names = [name for name in row_names if name in counts]
    row_of = {name: row for row, name in enumerate(row_names)}

    # The marked cells, as an array of their rows and one of their columns.
    cells = np.array([row_of[name] for name in choice_of_layer]), np.arange(layer_count)

    # Among many layers, a few of their names would say less than their numbers.
    layer_names = view.layers if layer_count <= MOST_ROWS else list(map(str, range(layer_count)))
    figure, (axes,) = canvas(rows=min(len(row_names), MOST_ROWS) + 2)
    grids.assignment(axes, ("compression", row_names), (_LAYERS_LABEL, layer_names), {"": cells})

    commonest = counts.most_common(MAX_NAMED_CHOICES)
    uses = [f"{name} in {counted(count, 'layer')}" for name, count in commonest]
    if len(counts) > MAX_NAMED_CHOICES:
        uses.append("and others")
    caption = f"The plan uses {', '.join(uses)}."
    table = [{"compression": name, "layers": text(count)} for name, count in counts.most_common()]
    return Picture("choices", "Compression of each layer", caption, figure, table)


@guarded
def _layers(view: View, plans: dict[str, IntArray], budget: float) -> Picture:
    """Draw the cumulative size and error of each plan over the layers."""
    layers_sent = np.arange(len(view.layers) + 1)
    size_curves = {}
    error_curves = {}
    rows = {}
    for name, chosen in plans.items():
        size = np.r_[0, of(view.size, chosen).cumsum()]
        error = np.r_[0, of(view.error, chosen).cumsum()]
        size_curves[name] = (layers_sent, size)
        error_curves[name] = (layers_sent, error)
        rows[name] = {"choices": name, "size": text(size[-1], SIZE), "error": text(error[-1])}

    figure, (top, bottom) = canvas(1.9, 1.9, sharex=True)
    charts.lines(top, size_curves, ("", "1"), ("cumulative size", SIZE))
    charts.lines(bottom, error_curves, (_LAYERS_LABEL, "1"), ("cumulative error", "1"))
    charts.limit(bottom, budget, "error budget")

    caption = f"The plan sends {rows['plan']['size']} with an error of {rows['plan']['error']}."
    table = list(rows.values())
    return Picture("layers", "Cumulative size and compression error", caption, figure, table)


@guarded
def _arrivals(view: View, plans: dict[str, IntArray]) -> Picture:
    """Draw when each gradient is ready, and when it arrives under each plan."""
    times = {name: _arrival_times(view, chosen) for name, chosen in plans.items()}
    times["ready"] = view.ready

    layer_numbers = np.arange(len(view.layers)) + 1
    series = {name: (layer_numbers, ys) for name, ys in times.items()}
    figure, (axes,) = canvas(3.0)
    charts.lines(axes, series, (_LAYERS_LABEL, "1"), ("time", DURATION))

    ends = {name: text(ys[-1], DURATION) for name, ys in times.items()}
    table = [{"line": name, "ends": end} for name, end in ends.items()]
    caption = f"The last gradient is ready at {ends['ready']}, and arrives at {ends['plan']}."
    return Picture("arrivals", "Gradient arrival times", caption, figure, table)


def _arrival_times(view: View, chosen: IntArray) -> FloatArray:
    """Return when each gradient arrives, if the link sends them in turn as soon as they are ready.

    Gradient i is ready at ready[i], and occupies the link for duration[i]. The recurrence
    arrival[i] = max(arrival[i - 1], ready[i]) + duration[i] has the solution busy[i] + idle[i]:

        busy[i] = duration[0] + ... + duration[i]
        idle[i] = max over j <= i of (ready[j] - busy[j - 1]), with busy[-1] = 0
    """
    duration = of(view.time, chosen)
    busy = duration.cumsum()
    idle = np.maximum.accumulate(view.ready + duration - busy)
    return np.asarray(busy + idle)
