"""A placement as a table, with a row for the experts and the load of each GPU in each layer."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table
from planner.models.expert_placement.costs.exchanges import gpu_loads
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


def table(instance: ExpertPlacement, plan: Placement) -> Table:
    """Return the table of a plan; a load is the GPU's tokens in the routing that was planned on.

    Layers are numbered among all decoder layers, and GPUs among all GPUs, including failed ones.
    """
    view = instance.view
    gpus_per_node = instance.topology.gpus // instance.topology.nodes
    placed = plan.by_gpu(view)  # [layer, GPU, slot]; -1 marks an empty slot.
    load = gpu_loads(view, view.profile, placed, plan.shares)  # [layer, GPU]

    def columns_of(rows: IntArray) -> list[Column]:
        """Return the columns for the requested row numbers; rows are sorted by layer and GPU."""
        layer, gpu = np.divmod(rows, view.gpus)
        expert_lists = [" ".join(map(str, slots[slots >= 0])) for slots in placed[layer, gpu]]
        return [
            Column("layer", view.decoder_layers[layer]),
            Column("node", view.working[gpu] // gpus_per_node),
            Column("gpu", view.working[gpu]),
            Column("experts", np.array(expert_lists, dtype=object)),
            Column("load", load[layer, gpu], "tokens"),
        ]

    note = ""
    if view.sums_steps:
        note = "These loads are totals; the objective takes the busiest GPU of each step"
    return Table("layer-GPU pairs", load.size, columns_of, note)
