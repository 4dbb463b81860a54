"""Precision presets: the bit widths of collectives that each framework can be configured to use.

Only DeepSpeed quantises, through ZeRO++ (Wang et al. 2023); the others always send 16 bits. ZeRO++
has three parts: qwZ quantises the all-gathers of weights, qgZ quantises the reduce-scatter of
gradients, and hpZ keeps a secondary copy of the weights for the backward pass.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from planner.models.hierarchical_sharding.view import COLLECTIVES, View

UNIFORM_ONLY = ("deepspeed", "deepspeed_mics", "internevo", "megatron_fsdp")
"""Frameworks with one sharding for the whole model."""


@dataclass(frozen=True, slots=True)
class PrecisionPreset:
    """The bit widths of one framework configuration, and the plans that it applies to."""

    bits: Mapping[str, int]
    """By collective."""
    needs_stage_3: bool = False
    """Only for plans that split all three states over all ranks (ZeRO stage 3)."""
    shards_gradients: bool = False
    """Only for plans that shard the gradients (ZeRO stages 2 and 3)."""
    shards_optimizer: bool = False
    """Only for plans that shard the optimizer state (ZeRO stages 1 to 3)."""


_UNQUANTISED = PrecisionPreset(dict.fromkeys(COLLECTIVES, 16))


def _zero_plus(weights: int, secondary: int, gradients: int) -> PrecisionPreset:
    """Return a ZeRO++ preset with these bits for the forward, backward and gradient collective."""
    bits = {"forward": weights, "backward": secondary, "gradients": gradients}
    return PrecisionPreset(dict(_UNQUANTISED.bits) | bits, needs_stage_3=True)


# qwZ sends 8 bits, qgZ 4 (ZeRO++, arXiv 2306.10209). In the paper the copy of hpZ is gathered with
# 16 bits; the code quantises it too.
_DEEPSPEED = (
    _UNQUANTISED,
    _zero_plus(8, 8, 16),
    _zero_plus(8, 16, 16),
    _zero_plus(16, 16, 4),
    _zero_plus(8, 8, 4),
    _zero_plus(8, 16, 4),
)

PRESETS: Mapping[str, Sequence[PrecisionPreset]] = {
    "deepspeed": _DEEPSPEED,
    "deepspeed_mics": _DEEPSPEED,
    "fsdp2": (_UNQUANTISED,),
    "internevo": (_UNQUANTISED,),
    "megatron_fsdp": (_UNQUANTISED,),
}
"""The bits that each framework can send."""


def presets_of(view: View, framework: str) -> Sequence[PrecisionPreset]:
    """Return the presets of a framework, the unquantised one first.

    Under `policy.as_exported`, DeepSpeed has only those that suit the model's number formats.
    """
    if not framework.startswith("deepspeed"):
        return PRESETS[framework]

    # At stage 0, DeepSpeed 0.20.3 divides fp16 gradients by a loss scale that it never applied, so
    # the model does not learn (deepspeedai/DeepSpeed, pull request 8393).
    offered = [replace(preset, shards_optimizer=view.in_fp16) for preset in PRESETS[framework]]

    # If the user requires 4 bits, the plan is still priced, but has a warning and no export.
    if 16 in view.bits("gradients") and qgz_obstacle(view):
        offered = [preset for preset in offered if preset.bits["gradients"] == 16]
    if not view.counts_framework_memory:
        return offered

    # With float32 gradients for a 16-bit model, only ZeRO stages 2 and 3 are allowed. DeepSpeed has
    # no such gradients at stage 0. At stage 1 it all-reduces them, which sends twice the bytes of
    # the reduce-scatter that the plan counts.
    has_wider_gradients = view.gradient_bytes > view.parameter_bytes

    presets = []
    for preset in offered:
        # ZeRO++ quantises only 16-bit values.
        suits_weights = preset.bits["forward"] == 16 or view.parameter_bytes == 2
        suits_gradients = preset.bits["gradients"] == 16 or view.gradient_bytes == 2
        if suits_weights and suits_gradients:
            presets.append(replace(preset, shards_gradients=has_wider_gradients))
    return presets


def qgz_obstacle(view: View) -> str | None:
    """Return why DeepSpeed cannot send all gradients in 4 bits, as far as the instance shows.

    The conditions are those of `all_to_all_quant_reduce` and its caller in DeepSpeed 0.20.3.
    """
    devices = view.machine.devices
    if view.node_size is not None and devices <= view.node_size:
        return "DeepSpeed quantises no gradients on a single node"

    for shape in view.matrix_shapes:
        # Without whole bytes for each device, DeepSpeed falls back to 16 bits. It does not check
        # that its quantisation groups, whose scales it exchanges too, divide as well.
        has_whole_bytes = math.prod(shape) % (2 * devices) == 0
        groups = max(shape[0], shape[1], devices)
        if not has_whole_bytes or groups % devices:
            sides = " x ".join(f"{side:,}" for side in shape)
            return (
                f"DeepSpeed cannot divide the 4-bit gradients of a {sides} matrix among "
                f"{devices:,} devices"
            )
    return None
