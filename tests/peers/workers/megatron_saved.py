"""Runs the model of each exported command forward on a CPU, and lists the tensors that it keeps.

Megatron's code runs unchanged, as do the linear layers, RoPE, permutations, cuDNN attention and
context parallelism of Transformer Engine. Each stand-in names the source whose tensors it saves.
"""

import inspect
import json
import sys
from functools import partial, wraps
from types import SimpleNamespace

import engine_kernels
import numpy as np
import planned_gpu
import torch
from engine_import import GatedNorm, library, run_on, te
from live_tensors import Kernel, LiveTensors, compiled, delta_rule, saving_input, warm_up_compiler
from megatron.core import activations, tensor_parallel
from megatron.core.ssm import mamba_mixer
from megatron.core.ssm.gated_delta_net import common, gdn
from megatron.core.transformer.attention import Attention
from megatron.core.transformer.experimental_attention_variant import dsa_cudnn_kernels as sparse
from megatron.core.transformer.moe import moe_utils, token_dispatcher
from megatron_setup import join, parsed
from reports import report_each
from transformer_engine.pytorch.attention.dot_product_attention import backends, context_parallel
from transformer_engine.pytorch.cpp_extensions.fused_attn import fused_attn_fwd


class OnCpu(torch.overrides.TorchFunctionMode):
    """Puts on the CPU what is asked for on the GPU."""

    def __torch_function__(self, function, types, given=(), options=None):
        if function == torch.Tensor.is_cuda.__get__:
            return True
        if function is torch.device and planned_gpu.is_gpu(given[0]):
            given = ["cpu"]
        if function is torch.Tensor.to:
            given = ["cpu" if planned_gpu.is_gpu(each) else each for each in given]

        options = dict(options or {})
        if planned_gpu.is_gpu(options.get("device")):
            options["device"] = "cpu"
        options.pop("pin_memory", None)
        return function(*given, **options)


def on_cpu(function, *given):
    with torch._C._EnableTorchFunction(), OnCpu():
        return function(*given)


def fused(function):
    """Megatron's `jit_fuser`. It changes what is saved only outside an `autograd.Function`."""
    fast = compiled(function)

    @wraps(function)
    def call(*given, **options):
        with torch.overrides._pop_mode_temporarily():
            return fast(*given, **options)

    return call


# Kernels that are called inside an `autograd.Function` of the framework, which does the saving.


def product(weight, _, values, *__, **___):
    return values.new_zeros(*values.shape[:-1], len(weight)), None, None, None


def norm_kernel(values, *_):
    return torch.zeros_like(values), torch.zeros(len(values)), torch.zeros(len(values))


def cudnn_attention(*given, **options):
    named = inspect.signature(fused_attn_fwd).bind(*given, **options).arguments
    tokens, batch, heads, _ = named["q"].shape
    output = named["q"].new_zeros(tokens, batch, heads, named["v"].shape[3])
    sums, seed = torch.zeros(batch, heads, tokens, 1), torch.zeros(2)
    sinks = [] if named.get("softmax_offset") is None else [named["softmax_offset"]]
    return output, [sums, seed, *sinks]


def flash_mla(query, *_, d_v, **__):
    return query.new_zeros(*query.shape[:2], d_v), None, torch.zeros(query.shape[:2])


def no_indexer(queries, keys, weights, topk, **_):
    """Selects the first key for each query."""
    chosen = torch.zeros(*queries.shape[:2], topk, dtype=torch.int32)
    return chosen, chosen[..., 0], None


# Stand-ins for whole functions.


@torch.compiler.disable
def norm(self, values):
    """As `ops/basic/rmsnorm.py` of Transformer Engine, and `layernorm_gated.py` of mamba-ssm."""
    return Kernel.apply(values.shape, False, values.contiguous(), torch.zeros(values.shape[:-1]))


def grouped_linear(self, values, *_, **__):
    """As `module/grouped_linear.py` of Transformer Engine, which saves views of its input."""
    output = Kernel.apply((len(values), len(self.weight0)), False, values)
    if not self.return_bias:
        return output
    return output, [getattr(self, f"bias{expert}") for expert in range(self.num_gemms)]


class L2Norm(torch.autograd.Function):
    """As `modules/norm/l2norm.py` of fla-core 0.6.2, which saves its output."""

    @staticmethod
    def forward(ctx, values):
        output = torch.zeros_like(values)
        ctx.save_for_backward(output, torch.zeros(values.shape[:-1]))
        return output


def mamba_scan(projected, weight, bias, step_bias, decay, *, headdim, **_):
    """As `MambaSplitConv1dScanCombinedFn` of mamba-ssm 2.3.2, which saves `zxbcdt` and `out_x`."""
    shape = *projected.shape[:2], len(decay) * headdim
    before_gate = projected.new_zeros(shape)
    return Kernel.apply(shape, False, projected, before_gate)


def install_engine_kernels():
    for kind, forward in engine_kernels.OWN_FORWARD.items():
        kind.forward = forward
    library.generic_gemm = product
    for module in (library, te.cpp_extensions):
        module.rmsnorm_fwd = module.layernorm_fwd = norm_kernel
    library.fused_rope_forward = lambda values, *_: values.new_zeros(values.shape)
    backends.fused_attn_fwd = context_parallel.fused_attn_fwd = cudnn_attention
    te.RMSNorm.forward = te.LayerNorm.forward = norm
    te.GroupedLinear.forward = grouped_linear
    moe_utils.te_general_gemm = None
    tensor_parallel.random._get_all_rng_states = lambda: (None, None, {})  # Nothing is replayed.

    # PyTorch leaves `OnCpu` inside an operator.
    for operator in vars(te.permutation).values():
        if isinstance(operator, torch.library.CustomOpDef):
            operator._backend_fns[None] = partial(on_cpu, operator._backend_fns[None])


def install_mixer_kernels():
    sparse.fused_indexer_sparse_attn = engine_kernels.OWN_SPARSE_ATTENTION
    sparse._ensure_flash_mla = sparse._ensure_dsa_namespace = lambda: None
    sparse._indexer_topk_bshd = no_indexer
    sparse._flash_mla_sparse_fwd = flash_mla

    gdn.causal_conv1d = lambda x, **_: (saving_input(x), None)  # `modules/causal_conv1d/ops.py`
    gdn.chunk_gated_delta_rule = delta_rule
    common.l2norm = torch.compiler.disable(lambda values: L2Norm.apply(values))

    mamba_mixer.mamba_split_conv1d_scan_combined = mamba_scan
    GatedNorm.forward = norm


def route_evenly():
    """Every rank sends equally many tokens to each rank of its expert group."""
    dispatcher = token_dispatcher.MoEAlltoAllTokenDispatcher
    count_tokens = dispatcher.preprocess

    def evenly(self, routes):
        tokens, experts = routes.shape
        share, rest = divmod(tokens * self.config.moe_router_topk, experts)
        counts = share + (torch.arange(experts) * rest % experts < rest)
        return count_tokens(self, SimpleNamespace(sum=lambda dim: counts, size=routes.size))

    def on_host(counts, as_numpy=False, **_):
        return np.array(counts.tolist()) if as_numpy and torch.is_tensor(counts) else counts

    dispatcher.preprocess = evenly
    token_dispatcher.maybe_move_tensor_to_cpu = on_host


def compile_fused_functions():
    torch.compiler.set_stance("default")
    for owner, name in (
        (Attention, "_apply_output_gate"),
        (gdn.GatedDeltaNet, "_apply_gated_norm_unfused"),
        (common._GDNBase, "_prepare_input_for_gated_delta_rule"),
    ):
        setattr(owner, name, fused(getattr(owner, name)))

    # Megatron compares activation functions by identity, so every module needs the same one.
    plain = activations.squared_relu
    squared_relu = fused(plain)
    for name, module in list(sys.modules.items()):
        if name.startswith("megatron.") and vars(module).get("squared_relu") is plain:
            module.squared_relu = squared_relu


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    planned_gpu.attach(**command["gpu"])
    torch.Tensor.cuda = torch.Tensor.record_stream = lambda tensor, *_, **__: tensor
    engine_kernels.install_packages(command["head"])

    args, container = parsed(command)
    config = container.model.transformer
    config.perform_initialization = False
    groups = join(0, args.world_size, config)

    run_on("cpu")
    with OnCpu():
        model = container.model.get_builder_cls()(container.model).build_model(groups).bfloat16()
        torch.cuda.is_available = lambda: False  # Dynamo would save the GPU's random state.
        for weight in model.parameters():
            weight.main_grad = None

        tokens = torch.zeros(args.micro_batch_size, command["tokens"], dtype=torch.long)
        with LiveTensors(model) as live:
            loss = model(tokens, tokens, None, labels=tokens, loss_mask=torch.ones(tokens.shape))
    assert loss.requires_grad
    return {"tensors": live.alive(), "at_peak": live.at_peak}


install_engine_kernels()
install_mixer_kernels()
route_evenly()
compile_fused_functions()
warm_up_compiler()
report_each(report)
