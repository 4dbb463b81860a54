"""Runs the model of each exported recipe forward on a CPU, and lists the tensors that it keeps.

TorchTitan applies its own parallelism, compiled regions and recomputation, on one rank without
FSDP. Each stand-in names the source whose tensors it saves.
"""

import json
import runpy
from types import SimpleNamespace

import torch
from live_tensors import Kernel, LiveTensors, compiled, delta_rule, saving_input, warm_up_compiler
from reports import report_each
from torch.testing._internal.distributed.fake_pg import FakeStore

torch._utils._get_available_device_type = lambda: "cpu"

from torchtitan.models.common import attn_gym  # noqa: E402

# Attention Gym 0.0.17 needs CUTLASS for these. Its `short_conv/cute.py` and `l2norm` save inputs.
attn_gym.causal_conv1d = attn_gym.l2norm = saving_input
attn_gym.chunk_gdn = attn_gym.context_parallel_gdn = delta_rule
attn_gym.context_parallel_conv_history = attn_gym.require_attn_gym = lambda *_: None

from torchtitan.distributed.parallelism_context import ParallelismContext  # noqa: E402
from torchtitan.models.common.attention import attention, cp_attention, gdn  # noqa: E402
from torchtitan.models.common.moe.token_dispatcher import AllToAllTokenDispatcher  # noqa: E402

composite_norm = torch.nn.functional.rms_norm


def rms_norm(values, *given, **options):
    """As `_fused_rms_norm` in PyTorch's `derivatives.yaml`, which a GPU runs unless compiled."""
    if torch.compiler.is_compiling():
        return composite_norm(values, *given, **options)
    return Kernel.apply(values.shape, False, values, torch.zeros(values.shape[:-1]))


def varlen(query, key, value, *_, return_aux=None, **__):
    """As `_setup_context` in PyTorch's `nn/attention/varlen.py`."""
    sums = torch.zeros(query.shape[1], len(query))
    output = Kernel.apply((*query.shape[:2], value.shape[2]), True, query, key, value, sums)
    return (output, sums) if return_aux else output


def flex(query, key, value, **_):
    """As PyTorch's `FlexAttentionAutogradOp`, whose output has the strides of the queries."""
    sums = torch.zeros(query.shape[:3])
    _, heads, tokens, _ = query.shape
    output = Kernel.apply((1, tokens, heads, value.shape[3]), True, query, key, value, sums)
    return output.transpose(1, 2), SimpleNamespace(lse=sums)


def even_counts(_, counts, group, ranks):
    """A rank receives as many tokens as it sends."""
    return counts.view(ranks, -1)


def install_kernels():
    torch.compile = compiled
    torch.nn.functional.rms_norm = rms_norm
    attention._varlen_attn = varlen
    attention.FlexInnerAttention._compiled_flex_attn = flex
    gdn.chunk_kernel_options = lambda _: None
    AllToAllTokenDispatcher._token_count_exchange = even_counts

    # The traced sequence is shorter than a block of FlexAttention's mask, which `flex` ignores.
    cp_attention.AllGatherKVFlex.prepare_cp_metadata = lambda mask, **_: mask


def parallel_model(config, context, folder):
    torch.set_default_dtype(torch.bfloat16)
    with torch.device("meta"):
        model = config.model.build()
    torch.set_default_dtype(torch.float32)

    model._apply_fsdp = lambda **_: None
    model.parallelize(
        parallelism_context=context,
        precision=config.precision,
        parallelism=config.parallelism,
        local_compile=config.model.local_compile,
        activation_remat=config.activation_remat,
        dump_folder=folder,
    )
    return model.to_empty(device="cpu")


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    recipe = runpy.run_path(command["recipe"])
    config = recipe["plan"]()
    degrees = config.parallelism

    ranks = command["gpus"]
    torch.distributed.init_process_group("fake", store=FakeStore(), rank=0, world_size=ranks)
    world = SimpleNamespace(world_size=ranks, real_pp_group_for_fake_spmd=None)
    context = ParallelismContext.from_config(degrees, world, dump_folder=path.parent)

    # Each sequence packs two documents.
    sequence = command["tokens"] * degrees.context_parallel_degree
    positions = torch.arange(sequence // 2).repeat(2 * recipe["MICRO_BATCH"])
    batch = {name: positions.clone() for name in ("input", "labels", "positions")}

    with context.activate_spmd():
        model = parallel_model(config, context, path.parent)
        tokens, _, options, _ = model.preprocess_inputs(
            batch,
            parallelism_context=context,
            parallelism=degrees,
            global_routing_token_counts=torch.ones(1),
        )
        with LiveTensors(model) as live:
            logits = model(tokens, **options)
    assert logits.requires_grad
    return {"tensors": live.alive()}


install_kernels()
warm_up_compiler()
report_each(report)
