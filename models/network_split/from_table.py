"""Reads a split back from its table."""

from planner.models.base.edited_table import EditedTable
from planner.models.network_split.evaluate import SplitPlan
from planner.models.network_split.instance import NetworkSplit


def from_table(instance: NetworkSplit, table: EditedTable) -> SplitPlan:
    """Return the plan in the columns `layer` and `side`."""
    layers = instance.view.names[1:]  # The first node is the input.
    rows = table.row_of_each("layer", layers)
    is_local = table.positions("side", ("cloud", "device"))[rows]
    return SplitPlan(device=tuple(name for at, name in enumerate(layers) if is_local[at]))
