"""Measures the peak memory of each command's model under Megatron-LM's own FSDP wrapper.

The layers are those of plain PyTorch, and no optimizer is built, so Adam's moments are missing.
"""

import json

import megatron_cpu  # isort: skip - the streams of megatron_fsdp_cpu replace its own
import megatron_fsdp_cpu  # noqa: F401
import torch
from megatron.core import parallel_state
from megatron.core.distributed.fsdp.mcore_fsdp_adapter import FullyShardedDataParallel
from megatron.core.transformer.module import Float16Module
from megatron.training.argument_utils import get_megatron_ddp_config
from megatron_setup import validated, with_plain_layers
from memory import RANKS, Meter
from ranks import run_ranks
from reports import report_each
from torch.distributed import DeviceMesh

from_group = DeviceMesh.from_group
DeviceMesh.from_group = lambda group, device_type, **options: from_group(group, "cpu", **options)


def measure(args, path):
    description = with_plain_layers(args)
    config, groups = description.transformer, parallel_state.initialize_model_parallel()
    positions = torch.arange(args.seq_length)[None]
    settings = get_megatron_ddp_config(args, use_torch_fsdp2=False)
    with Meter() as meter, megatron_cpu.OnCpu():
        model = Float16Module(
            config, description.get_builder_cls()(description).build_model(groups)
        )
        model = FullyShardedDataParallel(config, settings, model, device=torch.device("cpu"))
        meter.peak = 0
        for _ in range(2):
            model(positions, positions, None, labels=positions).mean().backward()
        model.finish_grad_sync()
    if torch.distributed.get_rank() == 0:
        path.write_text(json.dumps({"peak": meter.peak}), encoding="utf-8")


def report(path):
    args, _ = validated(json.loads(path.read_text(encoding="utf-8")))
    measured = path.with_suffix(".measured")
    run_ranks(measure, RANKS, args, measured)
    return json.loads(measured.read_text(encoding="utf-8"))


report_each(report)
