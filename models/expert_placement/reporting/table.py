"""A placement as rows: one for each GPU in each layer."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table
from planner.models.expert_placement.costs.objectives import gpu_loads
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement


def table(instance: ExpertPlacement, plan: Placement) -> Table:
    """Return the experts and profile tokens of each GPU; layers are numbered as in the decoder."""
    view, topology = instance.view, instance.topology
    placed = plan.by_gpu(view)
    load = gpu_loads(view, view.profile, placed, plan.shares)

    def make(rows: IntArray) -> list[Column]:
        layer, gpu = np.divmod(rows, view.gpus)
        held = [" ".join(map(str, slots[slots >= 0])) for slots in placed[layer, gpu]]
        return [
            Column("layer", view.decoder_layers[layer]),
            Column("node", view.working[gpu] // (topology.gpus // topology.nodes)),
            Column("gpu", view.working[gpu]),
            Column("experts", np.array(held, dtype=object)),
            Column("load", load[layer, gpu], "tokens"),
        ]

    totals = "These loads are totals; the objective takes the busiest GPU of each step"
    return Table("layer-GPU pairs", load.size, make, totals if view.sums_steps else "")
