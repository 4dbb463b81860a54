"""Lets Megatron-FSDP run on the CPU, over gloo. Its buffers, hooks and collectives are its own."""

import contextlib
import gc

import torch
from megatron.core.distributed.fsdp.src.megatron_fsdp import megatron_fsdp
from torch.distributed import device_mesh


class Synchronous:
    """A stream or an event; on the CPU there is nothing to wait for."""

    def __getattr__(self, name):
        return lambda *arguments: self


def buffer_on_cpu(config, *arguments, device, **options):
    config.gradient_reduce_div_fusion = False  # Only NCCL scales within a reduction.
    return make_buffer(config, *arguments, device=torch.device("cpu"), **options)


make_buffer, make_mesh = megatron_fsdp.ParamAndGradBuffer, device_mesh.init_device_mesh
megatron_fsdp.ParamAndGradBuffer = buffer_on_cpu
device_mesh.init_device_mesh = lambda device, shape, **names: make_mesh("cpu", shape, **names)
torch.cuda.Stream = torch.cuda.Event = torch.cuda.current_stream = Synchronous
torch.cuda.stream = lambda stream: contextlib.nullcontext()
torch.cuda.current_device = lambda: 0
torch.Tensor.cuda = lambda tensor: tensor
gc.freeze()  # Megatron-FSDP collects garbage per model, which is slow among so many imports.
