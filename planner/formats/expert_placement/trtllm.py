"""TensorRT-LLM's `moe_config.load_balancer`: the slots of each layer, by its decoder number.

Its `moeComputeRouteKernel` assigns tokens to replicas round-robin, which is an even split.
Speculation by multi-token prediction (MTP) needs a row for each prediction layer too.
"""

# For three experts in four slots, in a model whose first three layers are dense:
#
#     num_slots: 4
#     layer_updates_per_iter: 0
#     initial_global_assignments:
#       3: [0, 1, 2, 0]
#       4: [2, 1, 0, 1]

import logging
from pathlib import Path
from typing import Any

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.models.expert_placement.input.engine_support import FAMILIES, family_of
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.view import View

FORMAT = Format(
    name="trtllm",
    summary="The static expert placement for TensorRT-LLM's `moe_config.load_balancer`.",
    problems=maps.PROBLEMS,
    suffixes=(".yaml",),
    write=f"{__name__}:write",
    options=maps.DENSE,
    target=Target(program="TensorRT-LLM"),
)

_BALANCED_FAMILIES = (
    "deepseek_v3",
    "deepseek_v32",
    "deepseek_v4",
    "glm_moe_dsa",
    "gpt_oss",
    "kimi_k2_thinking",
    "kimi_k25",
    "llama4",
    "mixtral",
    "qwen3_moe",
    "qwen3_vl_moe",
    "qwen3_5_moe",
)
"""The families whose architecture is in `moe_model_arch_list` of TensorRT-LLM's source. It creates
no load balancer for any other. Newer releases may list more, so others are not refused."""

log = logging.getLogger(__name__)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the placement; layers of multi-token prediction may follow the model's own."""
    view = instance.view
    rows = maps.placement_of(result, view).reshape(view.layers, -1).tolist()
    maps.need_whole_model(view, may_have_more=True)
    layers, layer_count = maps.decoder_rows(view, options)
    warning = _model_warning(view, layer_count)

    lines = [
        f"# Needs moe_expert_parallel_size: {view.gpus} and enable_attention_dp: true.",
        f"num_slots: {view.slots_per_layer}",
        "layer_updates_per_iter: 0",
        "initial_global_assignments:",
        *(f"  {layer}: {row}" for layer, row in zip(layers, rows, strict=True)),
    ]
    if warning:
        lines.insert(1, f"# {warning}")
        log.warning("%s", warning)

    written = maps.save(result, view, path, "\n".join(lines) + "\n", maps.from_yaml)
    state_balance(view, result.plan, "In TensorRT-LLM", "even")
    return written


def _model_warning(view: View, layer_count: int) -> str | None:
    """Return what can keep the file from working for a known model, if anything does."""
    family = family_of(view.model.name)
    if family and family not in [FAMILIES[name] for name in _BALANCED_FAMILIES]:
        return (
            f"TensorRT-LLM is not known to balance {view.model.name}. This file takes effect only "
            "if the model is in `moe_model_arch_list` of your release."
        )
    if maps.omits_mtp_layers(view):
        return (
            f"To speculate by MTP, add a row for each prediction layer, from layer {layer_count} "
            "on; a copy of the last row is valid. Otherwise TensorRT-LLM stops at start-up."
        )
    return None
