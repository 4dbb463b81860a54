"""The DeepSpeed configuration of a pipeline; `PipelineModule` does not accept a layer split."""

# The export is a JSON file, and a line of arguments for Megatron-DeepSpeed in FILE.args:
#
#     {"gradient_accumulation_steps": 32, "zero_optimization": {"stage": 1, ...}, ...}
#     --deepspeed --deepspeed_config=FILE ...

import shlex
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.huggingface.deepspeed import deepspeed_config
from planner.formats.frameworks.launch import features
from planner.formats.frameworks.launch.ranks import OPTIONS, PROBLEMS, Launch, save
from planner.formats.frameworks.megatron.forks import MEGATRON_DEEPSPEED, deepspeed_names
from planner.formats.frameworks.megatron.layout import arguments
from planner.formats.json_text import json_text
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="deepspeed-pipeline",
    summary="A DeepSpeed configuration, and FILE.args for Megatron-DeepSpeed; equal stages only.",
    problems=PROBLEMS,
    suffixes=(".json",),
    write="planner.formats.heterogeneous_training.deepspeed_pipeline:write",
    options=OPTIONS,
    target=Target(
        program="Megatron-DeepSpeed",
        loaded_in=("Megatron-DeepSpeed 6acc370a", "DeepSpeed 0.20.4", "PyTorch 2.15.0"),
        test="test_forks.py::test_random_plans_train_like_one_rank",
        note="Tiny models train on CPU ranks. The later 4efb479d stops on RoPE.",
    ),
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both files; raises `CapabilityError` for a plan that this pipeline cannot run."""
    launch = Launch(result, instance, "DeepSpeed's pipeline")
    layout = launch.layout()
    layers = launch.layers_per_chunk(options)
    model_arguments, model_obstacles = MEGATRON_DEEPSPEED.model_arguments(
        launch.model, launch.sequence, layout.tensor
    )

    launch.check_networks()
    limits = _limits(launch, layout, layers)
    # Only 2-byte gradients run as planned: DeepSpeed keeps a 16-bit copy of float32 gradients, and
    # all-reduces them instead of reduce-scattering.
    obstacles = [*launch.byte_obstacles(gradient_bytes=(2,)), *model_obstacles]
    launch.allow_only("multi_cluster_stage", obstacles=obstacles, own_limits=limits)

    # ZeRO stage 0 would shard the optimizer anyway. The plan's matrix products have 16 bits,
    # however wide its weights are, and `parameter_bytes=2` turns on bf16.
    layout = replace(layout, sharding="optimizer").with_recipe(parameter_bytes=2)
    config = deepspeed_config(
        layout, {"use_multi_rank_bucket_allreduce": False}, in_fp16=launch.in_fp16
    )
    config["train_batch_size"] = layout.global_batch

    # ZeRO takes the place of Megatron's optimizer, its overlap and its gradient buffers.
    without_zero = replace(layout, sharding="none").with_recipe(
        overlap_gradients=False, gradient_bytes=4, sequence_parallel=False
    )
    settings = launch.megatron_settings(sum(layers), without_zero)
    settings.pop("accumulate_allreduce_grads_in_fp32", None)
    settings |= deepspeed_names(model_arguments)
    # The plain attention of Megatron-DeepSpeed can fail on grouped queries.
    has_grouped_queries = "num_query_groups" in model_arguments
    settings["use_flash_attn_v2"] = layout.recipe.flash_attention or has_grouped_queries
    line = f"--deepspeed --deepspeed_config={shlex.quote(path.name)} {arguments(settings)}"

    launch.log_notes("Start Megatron-DeepSpeed 6acc370a beside the file; 4efb479d stops on RoPE.")
    return save(path, json_text(config) + "\n", args=line)


def _limits(launch: Launch, layout: "Layout", layers: list[int]) -> list[features.Feature]:
    """Return what DeepSpeed's pipeline lacks, each with whether the plan uses it and the fix.

    A `limit` stops the plan from running, whereas a `slowdown` changes its time or memory.
    """
    overlaps = layout.recipe.overlap_gradients and layout.replicas > 1
    splits_sequence = layout.recipe.sequence_parallel
    limits = [
        features.limit(len(set(layers)) > 1, "uneven layers", "--method uniform"),
        features.dividing("pipeline", launch.stage_count, count=sum(layers), what="layers"),
        *features.head_limit(launch, layout.tensor),
        # The engine assumes that all tensor ranks hold the same activations. Even without
        # `pipe_partitioned`, it does not sum the gradients of the norms over these ranks.
        features.slowdown(
            splits_sequence, "sequence parallelism", "training.sequence_parallel=false"
        ),
        features.slowdown(overlaps, "an overlapped reduction", "training.overlap_gradients=false"),
    ]

    # If the available clusters have no common RDMA fabric, the fix is to keep only the largest.
    view = launch.view
    if features.lacks_common_rdma(launch, view.nonempty_clusters):
        _, *smaller = sorted(view.nonempty_clusters, key=lambda index: -view.clusters[index].gpus)
        affects_plan = features.lacks_common_rdma(launch, launch.used_clusters)
        changes = (f"clusters[{index}].nodes=0" for index in smaller)
        what = "clusters without a common RDMA fabric"
        limits.append(features.limit(affects_plan, what, *changes))
    return limits
