"""Reads a plan back from its table, which a user may have edited.

The table has a row per operator, or the columns `stage` and `layers` for a pipeline:

    operator  signature  weights  optimizer state
    up_0      b f        B S1     S0 S1
    act_0     b f
"""

from planner.models.base.edited_table import EditedTable
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.plan import (
    OperatorChoice,
    ParameterChoice,
    SignaturePlan,
    StagePlan,
)


def from_table(instance: OperatorSharding, table: EditedTable) -> SignaturePlan | StagePlan:
    """Return the plan in the columns `operator`, `signature`, `weights` and `optimizer state`."""
    if "stage" in table:
        order = table.integers("stage").argsort(kind="stable")
        return StagePlan(layers=tuple(table.integers("layers")[order].tolist()))

    nodes = instance.view.nodes
    rows = table.row_of_each("operator", [node.name for node in nodes])
    signatures = table.texts("signature")
    placements = _placements(instance, table, "weights")
    states = {}
    if "optimizer state" in table:
        states = _placements(instance, table, "optimizer state")

    return SignaturePlan(
        operators=tuple(
            OperatorChoice(name=node.name, signature=signatures[row])
            for node, row in zip(nodes, rows, strict=True)
        ),
        parameters=tuple(
            ParameterChoice(name=name, placement=placement, state=states.get(name))
            for name, placement in placements.items()
        ),
    )


def _placements(instance: OperatorSharding, table: EditedTable, column: str) -> dict[str, str]:
    """Return the placement of each parameter. A cell lists those of its operator's parameters."""
    operators = instance.view.operators
    placement_of: dict[str, str] = {}
    cells = zip(table.texts("operator"), table.texts(column), strict=True)
    for row, (operator, cell) in enumerate(cells):
        names = [parameter.name for parameter in operators[operator].parameters]
        placements = [entry.strip() for entry in cell.split(",") if entry.strip()]
        if len(placements) != len(names):
            message = f"`{operator}` has {len(names)} parameters, not {len(placements)}"
            raise table.error(row, column, message, "Separate their placements by commas.")

        # A shared parameter appears in several rows, which must agree.
        for name, placement in zip(names, placements, strict=True):
            if placement_of.setdefault(name, placement) != placement:
                message = f"`{name}` is `{placement_of[name]}` in an earlier row"
                raise table.error(row, column, message, "Change it in every row that reads it.")
    return placement_of
