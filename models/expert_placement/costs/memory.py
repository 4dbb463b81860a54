"""Whether a placement's weights exceed the memory of a GPU, and what would make them fit."""

import functools
import math
from dataclasses import replace

from planner.models.base.quantities import SIZE
from planner.models.base.readable import counted, readable
from planner.models.descriptions.catalog import model_catalog, model_fields_of
from planner.models.descriptions.transformer import Tensor, Transformer
from planner.models.expert_placement.input.engine_support import (
    TP_SIZES,
    family_of,
    shared_expert_divides,
)
from planner.models.expert_placement.input.fields import named_sizes
from planner.models.expert_placement.view import View

ADVISED_SHARE = 0.8
"""Share of a GPU's memory that the advice fills with weights; the KV cache needs the rest."""
SMALLEST_WEIGHT = 0.5
"""Bytes of an FP4 weight."""
UNQUANTISED_WEIGHT = 2.0
"""Bytes of a BF16 weight."""


def missing_memory(view: View, expert_memory: object) -> float | None:
    """Return the bytes that a GPU is known to lack, given the metric `memory_per_gpu`."""
    memory = view.fields.topology.gpu_memory
    if not memory or not isinstance(expert_memory, float):
        return None
    needed = expert_memory + (other_weights(view, view.gpus) or 0)
    return needed - memory if needed > memory else None


def does_not_fit(view: View, expert_memory: object) -> str | None:
    """Return one sentence with the excess and its fix, or `None` unless there is an excess."""
    if missing_memory(view, expert_memory) is None:
        return None
    taken = memory_taken(view, expert_memory)
    return f"The experts do not fit, as they take {taken}: {memory_fix(view)}"


def memory_taken(view: View, expert_memory: object) -> str:
    """Return what the experts and the other weights take of a GPU whose memory is known."""
    memory = view.fields.topology.gpu_memory
    assert memory is not None
    assert isinstance(expert_memory, float)

    taken = readable(expert_memory, SIZE)
    if others := other_weights(view, view.gpus):
        taken += f" and the other weights {readable(others, SIZE)}"
    return f"{taken} of a GPU with {readable(memory, SIZE)}"


def other_weights(view: View, gpus: int) -> float | None:
    """Return a GPU's bytes of all weights but routed experts; `None` if the model is unknown.

    They are divided as by the flags that the export for SGLang prints for so many GPUs.
    """
    model = view.model
    family = family_of(model.name)
    if model.name is None or family is None:
        return None

    tensors = _other_tensors(model.name)
    sizes = named_sizes(model.name, "current")
    is_changed = any(getattr(model, key) != sizes[key] for key in ("layers", "hidden"))
    if is_changed or not tensors:
        return None

    # Beyond these sizes attention is data-parallel, so each GPU holds all of it.
    shards = gpus if gpus in TP_SIZES else 1
    if view.fields.split == "by_rank":  # vLLM-Ascend's degree is a field.
        shards = max(shards, view.fields.topology.tensor_parallel)
    uses_deepep = view.fields.split in ("nearest", "uneven")
    shards_shared_expert = not uses_deepep and shared_expert_divides(model, family, gpus)

    # The 4-bit checkpoints of the catalog quantise only routed experts, and none its vocabulary.
    is_4bit = max(model.bytes_per_weight, family.bytes_per_weight) < 1
    total = 0.0
    for tensor in tensors:
        is_quantised = not is_4bit and tensor.kind not in ("embedding", "output")
        size = tensor.parameters * (model.bytes_per_weight if is_quantised else UNQUANTISED_WEIGHT)
        if tensor.kind == "shared_experts":
            size /= gpus if shards_shared_expert else 1
        elif tensor.cut is not None:
            size /= shards
        total += size
    return total


@functools.cache
def _other_tensors(name: str) -> tuple[Tensor, ...]:
    """Return a catalog model's tensors other than routed experts; none if they are unknown."""
    if "moe" in model_catalog("current")[name]:
        return ()
    model = Transformer.model_validate(model_fields_of(name, "current"))
    return tuple(tensor for tensor in model.tensors() if tensor.kind != "experts")


def memory_fix(view: View) -> str:
    """Return the advice, which starts with the published precision if that is narrower."""
    model = view.model
    family = family_of(model.name)
    width = model.bytes_per_weight
    if family is None or family.bytes_per_weight >= width:
        fix = _size_that_fits(view)
        if width > SMALLEST_WEIGHT:
            fix += f", or set `model.bytes_per_weight` if a weight is smaller than {width:g} B"
        return fix

    setting = f"`model.bytes_per_weight: {family.bytes_per_weight:g}`"
    fix = f"set {setting} ({model.name} is published in {family.precision})"
    narrower = model.model_copy(update={"bytes_per_weight": family.bytes_per_weight})
    published = replace(view, model=narrower)
    if view.slots <= _most_slots(published, view.gpus):
        return f"{fix}, or {_size_that_fits(view)}"
    return f"{fix} and {_size_that_fits(published)}"


def _size_that_fits(view: View) -> str:
    """Return fewer slots on the same GPUs, or else more nodes with as many spare slots as now."""
    topology = view.fields.topology
    most_slots = _most_slots(view, view.gpus)
    fewest_slots = math.ceil(view.experts / view.gpus)
    if most_slots >= fewest_slots:
        return f"use {slots_setting(view, topology.gpus, most_slots)}"

    spare_slots = view.slots - fewest_slots
    gpus_per_node = topology.gpus // topology.nodes
    failed_gpus = topology.gpus - view.gpus
    # Once each GPU has a single expert, more GPUs save nothing.
    for working in range(view.gpus + gpus_per_node, view.experts + gpus_per_node, gpus_per_node):
        most_slots = _most_slots(view, working)
        slots = math.ceil(view.experts / working) + min(spare_slots, most_slots // 2)
        if slots <= most_slots:
            gpus = working + failed_gpus
            size = f"{counted(gpus, 'GPU')} in {counted(gpus // gpus_per_node, 'node')}"
            return f"use {size} with {slots_setting(view, gpus, slots)}"
    return "use GPUs with more memory"


def _most_slots(view: View, gpus: int) -> int:
    """Return the slots per layer that fit into the advised share of one of so many GPUs."""
    memory, expert_bytes = view.fields.topology.gpu_memory, view.expert_bytes
    assert memory is not None
    assert expert_bytes is not None

    free = ADVISED_SHARE * memory - (other_weights(view, gpus) or 0)
    return max(0, int(free / (view.layers * expert_bytes)))


def slots_setting(view: View, gpus: int, slots: int) -> str:
    """Return the slots of each GPU in the field that sets them in this instance."""
    values = {
        "limits.slots_per_gpu": slots,
        "limits.redundant_experts": gpus * slots - view.experts,
        "limits.extra_slots": slots - math.ceil(view.experts / gpus),
    }
    return f"`{view.slots_field}: {values[view.slots_field]}`"
