"""The DeepSpeed configuration of a pipeline; `PipelineModule` does not accept a layer split."""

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
        loaded_in=("Megatron-DeepSpeed 6acc370a", "DeepSpeed 0.20.3"),
        test="test_forks.py::test_random_plans_train_like_one_rank",
        note="Tiny models train on CPU ranks. The later 4efb479d stops on RoPE.",
    ),
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write both; raises `CapabilityError` for a plan that DeepSpeed's pipeline cannot run."""
    launch = Launch(result, instance, "DeepSpeed's pipeline")
    layout, layers, view = launch.layout(), launch.layers(options), launch.view
    model, lacks = MEGATRON_DEEPSPEED.model_arguments(launch.model, launch.sequence, layout.tensor)
    launch.check_networks()
    overlaps = layout.recipe.overlap_gradients and layout.replicas > 1
    splits = layout.recipe.sequence_parallel
    limits = [
        features.limit(len(set(layers)) > 1, "uneven layers", "--method uniform"),
        features.dividing("pipeline", launch.stages, sum(layers), "layers"),
        *features.head_limit(launch, layout.tensor),
        # The engine takes the activations of all tensor ranks for equal. Even without
        # `pipe_partitioned`, it does not sum the gradients of the norms over these ranks.
        features.slowdown(splits, "sequence parallelism", "training.sequence_parallel=false"),
        features.slowdown(overlaps, "an overlapped reduction", "training.overlap_gradients=false"),
    ]
    if features.lacks_common_rdma(launch, view.alive):
        _, *smaller = sorted(view.alive, key=lambda at: -view.clusters[at].gpus)
        is_used = features.lacks_common_rdma(launch, launch.members)
        changes = (f"clusters[{at}].nodes=0" for at in smaller)
        limits.append(features.limit(is_used, "clusters without a common RDMA fabric", *changes))
    # It keeps a 16-bit copy of float32 gradients, and all-reduces instead of reduce-scattering.
    launch.allow_only("mixed", obstacles=[*launch.byte_obstacles((2,)), *lacks], own=limits)
    # Stage 0 would shard the optimizer anyway. Products have 16 bits, whatever the weights have.
    layout = replace(layout, sharding="optimizer").with_recipe(parameter_bytes=2)
    config = deepspeed_config(layout, {"use_multi_rank_bucket_allreduce": False})
    # ZeRO takes the place of Megatron's optimizer, its overlap and its gradient buffers.
    without_zero = replace(layout, sharding="none").with_recipe(
        overlap_gradients=False, gradient_bytes=4, sequence_parallel=False
    )
    settings = launch.megatron_settings(sum(layers), without_zero) | deepspeed_names(model)
    # Its plain attention can fail on grouped queries.
    settings["use_flash_attn_v2"] = layout.recipe.flash_attention or "num_query_groups" in model
    words = f"--deepspeed --deepspeed_config={shlex.quote(path.name)} {arguments(settings)}"
    launch.log_notes("Start Megatron-DeepSpeed 6acc370a beside the file; 4efb479d stops on RoPE.")
    config["train_batch_size"] = layout.global_batch
    return save(path, json_text(config) + "\n", args=words)
