"""A plan as a table, with a row for each operator or pipeline stage."""

from collections.abc import Iterable, Mapping

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.quantities import DURATION
from planner.models.base.table import Column, Table
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.graph import Node, Tensor
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import OUTPUT, Layout, text
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.strategy import batch_letters, describe


def table(instance: OperatorSharding, plan: SignaturePlan | StagePlan) -> Table:
    """Return one row per operator, with the moves of its output and of what it reads first."""
    if isinstance(plan, StagePlan):
        return _stage_table(plan)

    view = instance.view
    sharding, violations = read_plan(view, plan)
    batch_letter = batch_letters(view)
    shows_states = not violations and any(
        sharding.states[parameter] != sharding.chosen[parameter] for parameter in view.parameters
    )

    def columns(rows: IntArray) -> list[Column]:
        nodes = [view.nodes[row] for row in rows]
        compute = []
        communication = []
        for node in nodes:
            work = sharding.work(node)
            resharding = sum(move.exposed for move in sharding.moves(sharding.owned(node)))
            compute.append(work.compute)
            communication.append(work.inside + resharding)

        # Columns that need no knowledge of the notation come first: narrow terminals hide the rest.
        result = [
            _texts("operator", (node.name for node in nodes)),
            _texts("strategy", (describe(sharding, node, batch_letter[node]) for node in nodes)),
            Column("compute", np.array(compute, float), DURATION),
            Column("communication", np.array(communication, float), DURATION),
            _texts("equation", (node.form.equation for node in nodes)),
            _texts("signature", (text(sharding.chosen[node]) for node in nodes)),
            _texts("weights", (_of_parameters(node, sharding.chosen) for node in nodes)),
        ]
        if shows_states:
            states = (_of_parameters(node, sharding.states) for node in nodes)
            result.append(_texts("optimizer state", states))
        result.append(_texts("output", (text(sharding.placement(node, OUTPUT)) for node in nodes)))
        return result

    return Table("operators", 0 if violations else len(view.nodes), columns)


def _stage_table(plan: StagePlan) -> Table:
    layers = np.array(plan.layers)

    def columns(rows: IntArray) -> list[Column]:
        return [Column("stage", rows), Column("layers", layers[rows])]

    return Table("stages", len(layers), columns)


def _texts(heading: str, cells: Iterable[str | None]) -> Column:
    return Column(heading, np.array(list(cells), object))


def _of_parameters(node: Node, placements: Mapping[Node | Tensor, Layout]) -> str | None:
    """Return the placements of an operator's parameters as one cell; `None` if it has none."""
    return ", ".join(text(placements[parameter]) for parameter in node.parameters) or None
