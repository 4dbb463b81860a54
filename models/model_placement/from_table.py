"""Reads a placement back from its table."""

from planner.models.base.edited_table import EditedTable
from planner.models.model_placement.instance import ModelPlacement
from planner.models.model_placement.plan import Placement


def from_table(instance: ModelPlacement, table: EditedTable) -> Placement:
    """Return the plan in the columns `node`, `model`, `kept`, `share` and `policy`."""
    view = instance.view

    # `positions` gives each cell's index among the listed names, so `lru` and `resident` are 1.
    is_lru = "policy" in table and table.positions("policy", ("static", "lru")).any()
    return Placement(
        model=table.positions("model", view.models),
        node=table.positions("node", view.nodes),
        resident=table.positions("kept", ("on demand", "resident")),
        share=table.numbers("share"),
        policy="lru" if is_lru else "static",
    )
