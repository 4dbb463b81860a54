"""Whether a placement's experts exceed the memory of a GPU, and what would make them fit."""

import math

from planner.models.base.quantities import SIZE
from planner.models.base.readable import counted, readable
from planner.models.expert_placement.view import View

ADVISED_SHARE = 0.8
"""Share of a GPU's memory that the advice fills; attention and the KV cache need the rest."""
SMALLEST_WEIGHT = 0.5
"""Bytes of an FP4 weight."""


def memory_excess(view: View, needed: object) -> str | None:
    """Return a clause if the metric `memory_per_gpu` is known to exceed the GPU's memory."""
    memory = view.fields.topology.gpu_memory
    if not memory or not isinstance(needed, float) or needed <= memory:
        return None
    return f"take {readable(needed, SIZE)} of a GPU with {readable(memory, SIZE)}"


def does_not_fit(view: View, needed: object) -> str | None:
    """Return one sentence with the excess and its fix, or `None` unless there is an excess."""
    excess = memory_excess(view, needed)
    if excess is None:
        return None

    fix = f"use {_size_that_fits(view)}"
    width = view.model.bytes_per_weight
    if width > SMALLEST_WEIGHT:
        fix += f", or set `model.bytes_per_weight` if a weight is smaller than {width:g} B"
    return f"The experts do not fit, as they {excess}: {fix}"


def _size_that_fits(view: View) -> str:
    """Return fewer slots on the same GPUs, or else more nodes with as many spare slots as now."""
    memory, expert_bytes = view.fields.topology.gpu_memory, view.expert_bytes
    assert memory is not None
    assert expert_bytes is not None

    most_slots = int(ADVISED_SHARE * memory / (view.layers * expert_bytes))
    fewest_slots = math.ceil(view.experts / view.gpus)
    if most_slots >= fewest_slots:
        return f"at most {counted(most_slots, 'slot')} per GPU and layer"
    if most_slots == 0:
        return "GPUs with more memory"

    spare_slots = min(view.slots - fewest_slots, most_slots // 2)
    gpus_per_node = view.fields.topology.gpus // view.fields.topology.nodes
    nodes = math.ceil(view.experts / (most_slots - spare_slots) / gpus_per_node)
    gpus = nodes * gpus_per_node
    slots = math.ceil(view.experts / gpus) + spare_slots
    return f"{counted(gpus, 'GPU')} with {counted(slots, 'slot')} per layer"
