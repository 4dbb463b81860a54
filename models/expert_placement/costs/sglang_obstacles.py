"""Why SGLang cannot start the server of a placement, however much memory it has.

The verdict, its advice and the exported flags all use these checks. Each returns a clause in which
"it" is SGLang, or `None`.
"""

import numpy as np

from planner.models.expert_placement.costs.sglang_kernels import (
    deepep_obstacle,
    missing_kernels,
    selects_deepep,
    shared_expert_needs_deepep,
)
from planner.models.expert_placement.input.engine_support import UNKNOWN, family_of
from planner.models.expert_placement.view import View


def start_obstacle(view: View) -> str | None:
    """Return the first of all obstacles."""
    return missing_kernels(view) or unequal_nodes(view) or size_obstacle(view)


def unequal_nodes(view: View) -> str | None:
    """Return the obstacle of nodes with unequally many working GPUs."""
    sizes = np.bincount(view.node_of_gpu)
    if sizes.min() == sizes.max():
        return None
    return f"it needs equal nodes, but these have {sizes.min()} to {sizes.max()} working GPUs"


def size_obstacle(view: View) -> str | None:
    """Return an obstacle that other numbers of GPUs or slots may remove."""
    name = view.model.name
    family = family_of(name) or UNKNOWN
    if view.gpus > view.experts and not family.allows_more_gpus_than_experts:
        return f"it does not build {name} on more GPUs than its {view.experts} experts"
    if view.has_replicas and family.sglang != "replicas":
        slots = f"{view.slots_per_layer} slots for {view.experts} experts"
        return f"it cannot replicate the experts of {name}, and the GPUs have {slots}"

    if shared_expert_needs_deepep(view, view.gpus) and not selects_deepep(view, view.gpus):
        cause = f"without DeepEP it cannot divide the shared expert over {view.gpus} GPUs"
        return f"{cause}, and {deepep_obstacle(view, view.gpus)}"
    return None


def sizes_sglang(view: View) -> bool:
    """Return whether the instance states a load, which only a server of SGLang is checked for.

    Without one, the map may be meant for any engine. The rule `by_rank` is vLLM-Ascend's.
    """
    workload = view.fields.workload
    has_load = workload.requests is not None or workload.phase != "both"
    return has_load and view.fields.split != "by_rank"
