"""Reads a placement back from its table."""

import numpy as np

from planner.models.base.edited_table import EditedTable, only_a_summary
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


def from_table(instance: ExpertPlacement, table: EditedTable) -> Placement:
    """Return the plan in the columns `layer`, `gpu` and `experts`; a GPU without a row is empty."""
    if instance.split == "uneven":
        raise only_a_summary("with `split: uneven` it lacks each replica's share of the tokens")
    view = instance.view
    layers = table.positions("layer", view.decoder_layers.tolist())
    gpus = table.positions("gpu", view.working.tolist())
    known = {str(expert) for expert in range(view.experts)}
    placed = np.full((view.layers, view.gpus, view.slots), -1)
    for row, text in enumerate(table.texts("experts")):
        experts = text.split()
        slots = placed[layers[row], gpus[row]]
        if len(experts) > view.slots or not known.issuperset(experts):
            fix = f"Write up to {view.slots} numbers from 0 to {view.experts - 1}, such as `0 1`."
            raise table.error(row, "experts", f"`{text[:60]}` does not fit a GPU", fix)
        if (slots >= 0).any():
            raise table.error(row, "gpu", "this GPU has two rows in one layer", "Keep one.")
        slots[: len(experts)] = [int(expert) for expert in experts]
    return Placement(experts=placed.reshape(view.layers, -1))
