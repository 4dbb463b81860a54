"""The settings with which Hugging Face's Trainer runs a layout, for exports and edited files."""

from typing import TYPE_CHECKING, Any

from planner.formats.frameworks.huggingface.deepspeed import bucket_settings, deepspeed_config

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout

DTYPES = {"bf16": "bfloat16", "fp16": "float16"}
WRAP_POLICY = "TRANSFORMER_BASED_WRAP"


def is_mixed_precision(layout: "Layout") -> bool:
    """Return whether `bf16` or `fp16` must be on; otherwise the loaded 16 bits are trained."""
    recipe = layout.recipe
    return bool(recipe.master_weights or recipe.adapter or layout.framework == "deepspeed")


def loaded_dtype(layout: "Layout", precision: str) -> str:
    """Return the type in which the weights are loaded."""
    # FSDP and DeepSpeed make their own 32-bit master weights. Under plain autocast, the loaded
    # weights are the master weights, unless they are frozen beneath an adapter.
    if layout.uses_autocast and not layout.recipe.adapter:
        return "float32"
    if layout.recipe.has_wide_frozen_weights:
        return "float32"
    return DTYPES[precision]


def optimizer_name(layout: "Layout") -> str:
    """Return the value of `optim` for AdamW."""
    if layout.recipe.optimizer == "adamw_8bit":
        # The optimizer of bitsandbytes cannot update FSDP2's DTensors; torchao's can.
        return "adamw_torch_8bit" if layout.uses_trainer_fsdp else "adamw_bnb_8bit"
    if layout.recipe.has_widened_moments and not layout.uses_trainer_fsdp:
        return "paged_adamw_32bit"
    return "adamw_torch_fused" if layout.recipe.fused_optimizer else "adamw_torch"


def fsdp_settings(layout: "Layout") -> dict[str, Any]:
    """Return the entries of `fsdp_config` that decide the sharding."""
    reshards = layout.sharding == "parameters"
    return {"auto_wrap_policy": WRAP_POLICY, "reshard_after_forward": reshards}


def buffer_sizes(layout: "Layout") -> dict[str, Any]:
    """Return the settings of `zero_optimization` that size the bucket and the gathered weights."""
    sizes: dict[str, Any] = {"reduce_bucket_size": layout.recipe.reduce_bucket_size}
    if layout.sharding == "parameters":
        sizes["stage3_max_live_parameters"] = layout.recipe.live_parameters
    return sizes


def deepspeed_settings(layout: "Layout", precision: str) -> dict[str, Any]:
    """Return DeepSpeed's configuration; the optimizer comes from Trainer."""
    zero = bucket_settings(layout.zero_stage, overlap=layout.recipe.overlap_gradients)
    zero |= buffer_sizes(layout)
    if layout.sharding == "parameters":
        zero["stage3_gather_16bit_weights_on_model_save"] = True
    if layout.recipe.offload == "optimizer":
        zero["offload_optimizer"] = {"device": "cpu", "pin_memory": True}
    if layout.recipe.offload_weights:
        zero["offload_param"] = {"device": "cpu", "pin_memory": True}

    config: dict[str, Any] = deepspeed_config(layout, zero) | {"gradient_clipping": "auto"}
    if layout.recipe.moment_bytes == 2:
        config["bf16"] |= {"bf16_master_weights_and_grads": True, "bf16_optimizer_states": True}

    # The section is named after the precision, `bf16` or `fp16`.
    config[precision] = config.pop("bf16")
    return config
