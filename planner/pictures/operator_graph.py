"""A diagram of one layer of a sharded model: its operators, their strategies and reshardings.

The operators are boxes from top to bottom, joined by arrows for their activations. Beside each box
stand its strategy and its *moves*: the reshardings of its tensors. The `path` of a move is its
sequence of collectives, each along one dimension of the device mesh, or `None` if there is none.

The horizontal coordinate is a share of the figure's width. The vertical one counts lines of text
from the top.
"""

from collections import defaultdict

from matplotlib.axes import Axes

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted
from planner.models.operator_sharding import layouts
from planner.models.operator_sharding.graph import Node, Tensor
from planner.models.operator_sharding.step import Move, Sharding
from planner.models.operator_sharding.strategy import batch_letters, describe
from planner.pictures import charts
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, GREEN, GREY, GROUND, RED, canvas, short, text

MAX_OPERATORS = 16
MAX_LISTED_MOVES = 6
BOX_LEFT, BOX_CENTRE, BOX_WIDTH = 0.07, 0.24, 0.34
BOX_HEIGHT = 2.2
TEXT_LEFT = 0.43
MIN_ROW_HEIGHT = 4.0
ROW_MARGIN = 1.8
"""The height of an operator's row beyond its lines of moves, and the y of the first box."""
LINE_INCHES = 0.155


@guarded
def layer(sharding: Sharding) -> Picture:
    """Return the diagram of a typical layer, or of the whole graph if it is small."""
    view = sharding.view
    nodes, selection = _typical_nodes(sharding)
    batch_letter = batch_letters(view)  # By operator, the letter of the batch axis in its einsum.

    # Place the boxes. The y of a box's centre is stored under the output of its operator.
    moves_by_node = []
    y_of_output: dict[Tensor, float] = {}
    next_y = ROW_MARGIN
    for node in nodes:
        # An operator owns its output, and the inputs and parameters that it is the first to read.
        moves = [move for move in sharding.moves(sharding.owned(node)) if move.seconds]
        moves_by_node.append(moves)
        y_of_output[node.output] = next_y
        next_y += max(MIN_ROW_HEIGHT, min(len(moves), MAX_LISTED_MOVES) + ROW_MARGIN)

    figure, (axes,) = canvas(LINE_INCHES * next_y - 0.5)
    axes.set(xlim=(0, 1), ylim=(next_y - 1, 0))
    axes.axis("off")
    for node, moves in zip(nodes, moves_by_node, strict=True):
        _draw_inputs(axes, node, y_of_output)
        strategy = describe(sharding, node, batch_letter[node])
        _draw_operator(axes, node, strategy, y_of_output[node.output], moves)

    all_moves = [move for moves in moves_by_node for move in moves]
    caption = (
        f"{selection}, with {counted(len(all_moves), 'resharding')} taking "
        f"{text(sum(move.seconds for move in all_moves), DURATION)}. Collectives on parameters "
        "are green, those on activations orange."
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
        for move in all_moves[:MOST_ROWS]
    ]
    return Picture("layer", "Sharding of each operator", caption, figure, table)


def _typical_nodes(sharding: Sharding) -> tuple[list[Node], str]:
    """Return the operators to draw, and words that say which they are."""
    nodes = sharding.view.nodes
    if len(nodes) <= MAX_OPERATORS:
        return nodes, "The whole graph"

    nodes_of_layer = defaultdict(list)
    for node in nodes:
        if node.layer is not None:
            nodes_of_layer[node.layer].append(node)
    if not nodes_of_layer or max(map(len, nodes_of_layer.values())) > MAX_OPERATORS:
        return nodes[:MAX_OPERATORS], f"The first {MAX_OPERATORS} of {len(nodes):,} operators"

    # Draw the middle layer of the largest set of layers that are sharded alike. `chosen` has the
    # layout of each operator and parameter; an activation has no entry.
    layers_by_choices = defaultdict(list)
    for number, members in nodes_of_layer.items():
        choices = tuple(
            (sharding.chosen[node], *map(sharding.chosen.get, node.operands)) for node in members
        )
        layers_by_choices[choices].append(number)

    alike = max(layers_by_choices.values(), key=len)
    middle = alike[len(alike) // 2]
    words = f"Layer {middle}, sharded like {len(alike)} of {len(nodes_of_layer)} layers"
    return nodes_of_layer[middle], words


def _draw_inputs(axes: Axes, node: Node, y_of_output: dict[Tensor, float]) -> None:
    """Draw an arrow for each activation that an operator reads.

    An activation whose producer is not drawn comes from the top edge, where y is 0.
    """
    y = y_of_output[node.output]
    y_above = max((other for other in y_of_output.values() if other < y), default=0.0)
    for tensor in node.operands:
        if tensor.role == "parameter":
            continue

        source_y = y_of_output.get(tensor, 0.0)
        if source_y == y_above:  # A straight arrow comes from directly above.
            start_y = source_y + BOX_HEIGHT / 2 if tensor in y_of_output else 0.0
            _arrow(axes, (BOX_CENTRE, start_y), (BOX_CENTRE, y - BOX_HEIGHT / 2), bend=0.0)
        else:  # An arc passes to the left of the boxes between. The longer it is, the flatter.
            _arrow(axes, (BOX_LEFT, source_y), (BOX_LEFT, y), bend=4 / (y - source_y + 2))


def _arrow(axes: Axes, start: charts.Point, end: charts.Point, bend: float) -> None:
    """Draw an arrow whose curvature `bend` is relative to its length; 0 gives a straight one."""
    style = {"arrowstyle": "-|>", "color": GREY, "connectionstyle": f"arc3,rad={bend}"}
    axes.annotate("", end, start, arrowprops=style | {"shrinkA": 0, "shrinkB": 0})


def _draw_operator(axes: Axes, node: Node, strategy: str, y: float, moves: list[Move]) -> None:
    """Draw an operator's box with its name and equation, and its strategy and moves beside it."""
    axes.barh(y, BOX_WIDTH, BOX_HEIGHT, left=BOX_LEFT, color=GROUND, edgecolor=BLUE)
    axes.text(BOX_CENTRE, y - 0.45, short(node.name, 22), ha="center", va="center", size=9)
    axes.text(BOX_CENTRE, y + 0.55, short(node.form.equation), ha="center", va="center", size=8)

    # About 50 letters fit at 9 points, and a longer strategy gets a smaller font.
    axes.text(TEXT_LEFT, y - 0.5, strategy, va="center", size=min(9.0, 450 / len(strategy)))
    for line, move in enumerate(moves[:MAX_LISTED_MOVES]):
        paint = GREEN if move.tensor.role == "parameter" else RED
        axes.text(TEXT_LEFT, y + 0.5 + line, _move_text(move), va="center", size=8, color=paint)


def _move_text(move: Move) -> str:
    collectives = dict.fromkeys(step.collective.replace("_", "-") for step in move.path or ())
    return f"{move.phase}: {', '.join(collectives)}, {text(move.seconds, DURATION)}"
