"""Kernels that return only shapes, below the checks and choices of Transformer Engine's layers.

Two answers of the compiled library are our reading of its source: `_has_multicast` and `_cudnn`.
"""

import contextlib
import re
import sys
from unittest.mock import MagicMock

import torch
import triton
from engine_import import library, te
from megatron.core import tensor_parallel
from megatron.core.ssm import mamba_mixer
from megatron.core.ssm.gated_delta_net import common
from megatron.core.transformer.experimental_attention_variant import dsa, dsa_cudnn_kernels
from packaging.version import Version
from planned_gpu import GPU
from transformer_engine.pytorch.attention.dot_product_attention import backends, utils

ATTENTION_KERNELS = set()
"""The names of those that have run."""

OWN_FORWARD = {
    kind: kind.forward for kind in (te.Linear, te.LayerNormLinear, backends.FusedAttention)
}
OWN_SPARSE_ATTENTION = dsa_cudnn_kernels.fused_indexer_sparse_attn


class _ReachedKernelError(Exception):
    """A layer has passed its own checks, and calls the compiled library."""


def _has_multicast(*_):
    """It needs an NVSwitch of Hopper's generation or later."""
    return GPU.major in (9, 10) and not re.search("PCIe|NVL|^GH|^MI", GPU.name)


def _cudnn(head_dim_qk, head_dim_v, **_):
    """The head sizes that cuDNN trains, after `nvte_get_fused_attn_backend` of version 2.20."""
    sizes = head_dim_qk, head_dim_v
    has_wide_kernel = GPU.major in (9, 10) and sizes in ((192, 128), (256, 256))
    if max(sizes) <= 128 or has_wide_kernel:
        return int(utils.FusedAttnBackend.F16_arbitrary_seqlen), ""
    return int(utils.FusedAttnBackend.No_Backend), ""


def _linear(self, values, *given, **options):
    own_forward = next(OWN_FORWARD[kind] for kind in OWN_FORWARD if isinstance(self, kind))
    with contextlib.suppress(_ReachedKernelError):
        own_forward(self, values, *given, **options)
    if self.fp8:  # The compiled quantiser would check this.
        for tensor in (values, self.weight):
            assert self.quantizers["scaling_fwd"][0].is_quantizable(tensor), tensor.shape

    shape = [*values.shape[:-1], self.weight.shape[0]]
    if self.sequence_parallel and self.parallel_mode == "column":
        shape[0] *= self.tp_size
    elif self.sequence_parallel and self.parallel_mode == "row":
        shape[0] //= self.tp_size
    output = values.new_empty(shape).requires_grad_().clone()
    return (output, self.bias) if self.return_bias else output


def _grouped_linear(self, values, *_, **__):
    output = values.new_empty(len(values), self.weight0.shape[0])
    if not self.return_bias:
        return output
    return output, [getattr(self, f"bias{expert}") for expert in range(self.num_gemms)]


def _sparse_attention(query, *_, d_v, **__):
    ATTENTION_KERNELS.add("FlashMLA")
    return query.new_empty(*query.shape[:3], d_v), query.new_empty(())


def _attention(self, *given, **_):
    query, _, value = [each for each in given if torch.is_tensor(each)][:3]
    ATTENTION_KERNELS.add(type(self).__name__)
    return query.new_empty(*query.shape[:2], query.shape[2] * value.shape[3])


def install_packages(head):
    """Let only those optional packages count as installed that the head of a script names."""
    tensor_parallel.layers._grad_accum_fusion_available = "Apex" in head
    mamba_mixer.HAVE_MAMBA_SSM = "mamba-ssm" in head
    common.HAVE_FLA = "flash-linear-attention" in head
    if "FlashMLA" in head:
        sys.modules["flash_mla"] = sys.modules["cudnn"] = MagicMock()
    if "flash-attn" in head:
        utils.FlashAttentionUtils.version = Version("2.8.3")
        utils.FlashAttentionUtils.set_flash_attention_version()


# The compiled library.
library.device_supports_multicast = _has_multicast
library.ubuf_built_with_mpi = lambda: False
library.get_stream_priority_range = lambda *_: (0, -3)
library.fused_rope_forward = lambda values, *_: values.contiguous()
for _name in (
    "quantize",
    "generic_gemm",
    "rmsnorm_fwd",
    "layernorm_fwd",
    "rmsnorm_bwd",
    "layernorm_bwd",
):
    getattr(library, _name).side_effect = _ReachedKernelError
    setattr(te.cpp_extensions, _name, getattr(library, _name))
vars(te.constants.FP8FwdTensorIdx).update(GEMM1_INPUT=0, GEMM1_WEIGHT=1, GEMM1_OUTPUT=2)
vars(te.constants.FP8BwdTensorIdx).update(GRAD_OUTPUT1=0, GRAD_INPUT1=1)
te.tensor.nvfp4_tensor.get_random_sign_mask_for_rht = lambda *_, **__: 0
utils._get_fused_attn_backend = _cudnn
triton.runtime.KernelInterface.__getitem__ = lambda self, grid: lambda *_, **__: None

# The layers.
te.Linear.forward = te.LayerNormLinear.forward = _linear
te.GroupedLinear.forward = _grouped_linear
te.RMSNorm.forward = te.LayerNorm.forward = lambda self, values: values.clone()
for _name in ("FlashAttention", "FusedAttention", "UnfusedDotProductAttention"):
    getattr(backends, _name).forward = _attention
dsa_cudnn_kernels.fused_indexer_sparse_attn = _sparse_attention
dsa.rotate_activation = lambda values: values

# Shapes need no random numbers.
tensor_parallel.random._CUDA_RNG_STATE_TRACKER = MagicMock(fork=lambda *_: contextlib.nullcontext())
tensor_parallel.random._CUDA_RNG_STATE_TRACKER_INITIALIZED = True
