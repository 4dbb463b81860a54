"""The plot of a training plan's peak GPU memory, by kind of tensor and against the limit.

A pipeline gets a stacked bar for each stage. A single stage gets a bar for each kind of tensor.
The data come from an `Iteration`, one step of the plan, whose stages give bytes per GPU. The limit
of a stage may be infinite.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.quantities import MEMORY
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.pictures import charts
from planner.pictures.picture import Picture
from planner.pictures.style import BLUE, COLOURS, GREY, GROUND, RED, SKY, canvas, text

GIB = 2**30


def stage_names(iteration: Iteration) -> list[str]:
    """Return a label for each stage, with its number and the clusters on which it is placed."""
    return [
        f"{stage}: {cluster_names(iteration.view, place)}"
        for stage, place in enumerate(iteration.places)
    ]


def memory(iteration: Iteration) -> Iterator[Picture]:
    """Yield the picture `memory`, or nothing if the instance does not model memory."""
    used = np.array([stage.memory for stage in iteration.stages], float)
    if not used.any():
        return
    limit = np.array([stage.memory_limit for stage in iteration.stages], float)
    parts = _parts(iteration, used)

    if len(iteration.stages) == 1:
        yield _single_stage({name: sizes[0] for name, sizes in parts.items()}, limit[0])
    else:
        yield _by_stage(stage_names(iteration), parts, used, limit)


def _parts(iteration: Iteration, used: FloatArray) -> dict[str, FloatArray]:
    """Return the bytes of each kind of tensor in each stage, which has `used` bytes in all."""
    # A breakdown is a named tuple of bytes by kind of tensor. The transpose is [kind, stage].
    breakdowns = [stage.breakdown for stage in iteration.stages if stage.breakdown]
    if breakdowns:
        return dict(zip(breakdowns[0]._fields, np.array(breakdowns).T, strict=True))

    # The simpler cost models give no breakdown, but only these two terms and the total.
    state = np.array([stage.state for stage in iteration.stages], float)
    activations = np.array([stage.activations for stage in iteration.stages], float)
    return {
        "weights and optimizer": state,
        "activations": activations,
        "logits and buffers": used - state - activations,
    }


def _by_stage(
    names: list[str], parts: dict[str, FloatArray], used: FloatArray, limit: FloatArray
) -> Picture:
    """Return a bar for each stage, which free memory fills up to the limit."""
    colours = (*COLOURS[: len(parts)], GREY)
    segments = parts | {"free": np.maximum(limit - used, 0)}
    figure, (axes,) = canvas(rows=len(names) + 2)
    charts.stacked_bars(axes, names, segments, ("memory per GPU", MEMORY), colours=colours)

    # `stacked_bars` labels each bar with its total, including free memory. Show the used part.
    for label, size in zip(axes.texts, used, strict=False):
        label.set_text(f"{text(size, MEMORY)} used")

    longest_bar = np.maximum(used, limit)[np.isfinite(limit)].max(initial=used.max())
    axes.set_xlim(0, 1.4 * longest_bar)  # This leaves space for the labels.
    if (used > limit).any():
        # Draw a line at the limit of the stage that exceeds its own most.
        charts.limit(axes, limit[np.argmax(used - limit)], "usable", "x")

    by_headroom = np.argsort(limit - used, kind="stable")
    table = [
        {"stage": names[i], "used": text(used[i], MEMORY), "limit": text(limit[i], MEMORY)}
        for i in by_headroom
    ]
    tightest = by_headroom[0]
    caption = (
        f"Stage {tightest} has the least headroom, using {text(used[tightest], MEMORY)} of "
        f"{text(limit[tightest], MEMORY)}."
    )
    return Picture("memory", "GPU memory by stage", caption, figure, table)


def _single_stage(sizes: dict[str, float], limit: float) -> Picture:
    """Return a bar for each kind of tensor on one GPU, and their sum against the limit."""
    total = sum(sizes.values())
    bars = {name: size for name, size in sizes.items() if size} | {"total": total}
    colours = [SKY] * (len(bars) - 1)
    colours.append(RED if total > limit else BLUE)

    figure, (axes,) = canvas(rows=len(bars))
    charts.bars(axes, list(bars), list(bars.values()), ("memory per GPU", MEMORY), colours=colours)
    for label, size in zip(axes.texts, bars.values(), strict=True):
        label.set_text(_gibibytes(size))
        label.set_bbox({"facecolor": GROUND, "linewidth": 0, "pad": 1})  # Covers the limit's line.

    caption = f"Each GPU needs {_gibibytes(total)} at its peak"
    if np.isfinite(limit):
        charts.limit(axes, limit, f"usable: {_gibibytes(limit)}", "x")
        caption += f", {100 * total / limit:.0f} % of what a plan may allocate"
    return Picture("memory", "GPU memory", f"{caption}.", figure)


def _gibibytes(size: float) -> str:
    """Format bytes with one decimal, as the training summary does, unless that gives 0.0 GiB."""
    return f"{size / GIB:.1f} GiB" if size >= GIB / 20 else text(size, MEMORY)
