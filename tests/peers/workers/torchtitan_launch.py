"""Reports what TorchTitan 0.5 makes of each recipe: its settings, and its model on every stage.

The model is built, split and sharded as the trainer does it, on the meta device and with a fake
process group.
"""

import sys
from unittest.mock import MagicMock

import torch
from reports import in_fork, report_each
from torch import distributed
from torch.testing._internal.distributed.fake_pg import FakeStore
from torchtitan.config import TORCH_DTYPE_MAP
from torchtitan.config.loader import ConfigLoader
from torchtitan.distributed import ParallelismContext, parallelism_context
from torchtitan.tools.utils import set_default_dtype
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)

parallelism_context.device_type = "cpu"
sys.modules["deep_ep"] = MagicMock()  # Kernels for the GPU, which no dispatcher calls here.


def stage_of(config, rank, gpus):
    """Return the chunks of a rank, each as its layers and the elements that the rank holds."""
    distributed.init_process_group("fake", store=FakeStore(), rank=rank, world_size=gpus)
    degrees = config.parallelism
    context = ParallelismContext(
        dp_replicate=degrees.data_parallel_replicate_degree,
        dp_shard=degrees.data_parallel_shard_degree,
        cp=degrees.context_parallel_degree,
        tp=degrees.tensor_parallel_degree,
        pp=degrees.pipeline_parallel_degree,
        ep=degrees.expert_parallel_degree,
        world_size=gpus,
        enable_sequence_parallel=degrees.enable_sequence_parallel,
    )
    dtype = TORCH_DTYPE_MAP[config.precision.dtype]
    with context.activate_spmd(), torch.device("meta"), set_default_dtype(dtype):
        model = config.model.build()
    parameters = sum(
        weight.numel() for name, weight in model.named_parameters() if "mtp_layers" not in name
    )
    common = {
        "parallelism_context": context,
        "precision": config.precision,
        "parallelism": degrees,
        "activation_remat": config.activation_remat,
        "dump_folder": config.dump_folder,
        "local_compile": config.model.local_compile,
    }
    if context.pp_enabled:
        _, parts, _, _ = model.pipeline(
            device=torch.device("cpu"),
            training=config.training,
            model_config=config.model,
            loss_fn=config.loss.build(),
            **common,
        )
    else:
        parts = [model.parallelize(**common)]
    chunks = [
        {
            "layers": [int(name) for name in part.layers],
            "held": sum(weight.to_local().numel() for weight in part.parameters()),
        }
        for part in parts
    ]
    return parameters, chunks


def report(path):
    sys.path.insert(0, str(path.parent))
    config = ConfigLoader().load(["--module", path.stem, "--config", "plan"])
    degrees = config.parallelism
    training = config.training
    stages = degrees.pipeline_parallel_degree
    data = degrees.data_parallel_replicate_degree * degrees.data_parallel_shard_degree
    stage_gpus = data * degrees.context_parallel_degree * degrees.tensor_parallel_degree
    gpus = stages * stage_gpus
    built = [in_fork(stage_of, config, rank, gpus) for rank in range(0, gpus, stage_gpus)]
    return {
        "tensor": degrees.tensor_parallel_degree,
        "pipeline": stages,
        "data": data,
        "context": degrees.context_parallel_degree,
        "expert": degrees.expert_parallel_degree,
        "shards": degrees.data_parallel_shard_degree * degrees.context_parallel_degree,
        "reshard": degrees.fsdp_reshard_after_forward,
        "sequence_parallel": degrees.enable_sequence_parallel,
        "sequence": config.model.max_context_length,
        "micro_batch_tokens": training.num_tokens_per_microbatch_per_dp_rank,
        "tokens": training.num_tokens_per_train_step,
        "pipeline_micro_batches": degrees.num_pp_microbatches,
        "reduction": config.precision.reduce_dtype,
        "moments": config.optim.optimizer.optimizers[0].moment_dtype,
        "remat": type(config.activation_remat).__name__,
        "parameters": built[0][0],
        "stages": [chunks for _, chunks in built],
    }


report_each(report)
