"""Pictures of a sharded model: the graph of a layer with its moves, and time and memory by term."""

from collections import defaultdict
from typing import cast

from matplotlib.axes import Axes

from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.graph import Node
from planner.models.operator_sharding.input.named import role_of
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.stages import offers
from planner.models.operator_sharding.step import Move, Sharding
from planner.models.operator_sharding.strategy import batch_letters, describe
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, GREEN, GREY, GROUND, RED, canvas, short, text
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_OPERATORS = 16
MEMORY_TERMS = {
    "states": "gradients, optimizer",
    "saved": "saved activations",
    "working": "working memory",
}


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `layer`, `time` and `memory`; of a pipeline `stages`."""
    instance = cast("OperatorSharding", instance_of(result))
    if isinstance(result.plan, StagePlan):
        return (_stages(instance, len(result.plan.layers)),)
    sharding, _ = read_plan(instance.view, cast("SignaturePlan", result.plan))
    return _layer(sharding), _time(sharding), _memory(sharding)


def _typical(sharding: Sharding) -> tuple[list[Node], str]:
    """Return a small graph whole, of a large one the layer with the commonest layout."""
    nodes, layers, alike = sharding.view.nodes, defaultdict(list), defaultdict(list)
    if len(nodes) <= MOST_OPERATORS:
        return nodes, "The whole graph"
    for node in nodes:
        layers[node.layer].append(node)
    layers.pop(None, None)
    if not layers or max(map(len, layers.values())) > MOST_OPERATORS:
        return nodes[:MOST_OPERATORS], f"The first {MOST_OPERATORS} of {len(nodes):,} operators"
    for layer, own in layers.items():
        chosen = [(sharding.chosen[x], *map(sharding.chosen.get, x.operands)) for x in own]
        alike[tuple(chosen)].append(layer)
    group = max(alike.values(), key=len)
    layer = group[len(group) // 2]
    return layers[layer], f"Layer {layer}, sharded like {len(group)} of {len(layers)} layers"


@guarded
def _layer(sharding: Sharding) -> Picture:
    (nodes, which), view = _typical(sharding), sharding.view
    moves = [[x for x in sharding.moves(sharding.owned(node)) if x.seconds] for node in nodes]
    batch = batch_letters(view)
    rows, top = {}, 1.8
    for node, own in zip(nodes, moves, strict=True):
        rows[node.output], top = top, top + max(4.0, min(len(own), 6) + 1.8)
    figure, (axes,) = canvas(0.155 * top - 0.5)
    axes.set(xlim=(0, 1), ylim=(top - 1, 0))
    axes.axis("off")
    for node, own in zip(nodes, moves, strict=True):
        y = rows[node.output]
        before = max((each for each in rows.values() if each < y), default=0.0)
        for tensor in (each for each in node.operands if each.role != "parameter"):
            start = rows.get(tensor, 0.0)
            if start == before:
                _arrow(axes, (0.24, start + 1.1 * bool(start)), (0.24, y - 1.1), 0.0)
            else:
                _arrow(axes, (0.07, start), (0.07, y), 4 / (y - start + 2))
        _operator(axes, node, describe(sharding, node, batch[node]), y, own)
    every = [move for own in moves for move in own]
    caption = (
        f"{which}, with {counted(len(every), 'resharding')} taking "
        f"{text(sum(x.seconds for x in every), DURATION)}. Collectives on parameters are green, "
        "those on activations orange."
    )
    table = [
        {
            "tensor": move.tensor.name,
            "resharding": f"{move.phase} {layouts.text(move.source)} → {layouts.text(move.target)}",
            "time": text(move.seconds, DURATION),
            "collectives": ", ".join(
                f"{step.collective} along {view.mesh[step.dimension].name}"
                for step in move.path or ()
            ),
        }
        for move in every[:MOST_ROWS]
    ]
    return Picture("layer", "Sharding of each operator", caption, figure, table)


def _arrow(axes: Axes, start: charts.Point, end: charts.Point, bend: float) -> None:
    style = {"arrowstyle": "-|>", "color": GREY, "connectionstyle": f"arc3,rad={bend}"}
    axes.annotate("", end, start, arrowprops=style | {"shrinkA": 0, "shrinkB": 0})


def _words(move: Move) -> str:
    collectives = dict.fromkeys(step.collective.replace("_", "-") for step in move.path or ())
    return f"{move.phase}: {', '.join(collectives)}, {text(move.seconds, DURATION)}"


def _operator(axes: Axes, node: Node, strategy: str, y: float, moves: list[Move]) -> None:
    axes.barh(y, 0.34, 2.2, left=0.07, color=GROUND, edgecolor=BLUE)
    axes.text(0.24, y - 0.45, short(node.name, 22), ha="center", va="center", size=9)
    axes.text(0.24, y + 0.55, short(node.form.equation), ha="center", va="center", size=8)
    # About 50 letters fit at the usual size.
    axes.text(0.43, y - 0.5, strategy, va="center", size=min(9.0, 450 / len(strategy)))
    for line, move in enumerate(moves[:6]):
        paint = GREEN if move.tensor.role == "parameter" else RED
        axes.text(0.43, y + 0.5 + line, _words(move), va="center", size=8, color=paint)


@guarded
def _time(sharding: Sharding) -> Picture:
    terms = ("compute", "activation traffic", "parameter traffic")
    sums: dict[str, list[float]] = defaultdict(lambda: [0.0] * len(terms))
    for node in sharding.view.nodes:
        row, work = sums[role_of(node.name)], sharding.work(node)
        row[0] += work.compute
        row[1] += work.inside
        for move in sharding.moves(sharding.owned(node)):
            row[1 + (move.tensor.role == "parameter")] += move.exposed
    names = sorted(sums, key=lambda name: -sum(sums[name]))[:MOST_OPERATORS]
    figure, (axes,) = canvas(rows=len(names))
    parts = {term: [sums[name][at] for name in names] for at, term in enumerate(terms)}
    charts.stacked_bars(axes, names, parts, ("time per step, all layers", DURATION))
    totals = [text(sum(each), DURATION) for each in zip(*sums.values(), strict=True)]
    caption = "Per step: compute {}, exposed communication of activations {}, of parameters {}."
    table = [
        {"operator": name} | {term: text(sums[name][at], DURATION) for at, term in enumerate(terms)}
        for name in names[:MOST_ROWS]
    ]
    return Picture("time", "Step time by operator", caption.format(*totals), figure, table)


@guarded
def _memory(sharding: Sharding) -> Picture:
    memory = {MEMORY_TERMS.get(term, term): size for term, size in sharding.memory().items()}
    limit = sharding.view.limit
    figure, (axes,) = canvas(rows=len(memory) + 1)
    total = sum(memory.values())
    paints = [*[BLUE] * len(memory), GREY]
    charts.bars(
        axes,
        [*memory, "total"],
        [*memory.values(), total],
        ("memory per device", SIZE),
        colours=paints,
    )
    if limit is not None:
        charts.limit(axes, limit, f"limit {text(limit, SIZE)}", "x")
    term = max(memory, key=memory.__getitem__)
    caption = f"Peak memory is {text(total, SIZE)} per device; the largest part is {term}."
    table = [{"term": name, "memory": text(size, SIZE)} for name, size in memory.items()]
    return Picture("memory", "Memory per device", caption, figure, table)


@guarded
def _stages(instance: OperatorSharding, chosen: int) -> Picture:
    epochs = offers(instance)
    names = [f"{counted(n, 'stage')}, {counted(x.parts, 'partition')}" for n, x in epochs.items()]
    figure, (axes,) = canvas(rows=len(names))
    seconds = [each.seconds for each in epochs.values()]
    paints = [BLUE if stages == chosen else GREY for stages in epochs]
    charts.bars(axes, names, seconds, ("epoch time", DURATION), colours=paints)
    caption = (
        f"With {counted(chosen, 'stage')} an epoch sends {text(epochs[chosen].volume, SIZE)}; "
        f"graph parallelism alone sends {text(epochs[1].volume, SIZE)}."
    )
    table = [
        {"layout": name, "epoch": text(each.seconds, DURATION), "sent": text(each.volume, SIZE)}
        for name, each in zip(names[:MOST_ROWS], epochs.values(), strict=False)
    ]
    return Picture("stages", "Pipeline stages against graph partitions", caption, figure, table)
