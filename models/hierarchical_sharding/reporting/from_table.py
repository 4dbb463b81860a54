"""Parses a plan from a table that the user may have edited; the inverse of `table.py`."""

from collections.abc import Iterable

from planner.models.base.edited_table import EditedTable
from planner.models.base.errors import refuse
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import (
    MixedPlan,
    Sharding,
    ShardingPlan,
    Share,
    UniformPlan,
)
from planner.models.hierarchical_sharding.reporting.table import STATES
from planner.models.hierarchical_sharding.view import COLLECTIVES


def from_table(instance: HierarchicalSharding, table: EditedTable) -> ShardingPlan:
    """Return the plan in the columns `state`, `over <level>` and, if present, the optional ones.

    The rows of a share of a mixed plan have the same `layers`, and must agree on their bits.
    """
    view = instance.view
    groups = _rows_by_share(table)
    schedule = 0
    if "schedule" in table:
        schedule = _common_value(table, "schedule", range(len(table)), "every row")
    degrees = [table.integers(f"over {level}").tolist() for level in view.machine.names]
    quantised = [name for name in COLLECTIVES if f"{name} bits" in table]
    is_kept = table.flags("kept for backward")

    def sharding(rows: dict[str, int]) -> Sharding:
        first = rows["parameters"]
        shards = {state: [level[rows.get(state, first)] for level in degrees] for state in STATES}
        bits = {
            name: _common_value(table, f"{name} bits", rows.values(), "the rows of all states")
            for name in quantised
        }
        keep = any(is_kept[row] for row in rows.values())
        return Sharding.model_validate({**shards, "keep": keep, "bits": bits})

    if "layers" not in table:
        if len(groups) > 1:
            raise table.error(groups[1]["parameters"], "state", "it is listed twice", "Keep one.")
        return UniformPlan(sharding=sharding(groups[0]), schedule=schedule)
    labels = table.texts("layers")
    shares = []
    for rows in groups:
        count, _, layer = labels[rows["parameters"]].partition(" x ")
        if not count.isdecimal() or not layer:
            fix = "Write a count and a layer class, such as `4 x block`."
            raise table.error(
                rows["parameters"], "layers", "this is not a count and a layer class", fix
            )
        shares.append(Share(layer=layer, count=int(count), sharding=sharding(rows)))
    return MixedPlan(shares=tuple(shares), schedule=schedule)


def _common_value(table: EditedTable, column: str, rows: Iterable[int], where: str) -> int:
    """Return the one integer that some rows have in a column."""
    values = table.integers(column)
    first, *others = rows
    for row in others:
        if values[row] != values[first]:
            message = f"this is {values[row]}, but {values[first]} in row {first}"
            raise table.error(row, column, message, f"Write the same value in {where}.")
    return int(values[first])


def _rows_by_share(table: EditedTable) -> list[dict[str, int]]:
    """Return the row of each state, for each share; a state that repeats begins another share."""
    labels = table.texts("layers") if "layers" in table else [""] * len(table)
    groups: list[dict[str, int]] = []
    latest: dict[str, dict[str, int]] = {}
    for row, position in enumerate(table.positions("state", STATES)):
        label = labels[row]
        if label not in latest or STATES[position] in latest[label]:
            latest[label] = {}
            groups.append(latest[label])
        latest[label][STATES[position]] = row
    for rows in groups or [{}]:
        for state in ("parameters", "gradients", "optimizer"):
            if state not in rows:
                fix = "Give one row each for `parameters`, `gradients` and `optimizer`."
                raise refuse("plan-table", f"a row for `{state}` is missing", fix)
    return groups
