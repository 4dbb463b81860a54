"""TensorRT-LLM's `moe_config.load_balancer`: the slots of each layer, by its decoder number.

Its `moeComputeRouteKernel` assigns tokens to replicas round-robin, which is an even split.
"""

# For three experts in four slots, in a model whose first three layers are dense:
#
#     num_slots: 4
#     layer_updates_per_iter: 0
#     initial_global_assignments:
#       3: [0, 1, 2, 0]
#       4: [2, 1, 0, 1]

from pathlib import Path
from typing import Any

from planner.formats.expert_placement import maps
from planner.formats.expert_placement.engine_balance import state_balance
from planner.formats.format import Format, Target
from planner.formats.options import Options
from planner.models.expert_placement.instance import ExpertPlacement

FORMAT = Format(
    name="trtllm",
    summary="The static expert placement for TensorRT-LLM's `moe_config.load_balancer`.",
    problems=maps.PROBLEMS,
    suffixes=(".yaml",),
    write=f"{__name__}:write",
    options=maps.DENSE,
    target=Target(program="TensorRT-LLM"),
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write the placement; layers of multi-token prediction may follow the model's own."""
    view = instance.view
    rows = maps.placement_of(result, view).reshape(view.layers, -1).tolist()
    maps.need_whole_model(view, may_have_more=True)
    layers, _ = maps.decoder_rows(view, options)

    lines = [
        f"# Needs moe_expert_parallel_size: {view.gpus} and enable_attention_dp: true.",
        f"num_slots: {view.slots_per_layer}",
        "layer_updates_per_iter: 0",
        "initial_global_assignments:",
        *(f"  {layer}: {row}" for layer, row in zip(layers, rows, strict=True)),
    ]
    written = maps.save(result, view, path, "\n".join(lines) + "\n", maps.from_yaml)
    state_balance(view, result.plan, "In TensorRT-LLM", "even")
    return written
