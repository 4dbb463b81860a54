"""Arguments of TorchTitan 0.3; a sharded optimizer becomes FSDP that keeps its parameters."""

from itertools import accumulate, pairwise
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.heterogeneous_training.launch import (
    OPTIONS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.launch.megatron import arguments
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="torchtitan",
    summary="Arguments of TorchTitan: degrees, batch, schedule and the modules of each stage.",
    problems=PROBLEMS,
    suffixes=(".txt",),
    write="planner.formats.heterogeneous_training.torchtitan:write",
    options=OPTIONS,
)


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one line; raises `CapabilityError` for a plan that TorchTitan cannot run."""
    launch = Launch(result, instance, "TorchTitan")
    launch.allow_only("interleave", "mixed")
    plan, shards = launch.plan, launch.plan.data if launch.plan.sharded_optimizer else 1
    if launch.costs.batches < launch.stages:
        raise launch.refusal("fewer micro-batches than stages", "allow fewer in `search.pipeline`")
    settings: dict[str, object] = {
        "training.global_batch_size": launch.batch,
        "training.local_batch_size": launch.batch // plan.data
        if launch.stages > 1
        else plan.micro_batch,
        "parallelism.tensor_parallel_degree": launch.first.tensor,
        "parallelism.data_parallel_shard_degree": shards,
        "parallelism.data_parallel_replicate_degree": plan.data // shards,
        "parallelism.pipeline_parallel_degree": launch.stages,
    }
    if launch.stages > 1:
        parts = [
            [f"layers.{x}" for x in range(*span)]
            for span in pairwise(accumulate(launch.layers(options), initial=0))
        ]
        parts[0].insert(0, "tok_embeddings")
        parts[-1] += ["norm", "lm_head"]
        settings |= {
            "parallelism.module_fqns_per_model_part": [",".join(part) for part in parts],
            "parallelism.pipeline_parallel_schedule": "1F1B"
            if plan.interleave == 1
            else "Interleaved1F1B",
            "parallelism.pipeline_parallel_microbatch_size": plan.micro_batch,
        }
    settings["parallelism.fsdp_reshard_after_forward"] = "never"
    return save(
        path, f"{arguments(settings).rstrip()} activation-checkpoint:{launch.first.recompute}\n"
    )
