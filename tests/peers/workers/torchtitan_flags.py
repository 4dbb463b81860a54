"""Reports what TorchTitan 0.3 makes of each line of flags, after `--module` and `--config`."""

import shlex

from reports import report_each
from torchtitan.config import ConfigManager
from torchtitan.distributed import ParallelDims
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)


def report(path):
    gpus, *words = shlex.split(path.read_text(encoding="utf-8"))
    config = ConfigManager().parse_args(words)
    config.model_spec.model.update_from_config(config=config)
    degrees = config.parallelism
    mesh = ParallelDims.from_config(degrees, int(gpus))
    has_stages = mesh.pp > 1
    return {
        "tensor": mesh.tp,
        "pipeline": mesh.pp,
        "data": mesh.dp_replicate * mesh.dp_shard,
        "context": mesh.cp,
        "expert": mesh.ep,
        "shards": mesh.dp_shard * mesh.cp,
        "sequence_parallel": degrees.enable_sequence_parallel,
        "sequence": config.training.seq_len,
        "global_batch": config.training.global_batch_size,
        "micro_batch": degrees.pipeline_parallel_microbatch_size
        if has_stages
        else config.training.local_batch_size,
        "has_narrow_moments": config.optimizer.implementation == "fused_opt_states_bf16",
        "recompute": type(config.activation_checkpoint).__qualname__,
        "layers": len(config.model_spec.model.layers),
        "chunks": [
            sum(name.startswith("layers.") for name in part)
            for part in degrees.module_fqns_per_model_part
        ]
        if has_stages
        else None,
    }


report_each(report)
