"""Where the setting `workload.placed_by_time` takes effect."""

from planner.models.expert_placement.costs.layer_time import has_layer_time, is_timed_by_node
from planner.models.expert_placement.costs.sglang_kernels import deepep_obstacle
from planner.models.expert_placement.view import View


def is_placed_by_time(view: View) -> bool:
    """Return whether the search may trade balance for less traffic between nodes."""
    fields = view.fields
    if not (fields.workload.placed_by_time and fields.balances):
        return False

    # Layers are chosen one by one, with shares that follow from the placement.
    if view.confined_groups or fields.pin or fields.limits_moves or fields.split == "uneven":
        return False

    # Without DeepEP, the exported flags send every token to all GPUs, so groups save nothing.
    if deepep_obstacle(view, view.gpus):
        return False

    can_group = view.node_groups > 0 and view.slots <= view.experts // view.nodes
    return can_group and has_layer_time(view) and is_timed_by_node(view)
