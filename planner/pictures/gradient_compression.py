"""Pictures of compression: where bytes and error go, and when gradients arrive."""

from collections import Counter
from typing import cast

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import GradientCompression, View, of
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

_LAYERS = ("layers, in sending order", "1")


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `choices`, `layers` and, with a link, `arrivals`."""
    instance = cast("GradientCompression", instance_of(result))
    view = instance.view
    plans = {"plan": cast("ChoicesPlan", result.plan).chosen(view)}
    if instance.uniform:
        plans[f"uniform {instance.uniform}"] = view.uniform(instance.uniform)
    layers = _layers(view, plans, instance.error_budget)
    arrivals = (_arrivals(view, plans),) if instance.link else ()
    return _choices(view, plans["plan"]), layers, *arrivals


@guarded
def _choices(view: View, chosen: IntArray) -> Picture:
    names = [
        next(name for name, column in own.items() if column == at)
        for own, at in zip(view.choices, chosen.tolist(), strict=True)
    ]
    counts = Counter(names)
    candidates = dict.fromkeys(name for own in view.choices for name in own)
    listed = [name for name in candidates if name in counts or len(candidates) <= MOST_ROWS]
    row = {name: at for at, name in enumerate(listed)}
    cells = np.array([row[name] for name in names]), np.arange(len(names))
    figure, (axes,) = canvas(rows=min(len(listed), MOST_ROWS) + 2)
    # Among many layers, a few of their names would say less than their numbers.
    layers = view.layers if len(names) <= MOST_ROWS else [str(at) for at in range(len(names))]
    charts.assignment(axes, ("compression", listed), (_LAYERS[0], layers), {"": cells})
    common = [f"{name} in {counted(count, 'layer')}" for name, count in counts.most_common(3)]
    caption = f"The plan uses {', '.join(common)}{', and others' if len(counts) > 3 else ''}."
    table = [{"compression": name, "layers": text(each)} for name, each in counts.most_common()]
    return Picture("choices", "Compression of each layer", caption, figure, table)


@guarded
def _layers(view: View, plans: dict[str, IntArray], budget: float) -> Picture:
    figure, (top, bottom) = canvas(1.9, 1.9, sharex=True)
    at = np.arange(len(view.layers) + 1)
    sizes, errors = (
        {name: (at, np.r_[0, of(each, chosen).cumsum()]) for name, chosen in plans.items()}
        for each in (view.size, view.error)
    )
    charts.lines(top, sizes, ("", "1"), ("cumulative size", SIZE))
    charts.lines(bottom, errors, _LAYERS, ("cumulative error", "1"))
    charts.limit(bottom, budget, "error budget")
    table = [
        {"choices": name, "size": text(sizes[name][1][-1], SIZE), "error": text(error[-1])}
        for name, (_, error) in errors.items()
    ]
    caption = f"The plan sends {table[0]['size']} with an error of {table[0]['error']}."
    return Picture("layers", "Cumulative size and compression error", caption, figure, table)


@guarded
def _arrivals(view: View, plans: dict[str, IntArray]) -> Picture:
    at, series = np.arange(len(view.layers)) + 1, {}
    for name, chosen in plans.items():
        time = of(view.time, chosen)
        series[name] = at, time.cumsum() + np.maximum.accumulate(view.ready + time - time.cumsum())
    series["ready"] = at, view.ready
    figure, (axes,) = canvas(3.0)
    charts.lines(axes, series, _LAYERS, ("time", DURATION))
    table = [{"line": name, "ends": text(ys[-1], DURATION)} for name, (_, ys) in series.items()]
    caption = (
        f"The last gradient is ready at {table[-1]['ends']}, and arrives at {table[0]['ends']}."
    )
    return Picture("arrivals", "Gradient arrival times", caption, figure, table)
