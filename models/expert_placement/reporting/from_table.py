"""Reads a placement back from the table of `table.py`, which the user may have edited.

Each row lists the experts of one GPU in one layer. Other columns are ignored:

    layer,gpu,experts
    0,0,0 3
    0,1,1 2
"""

import numpy as np

from planner.models.base.edited_table import EditedTable, only_a_summary
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


def from_table(instance: ExpertPlacement, table: EditedTable) -> Placement:
    """Return the plan in the columns `layer`, `gpu` and `experts`; a GPU without a row is empty."""
    if instance.split == "uneven":
        raise only_a_summary("with `split: uneven` it lacks each replica's share of the tokens")

    # The table numbers all decoder layers and all GPUs; a plan only MoE layers and working GPUs.
    view = instance.view
    layer_of_row = table.positions("layer", view.decoder_layers.tolist())
    gpu_of_row = table.positions("gpu", view.working.tolist())

    valid_ids = {str(expert) for expert in range(view.experts)}
    placed = np.full((view.layers, view.gpus, view.slots), -1)  # -1 marks an empty slot.
    for row, text in enumerate(table.texts("experts")):
        experts = text.split()
        slots = placed[layer_of_row[row], gpu_of_row[row]]
        if len(experts) > view.slots or not valid_ids.issuperset(experts):
            fix = f"Write up to {view.slots} numbers from 0 to {view.experts - 1}, such as `0 1`."
            raise table.error(row, "experts", f"`{text[:60]}` does not fit a GPU", fix)
        if (slots >= 0).any():
            raise table.error(row, "gpu", "this GPU has two rows in one layer", "Keep one.")
        slots[: len(experts)] = [int(expert) for expert in experts]

    return Placement(experts=placed.reshape(view.layers, -1))
