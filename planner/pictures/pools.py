"""A pipeline on its pools: a frame for each pool, with a bar of layers for each of its stages."""

import math
import textwrap
from itertools import groupby, pairwise

import numpy as np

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
from planner.results.result import Result

LEFT, RIGHT = 0.12, WIDTH - 0.02
"""The sides of a pool's frame, in inches; links that pass a pool run to the left of it."""
FIRST_BAR = 2.45
BAR_HEIGHT, BAR_WIDTH = 0.6, 0.6
"""Inches for the stage with the most layers, and the most for the width of a stage."""


@guarded
def layers(result: Result, iteration: Iteration) -> Picture:
    """Return the pools in the order of their first stages, and then the unused ones."""
    view, plan = iteration.view, iteration.plan
    order = list(dict.fromkeys([*clusters_of(iteration.places), *view.alive]))
    crossed = _crossed_pairs(iteration)
    diagram = Diagram()
    degrees = result.performance.plan if result.performance else "Infeasible plan"
    top = 0.0
    for line in textwrap.wrap(f"{degrees}, micro-batch size {plan.micro_batch}", 64):
        diagram.write(LEFT, top, line, weight="bold")
        top += LINE
    top = _stage_numbers(diagram, len(plan.stages), top + PAD)
    bottoms: dict[int, float] = {}
    for pool in order:
        if bottoms:
            top = _links(diagram, view, pool, bottoms, crossed)
        bottoms[pool] = _pool(diagram, iteration, pool, top)
    figure = diagram.finished(bottoms[order[-1]] + PAD)
    title = "Pipeline stages and their layers on each pool"
    return Picture("layers", title, _key(iteration), figure, _table(iteration))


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
    for row, (first, *others) in groupby(range(len(rows)), lambda at: rows[at]):
        table.append({"stage": f"{first}-{others[-1]}" if others else str(first)} | row)
    return table


def _key(iteration: Iteration) -> str:
    key = "Each bar gives the layers of one stage"
    if iteration.plan.interleave > 1:
        key += f", in {iteration.plan.interleave} interleaved chunks"
    if any(len({part.cluster for part in place.parts}) > 1 for place in iteration.places):
        key += "; a stage on several pools divides its replicas as the widths of its bars"
    if iteration.plan.spread:
        key += "; spread stages have GPUs on many nodes, to use their NICs to the other pools"
    return f"{key}."


def _crossed_pairs(iteration: Iteration) -> list[set[int]]:
    """Return the pairs of pools that exchange activations or gradients."""
    places = iteration.places
    pairs = [pair for place in places for pair in pairwise(place.parts)]
    for ends in stage_pairs(places, is_interleaved=iteration.plan.interleave > 1):
        pairs += facing(*ends)
    return [{sender.cluster, receiver.cluster} for sender, receiver in pairs]


def _pitch(stages: int) -> float:
    return (RIGHT - PAD - FIRST_BAR) / stages


def _stage_numbers(diagram: Diagram, stages: int, top: float) -> float:
    diagram.write(FIRST_BAR - PAD, top, "stage", ha="right")
    step = 1 << ((stages - 1) // 12).bit_length()
    for stage in range(0, stages, step):
        diagram.write(FIRST_BAR + (stage + 0.5) * _pitch(stages), top, str(stage), ha="center")
    return top + LINE + PAD / 2


def _pool(diagram: Diagram, iteration: Iteration, index: int, top: float) -> float:
    """Draw a pool with its hardware and its stages, and return its lower edge."""
    pool, places = iteration.view.clusters[index], iteration.places
    replicas = np.array([sum(x.replicas for x in at.parts if x.cluster == index) for at in places])
    idle = pool.gpus - int(replicas @ [place.tensor for place in places])
    nics = [nic.description for nic in pool.nics if nic.count]
    gpus = f"{pool.gpus:,} {short(pool.gpu.name, 14)}"
    nodes = counted(pool.nodes, "node")
    lines = [
        f"{gpus}, {idle:,} idle" if 0 < idle < pool.gpus else gpus,
        f"{nodes}; NICs per node:" if nics else nodes,
        *nics,
    ]
    if pool.name in iteration.plan.spread:
        lines.insert(1, "stages spread over nodes")
    bottom = top + max(LINE * len(lines), BAR_HEIGHT) + LINE + 2 * PAD
    diagram.frame(LEFT, top, RIGHT, bottom)
    space = FIRST_BAR - LEFT - PAD
    diagram.write(LEFT + PAD, top + PAD, pool.name, space, weight="bold")
    for row, line in enumerate(lines, start=1):
        diagram.write(LEFT + PAD, top + PAD + row * LINE, line, space)
    if replicas.any():
        shares = replicas / (iteration.plan.data * iteration.plan.context)
        _bars(diagram, iteration, shares.tolist(), bottom - PAD, colour(index))
    else:
        diagram.write((FIRST_BAR + RIGHT) / 2, (top + bottom - LINE) / 2, "not used", ha="center")
    return bottom


def _bars(
    diagram: Diagram, iteration: Iteration, shares: list[float], base: float, paint: str
) -> None:
    """Draw the stages of which a pool holds a share of the replicas."""
    stages = iteration.plan.stages
    pitch = _pitch(len(stages))
    per_layer = BAR_HEIGHT / max(stage.layers for stage in stages)
    centres = FIRST_BAR + (np.arange(len(stages)) + 0.5) * pitch
    held = np.where(shares, [stage.layers for stage in stages], 0)
    widths = min(0.8 * pitch, BAR_WIDTH) * np.array(shares)
    own = np.flatnonzero(held)
    diagram.axes.bar(centres[own], -per_layer * held[own], widths[own], base, color=paint)
    if iteration.plan.interleave > 1:
        chunks = np.reshape(chunk_layers(iteration.plan), (-1, len(stages)))
        for at in own.tolist():
            cuts = base - per_layer * np.cumsum(chunks[:-1, at])
            sides = centres[at] - widths[at] / 2, centres[at] + widths[at] / 2
            diagram.axes.hlines(cuts, *sides, color=GROUND, linewidth=0.8)
    # Where single bars are too narrow for their numbers, equal neighbours share one.
    runs = [[at] for at in own.tolist()]
    label_width = LETTER * (len(str(held.max())) + 0.5)
    if pitch < label_width:
        runs = [list(run) for count, run in groupby(range(len(held)), held.item) if count]
    labelled: list[float] = []
    for run in sorted(runs, key=len, reverse=True):
        centre = float(centres[run].mean())
        if all(abs(centre - other) >= label_width for other in labelled):
            tallest = held[abs(centres - centre) < (label_width + pitch) / 2].max()
            count = held.item(run[0])
            label = counted(count, "layer") if pitch > 9 * LETTER else str(count)
            diagram.write(centre, base - per_layer * tallest - LINE, label, ha="center")
            labelled.append(centre)


def _links(
    diagram: Diagram, view: View, pool: int, bottoms: dict[int, float], crossed: list[set[int]]
) -> float:
    """Draw the links to the pool above and to earlier ones in use; return the pool's upper edge."""
    *earlier, above = bottoms
    others = [above, *(each for each in earlier if {each, pool} in crossed)]
    top = bottoms[above] + LINE * len(others) + 2 * PAD
    x = LEFT + 0.3
    if {above, pool} in crossed:
        diagram.axes.plot([x, x], [bottoms[above], top], "o-", color=INK, lw=2, ms=4)
    elif view.network.hop((above, pool)):
        diagram.axes.plot([x, x], [bottoms[above], top], ":", color=GREY)
    for other in others[1:]:
        heights = np.repeat([bottoms[other] - LINE, top + LINE], 2)
        diagram.axes.plot([LEFT, 0.02, 0.02, LEFT], heights, color=INK, lw=1.2)
    for row, other in enumerate(others):
        words = _link_rate(view, (other, pool))
        if len(others) > 1:
            words = f"to {short(view.clusters[other].name, 14)}: {words}"
        diagram.write(x + PAD, bottoms[above] + PAD + row * LINE, words, RIGHT - x)
    return top


def _link_rate(view: View, pair: tuple[int, int]) -> str:
    if (hop := view.network.hop(pair)) is None:
        return "no link"
    nics = (view.network.nics[pool][hop.fabric] for pool in pair)
    slower = min(nics, key=lambda nic: nic.count * nic.bandwidth)
    words = f"{slower.description} per node"
    return f"{text(hop.trunk, LINK_RATE)} trunk; {words}" if math.isfinite(hop.trunk) else words
