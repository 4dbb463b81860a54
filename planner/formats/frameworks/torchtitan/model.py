"""Python source that builds a model in TorchTitan 0.5 from its shape and its settings.

    def model_config(parallelism):
        return build_model_config("8B", parallelism=parallelism, seq_len=SEQUENCE, ...)

This becomes part of a *recipe*, the Python module that configures a job. A model's *settings* are
its optional RoPE, norms, biases and router. A model without them becomes, as above, the predefined
*flavour* of TorchTitan that has its shape, if there is one. Any other model is put together from
TorchTitan's building blocks, within the closest model class, which is called its *family*.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron.unbuildable import (
    unbuildable_settings as unbuildable_in_megatron,
)
from planner.formats.frameworks.obstacles import USE_TRAINER, Obstacle
from planner.formats.frameworks.torchtitan.attention import Snippet, has_complex_rope
from planner.formats.frameworks.torchtitan.building_blocks import model_from_blocks
from planner.formats.frameworks.torchtitan.family import (
    BALANCING_COEFFICIENT,
    DEEPSEEK,
    DELTA_NET,
    LLAMA,
    family_of,
    unbuildable_settings,
)
from planner.formats.frameworks.torchtitan.flavors import flavor_of

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


def model_obstacles(model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield the parts and settings of a model that the recipe cannot build."""
    if model.prediction_layers and family_of(model) is not DEEPSEEK:
        what = "multi-token prediction layers in a model without latent attention"
        yield Obstacle(what, ("model.prediction_layers=0",))
    if flavor_of(model, sequence):
        return

    unbuildable = [*_unbuildable_parts(model, sequence), *unbuildable_settings(model, sequence)]
    if unbuildable:
        advice = "try the export `megatron`"
        if model.settings and any(unbuildable_in_megatron(model, model.settings, sequence)):
            advice = USE_TRAINER
        yield Obstacle(f"a model with {', '.join(unbuildable)}", advice=advice)


def _unbuildable_parts(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield a phrase for each part of the model's shape that has no building block."""
    has_window = bool(model.window_layers) and (model.window or 0) < sequence
    if not model.gated:
        yield "feed-forward blocks without a gate"
    if model.biases and model.settings is None:  # With settings, each bias is checked there.
        yield "biases"
    if model.positions:
        yield "learned positions"
    if model.chunked and has_window:
        yield "chunked attention"
    if model.key_value_rank and has_window:
        yield "latent attention with a window"

    buildable = ["experts", "latent_attention", "window", "head_size", "prediction_layers"]
    if family_of(model) is DELTA_NET:
        buildable += ["linear_attention", "attention_gate"]
    for name, feature in model.features.items():
        if name not in buildable:
            yield feature.phrase


def model_notes(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield what the recipe assumes or adds."""
    if flavor := flavor_of(model, sequence):
        yield (
            f"The model is TorchTitan's `{flavor.family}` {flavor.name}, which has the planned "
            "shape; RoPE, norms and routing are that model's."
        )
    elif model.settings is None:
        yield (
            "The model has only a shape, so the recipe assumes RoPE base 10,000, norm epsilon 1e-5 "
            "and defaults for QK norm, biases, activation and router. Plan with its name or its "
            "config.json to get its own."
        )
    elif model.moe_layers and not model.settings.router.is_balanced:
        yield (
            "The model has no usable router balancing. Time and memory assume even loads, "
            f"so the recipe adds an auxiliary loss of weight {BALANCING_COEFFICIENT}."
        )

    # A "complex" RoPE rotates adjacent elements, which the adapters of these two families assume.
    adapter_assumes_complex = family_of(model) in (LLAMA, DEEPSEEK)
    if model.settings and has_complex_rope(model) != adapter_assumes_complex:
        yield (
            "TorchTitan's adapter for Hugging Face checkpoints assumes another order of the rotary "
            "elements than this model has: convert a checkpoint before loading it."
        )


def model_source(model: "Transformer", sequence: int, backend: str) -> Snippet:
    """Return `model_config(parallelism)`, given no obstacles; `backend` is `varlen` or `flex`."""
    flavor = flavor_of(model, sequence)
    if flavor is None:
        return model_from_blocks(model, sequence, backend)

    predictions = ""
    if model.prediction_layers:
        predictions = f", num_mtp_layers={model.prediction_layers}"
    text = f"""\
def model_config(parallelism):
    return build_model_config(
        "{flavor.name}", parallelism=parallelism, seq_len=SEQUENCE, attn_backend="{backend}"\
{predictions}
    )
"""
    return Snippet([f"torchtitan.models.{flavor.family}:build_model_config"], text)
