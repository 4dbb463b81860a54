"""How Megatron-LM runs a plan: its settings, and the memory that it then allocates."""

import math
from dataclasses import dataclass

from planner.models.operator_sharding import frameworks
from planner.models.operator_sharding.input.fields import Fields
from planner.models.operator_sharding.input.named import role_of
from planner.models.operator_sharding.step import Sharding


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings of Megatron-LM that realise a plan."""

    tensor: int
    """Tensor-parallel degree."""
    data: int
    """Data-parallel degree."""
    sequence_parallel: bool
    distributed_optimizer: bool
    weight_bytes: int
    """2 for bfloat16, 4 for float32; likewise `gradient_bytes`."""
    gradient_bytes: int


def closest_variant(sharding: Sharding) -> str:
    """Return `megatron` or `megatron_sequence`, whichever has more of the plan's signatures."""
    view = sharding.view

    def matches(name: str) -> int:
        return sum(
            frameworks.runs(name, role_of(node.name), sharding.chosen[node], view.sizes)
            for node in view.nodes
        )

    return max(frameworks.MEGATRON, key=matches)


def settings_of(instance: Fields, sharding: Sharding) -> Settings | None:
    """Return the settings that give Megatron-LM the layout of a plan; `None` if there are none."""
    if not frameworks.is_for("megatron", instance):
        return None
    view = sharding.view
    variant = next((name for name in frameworks.MEGATRON if _follows(name, sharding)), None)
    if variant is None and not _is_data_parallel(sharding):
        return None
    tensor = 1 if variant is None else view.sizes[-1]
    weight_bytes = 2 if instance.model.element_bytes <= 2 else 4
    has_wide_gradients = view.training is not None and view.training.gradient_bytes > 2
    return Settings(
        tensor=tensor,
        data=math.prod(view.sizes) // tensor,
        sequence_parallel=variant == "megatron_sequence",
        distributed_optimizer=any(sharding.states[x] != sharding.home(x) for x in view.parameters),
        weight_bytes=weight_bytes,
        gradient_bytes=4 if has_wide_gradients else weight_bytes,
    )


def peak_memory(sharding: Sharding, settings: Settings) -> float:
    """Return the bytes per device in Megatron-LM, however the instance prices the plan."""
    view = sharding.view
    planned = sharding.memory()
    if view.training is None:
        return sum(planned.values())
    parameters = sum(math.prod(each.shape) for each in view.parameters) / settings.tensor
    replicated_bytes = settings.weight_bytes + settings.gradient_bytes
    state_bytes = frameworks.megatron_state(view.training.optimizer_bytes, settings.gradient_bytes)
    state_shards = settings.data if settings.distributed_optimizer else 1
    activations = planned["saved"] + planned["working"]
    return parameters * (replicated_bytes + state_bytes / state_shards) + activations


def _follows(variant: str, sharding: Sharding) -> bool:
    return all(
        sharding.view.expresses(variant, owner, layout, is_state=is_state)
        for owner, layout, is_state in sharding.choices()
    )


def _is_data_parallel(sharding: Sharding) -> bool:
    view = sharding.view
    batch = ["b" if size > 1 else "B" for size in view.sizes]
    splits_batch = all([word for word, _ in sharding.chosen[x]] == batch for x in view.nodes)
    return splits_batch and all(sharding.home(x) == view.everywhere for x in view.parameters)
