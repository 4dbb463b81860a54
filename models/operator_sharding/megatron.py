"""Translates a plan into Megatron-LM's settings, and computes the memory that it then needs.

Megatron-LM is tensor parallel on the last mesh dimension and data parallel on the others. Its two
*variants* are `megatron` and, with sequence parallelism, `megatron_sequence`. It can also run a
plan that is data parallel on all mesh dimensions.
"""

import math
from dataclasses import replace

from planner.models.costs.layout import Layout
from planner.models.costs.memory import state_bytes
from planner.models.operator_sharding import frameworks
from planner.models.operator_sharding.input.fields import Fields
from planner.models.operator_sharding.layouts import symbols
from planner.models.operator_sharding.step import Sharding


def closest_variant(sharding: Sharding) -> str:
    """Return the variant that shards the most operators as the plan does."""
    view = sharding.view

    def matching_operators(variant: str) -> int:
        return sum(
            view.expresses(variant, node, sharding.chosen[node], is_state=False)
            for node in view.nodes
        )

    return max(frameworks.MEGATRON, key=matching_operators)


def settings_of(instance: Fields, sharding: Sharding) -> Layout | None:
    """Return the settings with which Megatron-LM runs a plan; `None` if it cannot."""
    if not frameworks.supports_instance("megatron", instance):
        return None
    variant = next((name for name in frameworks.MEGATRON if _follows(name, sharding)), None)
    if variant is None and not _is_data_parallel(sharding):
        return None

    view = sharding.view
    tensor_degree = 1 if variant is None else view.sizes[-1]
    data_degree = math.prod(view.sizes) // tensor_degree
    assert instance.model.batch is not None
    micro_batch = instance.model.batch // data_degree

    # The settings have only 16-bit and 32-bit formats, so other widths are mapped to these.
    weight_bytes = 2 if instance.model.element_bytes <= 2 else 4
    settings = Layout(tensor=tensor_degree, data=data_degree, micro_batch=micro_batch).with_recipe(
        sequence_parallel=variant == "megatron_sequence",
        parameter_bytes=weight_bytes,
        gradient_bytes=0,
        optimizer_bytes=0,
    )
    training = view.training
    if training is None:
        return settings

    gradient_bytes = 4 if training.gradient_bytes > 2 else weight_bytes
    has_distributed_optimizer = any(
        sharding.states[parameter] != sharding.chosen[parameter] for parameter in view.parameters
    )
    return replace(
        settings,
        sharding="optimizer" if has_distributed_optimizer else "none",
        recompute="full" if training.recompute == "layer" else "none",
    ).with_recipe(
        overlap_gradients=training.hidden > 0,
        gradient_bytes=gradient_bytes,
        optimizer_bytes=frameworks.megatron_state_bytes(training.optimizer_bytes, gradient_bytes),
    )


def peak_memory(sharding: Sharding, settings: Layout) -> float:
    """Return the bytes that Megatron-LM allocates on a device for a plan with these settings."""
    view = sharding.view
    planned = sharding.memory(in_megatron=settings.recipe.sequence_parallel)
    if view.training is None:
        return sum(planned.values())

    # Activations are as planned. Weights, gradients and optimizer state follow the settings.
    weights = sum(math.prod(parameter.shape) for parameter in view.parameters)
    local_weights = weights / settings.tensor
    activations = planned["saved"] + planned["working"]
    return float(local_weights * state_bytes(settings) + activations)


def _follows(variant: str, sharding: Sharding) -> bool:
    """Return whether the variant can express every decision of the plan."""
    return all(
        sharding.view.expresses(variant, owner, layout, is_state=is_state)
        for owner, layout, is_state in sharding.choices()
    )


def _is_data_parallel(sharding: Sharding) -> bool:
    """Return whether all operators split only the batch axis `b`, with replicated parameters."""
    view = sharding.view
    batch_split = ["b" if size > 1 else "B" for size in view.sizes]
    if any(symbols(sharding.chosen[node]) != batch_split for node in view.nodes):
        return False
    return all(sharding.chosen[parameter] == view.everywhere for parameter in view.parameters)
