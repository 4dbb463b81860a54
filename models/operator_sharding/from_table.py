"""Reads signatures and placements, or stages, back from their table."""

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
    states = _placements(instance, table, "optimizer state") if "optimizer state" in table else {}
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
    """Return the placement of each parameter; a cell lists those that its operator reads."""
    operators = instance.view.operators
    found: dict[str, str] = {}
    cells = zip(table.texts("operator"), table.texts(column), strict=True)
    for row, (operator, cell) in enumerate(cells):
        names = [each.name for each in operators[operator].operands if each.role == "parameter"]
        placements = [each.strip() for each in cell.split(",") if each.strip()]
        if len(placements) != len(names):
            message = f"`{operator}` has {len(names)} parameters, not {len(placements)}"
            raise table.error(row, column, message, "Separate their placements by commas.")
        for name, placement in zip(names, placements, strict=True):
            if found.setdefault(name, placement) != placement:
                message = f"`{name}` is `{found[name]}` in an earlier row"
                raise table.error(row, column, message, "Change it in every row that reads it.")
    return found
