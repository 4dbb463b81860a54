"""Writes the bytes per parameter that Megatron-Core allocates under the flags of each file."""

import json
import sys
from pathlib import Path

import torch
from megatron.core import parallel_state
from megatron.core.distributed import DistributedDataParallel, DistributedDataParallelConfig
from megatron.core.transformer import TransformerConfig
from ranks import run_ranks

torch.cuda.current_device = lambda: "cpu"
WIDTH = 128


def allocate(path):
    flags = Path(path).read_text(encoding="utf-8").split()
    parallel_state.initialize_model_parallel()
    # The argument parser is not part of Megatron-Core; this is what it makes of the flags.
    dtype = torch.bfloat16 if "--bf16" in flags else torch.float32
    settings = DistributedDataParallelConfig(
        grad_reduce_in_fp32="--grad-reduce-in-bf16" not in flags,
        use_distributed_optimizer="--use-distributed-optimizer" in flags,
    )
    config = TransformerConfig(num_layers=1, hidden_size=WIDTH, num_attention_heads=1)
    layer = torch.nn.Linear(WIDTH, WIDTH, bias=False, dtype=dtype)
    (buffer,) = DistributedDataParallel(config, settings, layer).buffers
    if torch.distributed.get_rank() == 0:
        held = (buffer.param_data.nbytes + buffer.grad_data.nbytes) / WIDTH**2
        Path(f"{path}.measured").write_text(json.dumps(held), encoding="utf-8")


for name in sys.argv[1:]:
    run_ranks(allocate, 2, name)
