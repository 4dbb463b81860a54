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
NAME_LETTERS = 14
"""The length to which the name of a GPU or a pool is shortened."""
BAR_FILL = 0.8
"""The largest share of its column's width that a bar takes."""
LINK_X = LEFT + 0.3
"""Where the link between two adjacent frames runs."""
BRACKET_X = 0.02
"""Where a link runs that passes other pools."""


@guarded
def layers(result: Result, iteration: Iteration) -> Picture:
    """Return the diagram, with the pools in the order of their stages and the unused ones last."""
    view, plan = iteration.view, iteration.plan
    used_pools = clusters_of(iteration.places)
    pool_order = list(dict.fromkeys([*used_pools, *view.nonempty_clusters]))

    diagram = Diagram()
    plan_in_words = result.performance.plan if result.performance else "Infeasible plan"
    top = 0.0
    heading = f"{plan_in_words}, micro-batch size {plan.micro_batch}"
    for line in textwrap.wrap(heading, TITLE_LETTERS):
        diagram.write(LEFT, top, line, weight="bold")
        top += LINE
    top = _write_stage_numbers(diagram, len(plan.stages), top + PAD)

    bottoms: dict[int, float] = {}
    for position, pool in enumerate(pool_order):
        if pools_above := pool_order[:position]:
            top = _draw_links(diagram, iteration, pool, pools_above=pools_above, bottoms=bottoms)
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


def _draw_pool(diagram: Diagram, iteration: Iteration, pool: int, top: float) -> float:
    """Draw a pool with its hardware and its stages, and return its lower edge."""
    name = iteration.view.clusters[pool].name
    replicas = _replicas_by_stage(iteration, pool)
    lines = _hardware_lines(iteration, pool, replicas)

    # The frame has a line for the name, and below it the hardware beside the bars.
    bottom = top + max(LINE * len(lines), MAX_BAR_HEIGHT) + LINE + 2 * PAD
    diagram.frame(LEFT, top, RIGHT, bottom)
    text_width = COLUMNS_LEFT - LEFT - PAD
    diagram.write(LEFT + PAD, top + PAD, name, text_width, weight="bold")
    for row, line in enumerate(lines, start=1):
        diagram.write(LEFT + PAD, top + PAD + row * LINE, line, text_width)

    if replicas.any():
        # A stage has one replica for each data-parallel and context-parallel rank.
        all_replicas = iteration.plan.data * iteration.plan.context
        _draw_bars(
            diagram,
            iteration,
            shares=replicas / all_replicas,
            base=bottom - PAD,
            paint=colour(pool),
        )
    else:
        centre = (COLUMNS_LEFT + RIGHT) / 2
        diagram.write(centre, (top + bottom - LINE) / 2, "not used", ha="center")
    return bottom


def _replicas_by_stage(iteration: Iteration, pool: int) -> IntArray:
    """Return how many replicas of each stage run on a pool."""
    replicas = np.zeros(len(iteration.places), np.int64)
    for stage, place in enumerate(iteration.places):
        replicas[stage] = sum(part.replicas for part in place.parts if part.cluster == pool)
    return replicas


def _hardware_lines(iteration: Iteration, pool: int, replicas: IntArray) -> list[str]:
    """Return the lines of text on the GPUs, nodes and NICs of a pool that runs these `replicas`."""
    hardware = iteration.view.clusters[pool]
    gpus_per_replica = [place.tensor for place in iteration.places]  # The tensor-parallel degrees.
    idle_gpus = hardware.gpus - int(replicas @ gpus_per_replica)

    gpu_line = f"{hardware.gpus:,} {short(hardware.gpu.name, NAME_LETTERS)}"
    if 0 < idle_gpus < hardware.gpus:
        gpu_line += f", {idle_gpus:,} idle"
    lines = [gpu_line]
    if hardware.name in iteration.plan.spread:
        lines.append("stages spread over nodes")

    nics = [nic.description for nic in hardware.nics if nic.count]
    nodes = counted(hardware.nodes, "node")
    lines.append(f"{nodes}; NICs per node:" if nics else nodes)
    lines.extend(nics)
    return lines


def _draw_bars(
    diagram: Diagram, iteration: Iteration, shares: FloatArray, base: float, paint: str
) -> None:
    """Draw a bar up from `base` for each stage of whose replicas the pool has a share."""
    stages = iteration.plan.stages
    layer_height = MAX_BAR_HEIGHT / max(stage.layers for stage in stages)
    stage_layers: IntArray = np.array([stage.layers for stage in stages])
    layer_counts = np.where(shares > 0, stage_layers, 0)
    centres = _column_centres(len(stages))
    widths = min(BAR_FILL * _column_width(len(stages)), MAX_BAR_WIDTH) * shares

    drawn = np.flatnonzero(layer_counts)
    heights = -layer_height * layer_counts[drawn]  # Negative, since y grows downwards.
    diagram.axes.bar(centres[drawn], heights, width=widths[drawn], bottom=base, color=paint)

    # Under interleaving, lines divide each bar into the stage's chunks.
    if iteration.plan.interleave > 1:
        chunks = np.reshape(chunk_layers(iteration.plan), (-1, len(stages)))  # [chunk, stage]
        for column in drawn.tolist():
            cuts = base - layer_height * np.cumsum(chunks[:-1, column])
            left = centres[column] - widths[column] / 2
            right = centres[column] + widths[column] / 2
            diagram.axes.hlines(cuts, left, right, color=GROUND, linewidth=0.8)

    _label_bars(diagram, layer_counts, base, layer_height)


def _labelled_runs(layer_counts: IntArray, *, merge_equal: bool) -> list[list[int]]:
    """Return the runs of stages that get one label each; a stage with the count 0 gets none.

    The counts `[4, 4, 0, 3]` give `[[0, 1], [3]]` with `merge_equal`, and else `[[0], [1], [3]]`.
    """
    if not merge_equal:
        return [[stage] for stage in np.flatnonzero(layer_counts).tolist()]
    by_count = groupby(range(len(layer_counts)), key=layer_counts.item)
    return [list(run) for count, run in by_count if count]


def _label_bars(diagram: Diagram, layer_counts: IntArray, base: float, layer_height: float) -> None:
    """Write the number of layers above the bars; a stage without a bar has the count 0."""
    column_width = _column_width(len(layer_counts))
    centres = _column_centres(len(layer_counts))
    label_width = LETTER * (len(str(layer_counts.max())) + 0.5)
    fits_the_word_layers = column_width > len("12 layers") * LETTER
    runs = _labelled_runs(layer_counts, merge_equal=column_width < label_width)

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
    iteration: Iteration,
    pool: int,
    *,
    pools_above: list[int],
    bottoms: dict[int, float],
) -> float:
    """Draw the links from the frames above to the next `pool`, and return its upper edge."""
    view = iteration.view
    communicating = _communicating_pools(iteration)
    *higher_pools, previous = pools_above
    distant = [other for other in higher_pools if {other, pool} in communicating]

    # The gap between the two frames has a line of text for each link.
    described = [previous, *distant]
    gap_top = bottoms[previous]
    frame_top = gap_top + LINE * len(described) + 2 * PAD

    # The link to the previous pool is solid if the plan uses it, and dotted if it only exists.
    if {previous, pool} in communicating:
        diagram.axes.plot([LINK_X, LINK_X], [gap_top, frame_top], "o-", color=INK, lw=2, ms=4)
    elif view.network.fastest_hop((previous, pool)):
        diagram.axes.plot([LINK_X, LINK_X], [gap_top, frame_top], ":", color=GREY)

    # A link to a distant pool is a bracket "[" in the left margin, drawn through its four corners.
    for other in distant:
        corner_ys = np.repeat([bottoms[other] - LINE, frame_top + LINE], 2)
        diagram.axes.plot([LEFT, BRACKET_X, BRACKET_X, LEFT], corner_ys, color=INK, lw=1.2)

    for row, other in enumerate(described):
        words = _link_description(view, (other, pool))
        if distant:
            words = f"to {short(view.clusters[other].name, NAME_LETTERS)}: {words}"
        diagram.write(LINK_X + PAD, gap_top + PAD + row * LINE, words, RIGHT - LINK_X)
    return frame_top


def _link_description(view: View, pair: tuple[int, int]) -> str:
    """Describe what limits the traffic between two pools: the slower NICs, and a shared trunk."""
    # A hop is the path on the fastest fabric that joins the pools.
    hop = view.network.fastest_hop(pair)
    if hop is None:
        return "no link"

    # `nics[pool][fabric]` describes a node's NICs on that fabric.
    nics = (view.network.nics[pool][hop.fabric] for pool in pair)
    slower = min(nics, key=lambda nic: nic.count * nic.bandwidth)
    words = f"{slower.description} per node"
    if math.isfinite(hop.trunk):  # The trunk's rate is infinite if there is none.
        words = f"{text(hop.trunk, LINK_RATE)} trunk; {words}"
    return words
