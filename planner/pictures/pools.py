"""A diagram of a training pipeline on its GPU pools, which the model calls clusters.

Each pool is a frame with its hardware on the left, and each stage has a column to the right of
that. A bar in the column shows the stage's layers by its height, and the pool's share of the
stage's data-parallel replicas by its width. The links between pools are drawn between the frames.

An `Iteration` is a training step under a plan. Its `places` give the GPUs of each stage as *parts*,
each with the index of a pool (`cluster`) and a number of replicas.

Coordinates are inches from the top left corner, so they grow downwards. `LINE` is the height of a
line of text, `LETTER` the width of an average letter, and `PAD` the margin inside a frame.
"""

import math
import textwrap
from itertools import groupby, pairwise

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.heterogeneous_training.costs.places import clusters_of, facing, stage_pairs
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.plan import chunk_layers
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View
from planner.pictures.diagram import LETTER, LINE, PAD, Diagram
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import GREY, GROUND, INK, WIDTH, colour, short, text
from planner.pictures.ticks import next_power_of_two
from planner.results.result import Result

LEFT, RIGHT = 0.12, WIDTH - 0.02
"""The sides of a pool's frame; links that pass a pool run to the left of it."""
COLUMNS_LEFT = 2.45
"""Where the column of the first stage begins."""
MAX_BAR_HEIGHT = 0.6
MAX_BAR_WIDTH = 0.6
MAX_STAGE_NUMBERS = 12
TITLE_LETTERS = 64


@guarded
def layers(result: Result, iteration: Iteration) -> Picture:
    """Return the diagram, with the pools in the order of their stages and the unused ones last."""
    view, plan = iteration.view, iteration.plan
    # `view.alive` lists the pools that have nodes.
    pool_order = list(dict.fromkeys([*clusters_of(iteration.places), *view.alive]))
    communicating = _communicating_pools(iteration)

    diagram = Diagram()
    plan_in_words = result.performance.plan if result.performance else "Infeasible plan"
    top = 0.0
    heading = f"{plan_in_words}, micro-batch size {plan.micro_batch}"
    for line in textwrap.wrap(heading, TITLE_LETTERS):
        diagram.write(LEFT, top, line, weight="bold")
        top += LINE
    top = _write_stage_numbers(diagram, len(plan.stages), top + PAD)

    bottoms: dict[int, float] = {}  # The lower edge of each pool drawn so far.
    for pool in pool_order:
        if bottoms:
            top = _draw_links(diagram, view, pool, bottoms, communicating)
        bottoms[pool] = _draw_pool(diagram, iteration, pool, top)

    figure = diagram.finished(bottoms[pool_order[-1]] + PAD)
    title = "Pipeline stages and their layers on each pool"
    return Picture("layers", title, _caption(iteration), figure, _table(iteration))


def _table(iteration: Iteration) -> list[dict[str, str]]:
    """Return a row for each run of equal stages."""
    rows = [
        {
            "pool": cluster_names(iteration.view, place),
            "layers": str(stage.layers),
            "TP": str(stage.tensor),
            "recomputation": stage.recompute,
        }
        for stage, place in zip(iteration.plan.stages, iteration.places, strict=True)
    ]

    table = []
    for row, run in groupby(range(len(rows)), key=lambda stage: rows[stage]):
        first, *others = run
        stages = f"{first}-{others[-1]}" if others else str(first)
        table.append({"stage": stages} | row)
    return table


def _caption(iteration: Iteration) -> str:
    caption = "Each bar gives the layers of one stage"
    if iteration.plan.interleave > 1:
        caption += f", in {iteration.plan.interleave} interleaved chunks"
    if any(len({part.cluster for part in place.parts}) > 1 for place in iteration.places):
        caption += "; a stage on several pools divides its replicas as the widths of its bars"
    if iteration.plan.spread:  # The names of the pools whose stages are spread over the nodes.
        caption += "; spread stages have GPUs on many nodes, to use their NICs to the other pools"
    return f"{caption}."


def _communicating_pools(iteration: Iteration) -> list[set[int]]:
    """Return the pairs of pools that exchange gradients or activations."""
    # Gradients pass between the parts of a stage, and activations between those of adjacent stages.
    places = iteration.places
    pairs = [pair for place in places for pair in pairwise(place.parts)]
    for sender, receiver in stage_pairs(places, is_interleaved=iteration.plan.interleave > 1):
        pairs += facing(sender, receiver)  # The pairs of parts that hold the same replicas.
    return [{one.cluster, other.cluster} for one, other in pairs]


def _column_width(stage_count: int) -> float:
    return (RIGHT - PAD - COLUMNS_LEFT) / stage_count


def _column_centres(stage_count: int) -> FloatArray:
    return np.asarray(COLUMNS_LEFT + (np.arange(stage_count) + 0.5) * _column_width(stage_count))


def _write_stage_numbers(diagram: Diagram, stage_count: int, top: float) -> float:
    """Write the numbers above the columns, and return the position below them."""
    diagram.write(COLUMNS_LEFT - PAD, top, "stage", ha="right")
    centres = _column_centres(stage_count).tolist()
    stride = next_power_of_two(math.ceil(stage_count / MAX_STAGE_NUMBERS))
    for stage in range(0, stage_count, stride):
        diagram.write(centres[stage], top, str(stage), ha="center")
    return top + LINE + PAD / 2


def _draw_pool(diagram: Diagram, iteration: Iteration, index: int, top: float) -> float:
    """Draw a pool with its hardware and its stages, and return its lower edge."""
    pool = iteration.view.clusters[index]
    replicas = np.zeros(len(iteration.places), np.int64)  # Of each stage, on this pool.
    for stage, place in enumerate(iteration.places):
        replicas[stage] = sum(part.replicas for part in place.parts if part.cluster == index)
    gpus_per_replica = [place.tensor for place in iteration.places]  # The tensor-parallel degrees.
    idle_gpus = pool.gpus - int(replicas @ gpus_per_replica)

    gpus = f"{pool.gpus:,} {short(pool.gpu.name, 14)}"
    if 0 < idle_gpus < pool.gpus:
        gpus += f", {idle_gpus:,} idle"
    lines = [gpus]
    if pool.name in iteration.plan.spread:
        lines.append("stages spread over nodes")
    nics = [nic.description for nic in pool.nics if nic.count]
    nodes = counted(pool.nodes, "node")
    lines.append(f"{nodes}; NICs per node:" if nics else nodes)
    lines.extend(nics)

    bottom = top + max(LINE * len(lines), MAX_BAR_HEIGHT) + LINE + 2 * PAD
    diagram.frame(LEFT, top, RIGHT, bottom)
    text_width = COLUMNS_LEFT - LEFT - PAD
    diagram.write(LEFT + PAD, top + PAD, pool.name, text_width, weight="bold")
    for row, line in enumerate(lines, start=1):
        diagram.write(LEFT + PAD, top + PAD + row * LINE, line, text_width)

    if replicas.any():
        # A stage's replicas number its data-parallel degree times its context-parallel degree.
        shares = replicas / (iteration.plan.data * iteration.plan.context)
        _draw_bars(diagram, iteration, shares, bottom - PAD, colour(index))
    else:
        centre = (COLUMNS_LEFT + RIGHT) / 2
        diagram.write(centre, (top + bottom - LINE) / 2, "not used", ha="center")
    return bottom


def _draw_bars(
    diagram: Diagram, iteration: Iteration, shares: FloatArray, base: float, paint: str
) -> None:
    """Draw a bar up from `base` for each stage of whose replicas the pool has a share."""
    stages = iteration.plan.stages
    layer_height = MAX_BAR_HEIGHT / max(stage.layers for stage in stages)
    layer_counts = np.where(shares > 0, [stage.layers for stage in stages], 0)
    centres = _column_centres(len(stages))
    widths = min(0.8 * _column_width(len(stages)), MAX_BAR_WIDTH) * shares

    drawn = np.flatnonzero(layer_counts)
    heights = -layer_height * layer_counts[drawn]  # Negative, since y grows downwards.
    diagram.axes.bar(centres[drawn], heights, widths[drawn], base, color=paint)

    # Under interleaving, lines divide each bar into the stage's chunks.
    if iteration.plan.interleave > 1:
        chunks = np.reshape(chunk_layers(iteration.plan), (-1, len(stages)))  # [chunk, stage]
        for index in drawn.tolist():
            cuts = base - layer_height * np.cumsum(chunks[:-1, index])
            left = centres[index] - widths[index] / 2
            right = centres[index] + widths[index] / 2
            diagram.axes.hlines(cuts, left, right, color=GROUND, linewidth=0.8)

    _label_bars(diagram, layer_counts, base, layer_height)


def _label_bars(diagram: Diagram, layer_counts: IntArray, base: float, layer_height: float) -> None:
    """Write the number of layers above the bars; a stage without a bar has the count 0."""
    column_width = _column_width(len(layer_counts))
    centres = _column_centres(len(layer_counts))
    label_width = LETTER * (len(str(layer_counts.max())) + 0.5)
    fits_the_word_layers = column_width > 9 * LETTER

    # Each run of stages gets one label. Where columns are too narrow, equal neighbours form a run.
    if column_width < label_width:
        by_count = groupby(range(len(layer_counts)), key=layer_counts.item)
        runs = [list(run) for count, run in by_count if count]
    else:
        runs = [[stage] for stage in np.flatnonzero(layer_counts).tolist()]

    # Longer runs go first, and a label that would overlap an earlier one is left out.
    label_centres: list[float] = []
    for run in sorted(runs, key=len, reverse=True):
        centre = float(centres[run].mean())
        if any(abs(centre - other) < label_width for other in label_centres):
            continue
        label_centres.append(centre)

        # A label may be wider than its column, and must clear every bar below it.
        is_under_label = abs(centres - centre) < (label_width + column_width) / 2
        tallest = layer_counts[is_under_label].max()
        count = layer_counts.item(run[0])
        label = counted(count, "layer") if fits_the_word_layers else str(count)
        diagram.write(centre, base - layer_height * tallest - LINE, label, ha="center")


def _draw_links(
    diagram: Diagram,
    view: View,
    pool: int,
    bottoms: dict[int, float],
    communicating: list[set[int]],
) -> float:
    """Draw the links from the pools drawn so far to the next `pool`, and return its upper edge."""
    *earlier, above = bottoms  # Its keys are the pools, from the top down.
    distant = [other for other in earlier if {other, pool} in communicating]
    described = [above, *distant]
    top = bottoms[above] + LINE * len(described) + 2 * PAD

    # The link to the pool above is solid if the plan uses it, and dotted if it only exists.
    x = LEFT + 0.3
    if {above, pool} in communicating:
        diagram.axes.plot([x, x], [bottoms[above], top], "o-", color=INK, lw=2, ms=4)
    elif view.network.hop((above, pool)):
        diagram.axes.plot([x, x], [bottoms[above], top], ":", color=GREY)

    # Links to pools further up are brackets in the left margin.
    for other in distant:
        heights = np.repeat([bottoms[other] - LINE, top + LINE], 2)
        diagram.axes.plot([LEFT, 0.02, 0.02, LEFT], heights, color=INK, lw=1.2)

    for row, other in enumerate(described):
        words = _link_description(view, (other, pool))
        if distant:
            words = f"to {short(view.clusters[other].name, 14)}: {words}"
        diagram.write(x + PAD, bottoms[above] + PAD + row * LINE, words, RIGHT - x)
    return top


def _link_description(view: View, pair: tuple[int, int]) -> str:
    """Describe what limits the traffic between two pools: the slower NICs, and a shared trunk."""
    # A hop is the path on the fastest fabric that joins the pools.
    hop = view.network.hop(pair)
    if hop is None:
        return "no link"

    # `nics[pool][fabric]` describes a node's NICs on that fabric.
    nics = (view.network.nics[pool][hop.fabric] for pool in pair)
    slower = min(nics, key=lambda nic: nic.count * nic.bandwidth)
    words = f"{slower.description} per node"
    if math.isfinite(hop.trunk):  # The trunk's rate is infinite if there is none.
        words = f"{text(hop.trunk, LINK_RATE)} trunk; {words}"
    return words
