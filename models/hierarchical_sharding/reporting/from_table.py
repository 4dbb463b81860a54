"""Parses a plan from a table that the user may have edited; the inverse of `table.py`.

The table has one row per state (parameters, optional secondary copy, gradients, optimizer), and
the column `over <level>` holds the state's number of shards at that level. A mixed plan has such
rows for each share, which is a set of equally sharded layers. Its column `layers` names the share,
as in `4 x block`.
"""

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

    - `layers` names the share of a row. Without it, the plan shards all layers alike.
    - `schedule` is the index of the plan's micro-batch size and recomputation, by default 0.
    - `<collective> bits` is the width to which a collective is quantised. The rows of a share must
      agree on it.
    - `kept for backward` says whether gathered parameters stay in memory for the backward pass.
      It holds for a share if any of its rows says so.
    """
    view = instance.view
    rows_by_share = _rows_by_share(table)
    schedule = 0
    if "schedule" in table:
        schedule = _common_value(table, "schedule", range(len(table)), "every row")

    # The number of shards as [level][row]; `machine.names` lists the levels.
    degree_columns = [table.integers(f"over {level}").tolist() for level in view.machine.names]
    quantised = [name for name in COLLECTIVES if f"{name} bits" in table]
    is_kept = table.flags("kept for backward")

    def sharding(row_of: dict[str, int]) -> Sharding:
        """Return the sharding of one share, given the row of each of its states."""
        degrees = {}
        for state in STATES:
            # Without a row of its own, the secondary copy is sharded like the parameters.
            row = row_of.get(state, row_of["parameters"])
            degrees[state] = [column[row] for column in degree_columns]

        bits = {
            name: _common_value(table, f"{name} bits", row_of.values(), "the rows of all states")
            for name in quantised
        }
        keep = any(is_kept[row] for row in row_of.values())
        return Sharding.model_validate({**degrees, "keep": keep, "bits": bits})

    if "layers" not in table:
        if len(rows_by_share) > 1:
            # Without labels, only a repeated state can have begun a second share.
            repeated_row = rows_by_share[1]["parameters"]
            raise table.error(repeated_row, "state", "it is listed twice", "Keep one.")
        return UniformPlan(sharding=sharding(rows_by_share[0]), schedule=schedule)

    labels = table.texts("layers")
    shares = []
    for row_of in rows_by_share:
        label_row = row_of["parameters"]
        count, _, layer = labels[label_row].partition(" x ")
        if not count.isdecimal() or not layer:
            fix = "Write a count and a layer class, such as `4 x block`."
            raise table.error(label_row, "layers", "this is not a count and a layer class", fix)
        shares.append(Share(layer=layer, count=int(count), sharding=sharding(row_of)))
    return MixedPlan(shares=tuple(shares), schedule=schedule)


def _common_value(table: EditedTable, column: str, rows: Iterable[int], where: str) -> int:
    """Return the integer that all `rows` have in a column; `where` names them in the error."""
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
    shares: list[dict[str, int]] = []
    current_share: dict[str, dict[str, int]] = {}  # For each label, the last share that has it.

    # `positions` gives the index in `STATES` of each row's state, and rejects unknown states.
    for row, position in enumerate(table.positions("state", STATES)):
        label = labels[row]
        state = STATES[position]
        if label not in current_share or state in current_share[label]:
            current_share[label] = {}
            shares.append(current_share[label])
        current_share[label][state] = row

    # An empty table is checked as one share without rows, so that it gets the same error.
    for row_of in shares or [{}]:
        for state in ("parameters", "gradients", "optimizer"):
            if state not in row_of:
                fix = "Give one row each for `parameters`, `gradients` and `optimizer`."
                raise refuse("plan-table", f"a row for `{state}` is missing", fix)
    return shares
