"""Builds ranks of an SGLang server on the CPU and loads marked experts into them.

The argument is a JSON file for `run_cases`. A case has the server's `flags`, and environment
`variables` if it needs any. With `loads`, its outcome is that of `experts_by_slot`.

SGLang parses and checks the flags, reads the map, builds the model and runs its `load_weights`.
Process groups, DeepEP and packages of GPU kernels are stand-ins.
"""

# ruff: noqa: E402
import argparse
import os
import sys
from pathlib import Path
from unittest import mock

os.environ.update(HF_HUB_OFFLINE="1", SGLANG_HOST_IP="127.0.0.1")

from marked_experts import experts_by_slot, run_cases
from server_flags import MissingPackages
from transformers.utils import is_torchvision_available

is_torchvision_available()  # Cached, so that transformers does not take the mock for real.
sys.meta_path.append(MissingPackages())

import xgrammar

xgrammar.StructuralTag = dict  # Annotates a pydantic field, so it must be a real type.

from sglang.srt import runtime_context
from sglang.srt.configs.load_config import LoadConfig
from sglang.srt.configs.model_config import ModelConfig
from sglang.srt.eplb import expert_location
from sglang.srt.layers.dp_attention import initialize_dp_attention
from sglang.srt.layers.moe import initialize_moe_config
from sglang.srt.layers.moe.fused_moe_triton.layer import FusedMoE
from sglang.srt.layers.quantization import QUANTIZATION_METHODS, Mxfp4Config
from sglang.srt.model_loader import loader
from sglang.srt.server_args import ServerArgs


def pretend_h100():
    """Make SGLang choose what it would on an H100, as far as that needs no driver."""
    platform = {"is_cuda": True, "is_sm90": True, "device_sm": 90, "device_capability": (9, 0)}
    runtime_context.override_platform(**platform).__enter__()
    QUANTIZATION_METHODS["mxfp4"] = Mxfp4Config  # It is registered on import, if there is a GPU.
    mock.patch("sglang.srt.layers.deep_gemm_wrapper.ENABLE_JIT_DEEPGEMM", True).start()
    for kernels in ("vllm._custom_ops", "sglang.kernels.ops.gemm.cutedsl_bf16_gemm"):
        sys.modules[kernels] = mock.MagicMock()

    layers = "sglang.srt.layers"
    answers = {
        "torch.cuda.get_device_capability": (9, 0),
        "torch.cuda.current_device": 0,
        "torch.cuda.Stream": None,
        "sglang.srt.distributed.parallel_state.in_the_same_node_as": [False],
        f"{layers}.rotary_embedding.rope_variant.get_device": "cpu",
        f"{layers}.quantization.mxfp4_flashinfer_cutlass_moe.is_flashinfer_available": True,
        "sglang.srt.models.deepseek_v4.DeepseekV4ForCausalLM._prewarm_mhc_kernels": None,
        f"{FusedMoE.__module__}.create_moe_dispatcher": mock.Mock(expert_mask_gpu=None),
    }
    for function, answer in answers.items():
        mock.patch(function, return_value=answer).start()


def server_args(folder, flags):
    parser = argparse.ArgumentParser()
    ServerArgs.add_cli_args(parser)
    words = ["--model-path", str(folder), "--device", "cuda", *flags]
    args = ServerArgs.from_cli_args(parser.parse_args(words))
    args.resolve_once()
    args.check_server_args()
    return args


def join_groups(parallel):
    """Give the rank process groups that have a size and a rank, but no peers."""
    groups = {}
    for name in ("tp", "pp", "moe_ep", "moe_dp", "moe_tp", "attn_tp", "attn_cp"):
        size, rank = getattr(parallel, f"{name}_size"), getattr(parallel, f"{name}_rank")
        groups[f"{name}_group"] = mock.MagicMock(world_size=size, rank_in_group=rank, rank=rank)
    parallel.override_permanently(world_group=groups["tp_group"], **groups)


def build(args, rank):
    """Return the model of one rank, following the start of SGLang's `ModelRunner`."""
    runtime_context.reset_context()
    runtime_context.publish(args, role="scheduler", ranks=runtime_context.SpawnRanks(rank))
    # The flags were checked for CUDA. Plain `cpu` would select SGLang's own CPU back end.
    runtime_context.get_context().override("test", device="cpu:0")
    join_groups(runtime_context.get_parallel())
    config = ModelConfig.from_server_args(args)
    initialize_dp_attention(args)
    initialize_moe_config()
    tables = expert_location.compute_initial_expert_location_metadata(config, rank)
    expert_location.set_global_expert_location_metadata(tables)
    with loader.set_default_torch_dtype(config.dtype):
        quantization = loader._get_quantization_config(config, LoadConfig())
        return loader._initialize_model(config, LoadConfig(), quantization)


def loaded_tensors(model, weights):
    """Return the tensors of the routed experts in each layer, after the model has loaded them."""
    layers = [each for each in model.modules() if isinstance(each, FusedMoE)]
    for layer in layers:
        for parameter in layer.parameters():
            parameter.data.zero_()
    model.load_weights(weights)
    return [
        {name: each.data[: layer._num_local_routed] for name, each in layer.named_parameters()}
        for layer in layers
    ]


def run(folder, checkpoint, experts, flags, *, loads=False, variables=()):
    with mock.patch.dict(os.environ, variables):
        args = server_args(folder, flags)
        if not loads:
            build(args, args.tp_size - 1)
            return {}
        models = (build(args, rank) for rank in range(args.tp_size))
        return experts_by_slot(loaded_tensors(each, checkpoint.tensors(experts)) for each in models)


if __name__ == "__main__":
    pretend_h100()
    run_cases(Path(sys.argv[1]), run)
