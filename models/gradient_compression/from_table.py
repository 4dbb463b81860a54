"""Reads the choices of the layers back from their table."""

from planner.models.base.edited_table import EditedTable
from planner.models.gradient_compression.evaluate import ChoicesPlan
from planner.models.gradient_compression.instance import GradientCompression


def from_table(instance: GradientCompression, table: EditedTable) -> ChoicesPlan:
    """Return the plan in the columns `layer` and `choice`."""
    # This raises an input error unless every layer has exactly one row.
    table.row_of_each("layer", instance.view.layers)
    return ChoicesPlan(layer=tuple(table.texts("layer")), choice=tuple(table.texts("choice")))
