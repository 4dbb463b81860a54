"""Plain PyTorch in place of the GPU and its libraries, for the forks of Megatron-LM.

Import this before a fork. It leaves their arguments, groups, models and schedules as they are.
"""

import sys
from contextlib import nullcontext
from importlib.machinery import ModuleSpec
from types import ModuleType
from unittest.mock import MagicMock

import torch
from torch.nn import functional


def flash_attention(q, k, v, starts_q, starts_k, length, length_k, dropout, softmax_scale, causal):
    q, k, v = (x.unflatten(0, (-1, length)).transpose(1, 2) for x in (q, k, v))
    output = functional.scaled_dot_product_attention(q, k, v, is_causal=causal, scale=softmax_scale)
    return output.transpose(1, 2).flatten(0, 1)


def layer_norm(values, weight, bias, shape, eps):
    return functional.layer_norm(values, shape, weight.to(values), bias.to(values), eps)


def l2_norm(tensors, per_tensor):
    return torch.cat([x.flatten() for x in tensors[0]]).norm().reshape(1), None


def scale(tensors, factor):
    for source, target in zip(*tensors, strict=True):
        target.copy_(source * factor)


def provide(name, **members):
    """Make a module importable, with its parents."""
    if "." in name:
        provide(name.rpartition(".")[0])
    module = sys.modules.setdefault(name, ModuleType(name))
    vars(module).update(members, __path__=[], __spec__=ModuleSpec(name, None))


def provide_flash_attention():
    provide("flash_attn.flash_attn_interface", flash_attn_varlen_func=flash_attention)


def provide_apex():
    provide("amp_C", multi_tensor_l2norm=l2_norm, multi_tensor_scale=scale)
    provide("fused_layer_norm_cuda")
    provide("apex.multi_tensor_apply", multi_tensor_applier=lambda call, _, *rest: call(*rest))
    provide("apex.optimizers", FusedAdam=torch.optim.AdamW, FusedSGD=torch.optim.SGD)
    provide("apex.normalization.fused_layer_norm", fused_layer_norm_affine=layer_norm)


def provide_cuda():
    """Report eight GPUs, whose tensors are on the CPU."""
    cuda, tensor_type, new_group = torch.cuda, torch.Tensor.type, torch.distributed.new_group
    cuda.device_count = lambda: 8
    cuda.current_device = lambda: "cpu"
    cuda.get_device_capability = lambda *_: (9, 0)
    cuda.get_device_properties = lambda *_: MagicMock(major=9, minor=0)
    cuda.get_rng_state = cuda.random.get_rng_state = lambda *_, **__: torch.get_rng_state()
    cuda.synchronize = cuda.set_device = cuda.manual_seed = lambda *_: None
    cuda.is_current_stream_capturing = lambda: False
    cuda.stream = lambda _: nullcontext()
    cuda.FloatTensor, cuda.LongTensor = torch.FloatTensor, torch.LongTensor
    cuda.IntTensor, cuda.Stream, cuda.current_stream = torch.IntTensor, MagicMock(), MagicMock()
    torch.Tensor.cuda = lambda tensor, *_, **__: tensor
    torch.Tensor.is_cuda = True
    torch.Tensor.type = lambda tensor, *kind: (
        tensor.to(*kind) if kind else f"torch.cuda.{tensor_type(tensor).rpartition('.')[2]}"
    )
    torch.distributed.new_group = lambda ranks, **_: new_group(ranks)

    # In a CUDA build of PyTorch, this check would ask the driver for the reported GPUs.
    torch.optim.Optimizer._accelerator_graph_capture_health_check = lambda _: None


class OnCpu(torch.overrides.TorchFunctionMode):
    """Puts on the CPU what is asked for on the GPU."""

    def __torch_function__(self, function, types, arguments=(), options=None):
        options = options or {}
        if str(options.get("device")).startswith("cuda"):
            options = options | {"device": "cpu"}
        if function is torch.Tensor.to and arguments[1:] == ("cuda",):
            return arguments[0]
        return function(*arguments, **options)


torch.compiler.set_stance("force_eager")  # Compiling the fused functions would take minutes.
