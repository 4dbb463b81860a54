"""Reads a sharding back from its table."""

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
from planner.models.hierarchical_sharding.table import STATES
from planner.models.hierarchical_sharding.view import COLLECTIVES


def from_table(instance: HierarchicalSharding, table: EditedTable) -> ShardingPlan:
    """Return the plan in the columns `state`, `over <level>` and, if present, the optional ones.

    A row of `parameters` begins each share of a mixed plan, and holds what applies to all of it.
    """
    view = instance.view
    groups = _groups(table)
    schedule = int(table.integers("schedule")[0]) if "schedule" in table else 0
    degrees = [table.integers(f"over {level}").tolist() for level in view.machine.names]
    bits = {name: table.integers(f"{name} bits") for name in COLLECTIVES if f"{name} bits" in table}
    is_kept = table.flags("kept for backward")

    def sharding(rows: dict[str, int]) -> Sharding:
        first = rows["parameters"]
        shards = {state: [level[rows.get(state, first)] for level in degrees] for state in STATES}
        precisions = {name: int(column[first]) for name, column in bits.items()}
        return Sharding.model_validate({**shards, "keep": is_kept[first], "bits": precisions})

    if "layers" not in table:
        if len(groups) > 1:
            raise table.error(groups[1]["parameters"], "state", "it is listed twice", "Keep one.")
        return UniformPlan(sharding=sharding(groups[0]), schedule=schedule)
    labels = table.texts("layers")
    shares = []
    for rows in groups:
        count, _, layer = labels[rows["parameters"]].partition(" x ")
        if not count.isdecimal() or not layer:
            fix = "Write a count and a class of layers, as in `4 x block`."
            raise table.error(rows["parameters"], "layers", "these are no layers", fix)
        shares.append(Share(layer=layer, count=int(count), sharding=sharding(rows)))
    return MixedPlan(shares=tuple(shares), schedule=schedule)


def _groups(table: EditedTable) -> list[dict[str, int]]:
    """Return the row of each state, for each run of rows in which no state repeats."""
    groups: list[dict[str, int]] = [{}]
    for row, position in enumerate(table.positions("state", STATES)):
        if STATES[position] in groups[-1]:
            groups.append({})
        groups[-1][STATES[position]] = row
    for rows in groups:
        for state in ("parameters", "gradients", "optimizer"):
            if state not in rows:
                fix = "Give one row each for `parameters`, `gradients` and `optimizer`."
                raise refuse("plan-table", f"a row for `{state}` is missing", fix)
    return groups
