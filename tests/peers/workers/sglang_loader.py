"""Builds ranks of an SGLang server on the CPU and loads marked experts into them.

The argument is a JSON file for `run_cases`. A case has the server's `flags`, and may have
environment `variables`, a `gpu`, and the `other_gpus` of its group. With `loads`, its outcome is
that of `experts_by_slot`; otherwise it holds the limits that SGLang has resolved.

SGLang parses and checks the flags, reads the map, builds the model and runs its `load_weights`.
Process groups, DeepEP and packages of GPU kernels are stand-ins; `check_deepep` has their limits.
"""

# ruff: noqa: E402
import contextlib
import os
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

os.environ.update(HF_HUB_OFFLINE="1", SGLANG_HOST_IP="127.0.0.1")

from marked_experts import experts_by_slot, run_cases
from planned_gpu import MEMORY_MIB, capability_of
from server_flags import MissingPackages
from transformers.utils import is_torchvision_available

is_torchvision_available()  # Cached, so that transformers does not take the mock for real.
sys.meta_path.append(MissingPackages())

import xgrammar

xgrammar.StructuralTag = dict  # Annotates a pydantic field, so it must be a real type.

from sglang.srt import runtime_context
from sglang.srt.arg_groups import memory_hook
from sglang.srt.configs.load_config import LoadConfig
from sglang.srt.configs.model_config import ModelConfig
from sglang.srt.distributed.bootstrap import _check_tp_memory_balance
from sglang.srt.environ import envs
from sglang.srt.eplb import expert_location
from sglang.srt.eplb.expert_distribution import _SinglePassGatherer
from sglang.srt.layers.dp_attention import initialize_dp_attention
from sglang.srt.layers.moe import initialize_moe_config
from sglang.srt.layers.moe.ep_moe.layer import DeepEPMoE
from sglang.srt.layers.moe.fused_moe_triton.layer import FusedMoE
from sglang.srt.layers.moe.token_dispatcher import DispatchOutputFormat
from sglang.srt.layers.moe.topk import TopK, TopKOutputFormat
from sglang.srt.layers.quantization import QUANTIZATION_METHODS, Mxfp4Config
from sglang.srt.mem_cache.kv_cache_configurator import KVCacheConfigurator
from sglang.srt.model_loader import loader
from sglang.srt.server_args import prepare_server_args


@contextlib.contextmanager
def reported(gpu):
    """Make SGLang choose what it would on this GPU, as far as that needs no driver."""
    major, minor = capability_of(gpu)
    platform = {
        "is_cuda": True,
        "is_sm90": major == 9,
        "is_hopper_with_cuda_12_3": major == 9,
        "is_sm100": major == 10,
        "is_sm100_or_sm110": major == 10,
        "is_sm120": major == 12,
        "is_blackwell": major >= 10,
        "device_sm": 10 * major + minor,
        "device_capability": (major, minor),
    }
    with (
        runtime_context.override_platform(**platform),
        mock.patch("torch.cuda.get_device_capability", return_value=(major, minor)),
        mock.patch(
            "sglang.srt.layers.quantization.marlin_utils.get_device_capability",
            return_value=(major, minor),
        ),
        mock.patch(
            "sglang.srt.layers.quantization.modelopt_quant._worker_device_capability",
            return_value=(major, minor),
        ),
        mock.patch("sglang.srt.layers.deep_gemm_wrapper.ENABLE_JIT_DEEPGEMM", major >= 9),
        mock.patch.object(memory_hook, "get_device_memory_capacity", return_value=MEMORY_MIB[gpu]),
    ):
        yield


def replace_kernels():
    QUANTIZATION_METHODS["mxfp4"] = Mxfp4Config  # It is registered on import, if there is a GPU.
    for kernels in ("vllm._custom_ops", "sglang.kernels.ops.gemm.cutedsl_bf16_gemm"):
        sys.modules[kernels] = mock.MagicMock()

    layers = "sglang.srt.layers"
    for module in ("awq.awq", "marlin_utils"):  # They offer Marlin only if imported with a GPU.
        mock.patch(f"{layers}.quantization.{module}._is_cuda", True).start()
    answers = {
        "torch.cuda.current_device": 0,
        "torch.cuda.Stream": None,
        "sglang.srt.distributed.parallel_state.in_the_same_node_as": [False],
        f"{layers}.rotary_embedding.rope_variant.get_device": "cpu",
        "sglang.srt.eplb.expert_distribution.get_device": "cpu",
        f"{layers}.quantization.mxfp4_flashinfer_cutlass_moe.is_flashinfer_available": True,
        "sglang.srt.models.deepseek_v4.DeepseekV4ForCausalLM._prewarm_mhc_kernels": None,
        f"{FusedMoE.__module__}.create_moe_dispatcher": mock.Mock(expert_mask_gpu=None),
    }
    for function, answer in answers.items():
        mock.patch(function, return_value=answer).start()


def server_args(folder, flags):
    """Return the checked arguments, as `sglang.launch_server` gets them, for the small model."""
    args = prepare_server_args([*flags, "--model-path", str(folder), "--device", "cuda"])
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


def check_deepep(layer, settings, precision):
    """Pass both kinds of batch to an expert layer, and assert what the GPU libraries would."""
    with mock.patch.object(FusedMoE, "run_moe_core"):
        for format in (DispatchOutputFormat.DEEPEP_LL, DispatchOutputFormat.DEEPEP_NORMAL):
            layer.run_moe_core(mock.Mock(format=format))

    # From sgl-deep-ep 0.1.3rc3 and sgl-deep-gemm 0.2.5.
    major, _ = runtime_context.get_platform().device_capability
    assert major >= (10 if "FP4" in precision else 9), "DeepGEMM has no kernel"
    assert layer.num_local_experts <= 128, "too many experts for DeepEP"
    ranks = (2, 4, 8, 16, 24, 32, 48, 64, 96, 128, 144, 160)
    assert settings.tp_size < 8 or settings.tp_size % 8 == 0, "incomplete NVLink group"
    if settings.deepep_mode != "low_latency":
        assert settings.tp_size in ranks, "Unsupported number of EP ranks"
    if settings.deepep_mode == "normal":
        return

    # The GPUs of an attention rank divide its batch, and overlap halves it.
    capacity = envs.SGLANG_DEEPEP_NUM_MAX_DISPATCH_TOKENS_PER_RANK.get()
    assert capacity <= 1024
    assert settings.tp_size * capacity % 4 == 0
    capacity *= settings.tp_size // settings.attn_dp_size
    if settings.enable_two_batch_overlap:
        capacity *= 2
    assert settings.cuda_graph_config.decode.max_bs <= capacity, "captured batch exceeds the buffer"
    assert running_requests(settings) <= capacity, "running batch exceeds the buffer"


def running_requests(settings):
    """Return the requests that SGLang admits to an attention rank with a large KV cache."""
    cache = SimpleNamespace(
        model_config=SimpleNamespace(context_len=2**17),
        attn_dp_size=settings.attn_dp_size,
        mambaish_config=None,
        _post_capture_decode_graph_max_bs=lambda: None,
    )
    return KVCacheConfigurator.resolve_max_num_reqs(cache, token_capacity=2**18)


def start(args, checkpoint, gpu):
    """Follow the start of the last rank up to its first expert kernel, and return its limits."""
    settings = memory_hook.resolving_view(args)
    assert settings.mem_fraction_static > 0, "no memory for the weights"
    model = build(args, args.tp_size - 1)
    if settings.expert_distribution_recorder_mode:
        _SinglePassGatherer.init_new(expert_location.get_global_expert_location_metadata(), 0)

    layer = next(each for each in model.modules() if isinstance(each, FusedMoE))
    if isinstance(layer, DeepEPMoE):
        check_deepep(layer, settings, checkpoint.precision)

    # Only the FP8 runner leaves in-kernel routing for a map (`moe_runner/flashinfer_trtllm.py`).
    if settings.ep_dispatch_algorithm and checkpoint.precision != "FP8":
        routers = (each for each in model.modules() if isinstance(each, TopK))
        formats = {router.topk_config.output_format for router in routers}
        assert TopKOutputFormat.BYPASSED not in formats, "in-kernel routing rejects the map"

    # From `Fp8BlockScaleLauncher::check_routing` of FlashInfer 0.7.7.
    if checkpoint.precision == "FP8" and settings.moe_runner_backend == "flashinfer_trtllm":
        assert layer.num_experts % 4 == 0, "FlashInfer needs a multiple of four experts"

    tables = expert_location.get_global_expert_location_metadata()
    return {
        "map": tables.physical_to_logical_map.tolist(),
        "node_rank": settings.node_rank,
        "context": ModelConfig.from_server_args(args).context_len,
        "name": settings.served_model_name,
        "static_bytes": settings.mem_fraction_static * MEMORY_MIB[gpu] * 2**20,
        "gpus_per_node": settings.tp_size // settings.nnodes,
        "backend": settings.moe_a2a_backend,
        "runner": settings.moe_runner_backend,
        "phase": settings.disaggregation_mode,
        "cache_format": settings.kv_cache_dtype,
        "requests": running_requests(settings) * settings.attn_dp_size,
    }


def run(
    folder, checkpoint, experts, flags, *, loads=False, variables=(), gpu="H100", other_gpus=()
):
    with mock.patch.dict(os.environ, variables), reported(gpu):
        args = server_args(folder, flags)

        # Each rank compares its free memory with the least of the group.
        least = min(MEMORY_MIB[each] for each in (gpu, *other_gpus))
        _check_tp_memory_balance(pre_model_load_memory=least, local_gpu_memory=MEMORY_MIB[gpu])
        if not loads:
            return start(args, checkpoint, gpu)
        models = (build(args, rank) for rank in range(args.tp_size))
        return experts_by_slot(loaded_tensors(each, checkpoint.tensors(experts)) for each in models)


if __name__ == "__main__":
    replace_kernels()
    run_cases(Path(sys.argv[1]), run)
