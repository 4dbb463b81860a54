"""Builds ranks of a vLLM server with EPLB on the CPU and loads marked experts into them.

The argument is a JSON file for `run_cases`. A case has the server's `flags` and its number of
`ranks`. Its outcome is that of `experts_by_slot`, for the tensors that EPLB would move. Without
`ranks`, it holds the limits that vLLM resolves for the unchanged flags on an H100.

vLLM parses the flags, builds the model and runs its `load_weights`. Process groups and the choice
of GPU kernels are stand-ins.
"""

# ruff: noqa: E402
import os
import sys
from pathlib import Path
from unittest import mock

os.environ.update(HF_HUB_OFFLINE="1", VLLM_NO_USAGE_STATS="1", VLLM_PLUGINS="")
os.environ.update(VLLM_HOST_IP="127.0.0.1")

from marked_experts import experts_by_slot, run_cases
from planned_gpu import MEMORY_MIB, capability_of
from server_flags import MissingPackages
from transformers.utils import is_torchvision_available

is_torchvision_available()  # Cached, so that transformers does not take the mock for real.
sys.meta_path.append(MissingPackages())

import vllm.platforms
from vllm.platforms.cpu import CpuPlatform

vllm.platforms.current_platform = CpuPlatform()

from vllm.config import set_current_vllm_config
from vllm.distributed import parallel_state
from vllm.engine.arg_utils import EngineArgs
from vllm.model_executor.layers.fused_moe.oracle import fp8, int_wna16, mxfp4
from vllm.model_executor.model_loader.utils import initialize_model
from vllm.model_executor.models import registry
from vllm.model_executor.models.interfaces import get_mixture_of_experts_model
from vllm.platforms.interface import DeviceCapability
from vllm.usage.usage_lib import UsageContext
from vllm.utils.argparse_utils import FlexibleArgumentParser
from vllm.utils.torch_utils import set_default_torch_dtype


def pretend_gpu():
    """Answer the searches for GPU kernels, which no loader calls, and allow EPLB."""
    mock.patch.object(CpuPlatform, "supports_eplb", return_value=True).start()
    mock.patch.object(CpuPlatform, "check_and_update_config").start()
    # A subprocess would inspect the model's class without these stand-ins.
    mock.patch.object(registry, "_run_in_subprocess", lambda inspect: inspect()).start()

    quantization = "vllm.model_executor.layers.quantization"
    packed = f"{quantization}.compressed_tensors.compressed_tensors_moe.compressed_tensors_moe"
    backends = {
        f"{quantization}.fp8.select_fp8_moe_backend": fp8.Fp8MoeBackend.TRITON,
        f"{quantization}.mxfp4.select_mxfp4_moe_backend": mxfp4.Mxfp4MoeBackend.MARLIN,
        f"{packed}_wna16.select_wna16_moe_backend": int_wna16.WNA16MoEBackend.TRITON,
    }
    for search, backend in backends.items():
        mock.patch(search, return_value=(backend, mock.MagicMock())).start()
    mock.patch(f"{quantization}.fp8.init_fp8_linear_kernel").start()


def engine_config(folder, flags):
    """Return what `vllm serve` makes of the flags on an H100."""
    answers = {
        "get_device_total_memory": MEMORY_MIB["H100"] * 2**20,
        "get_device_name": "NVIDIA H100 80GB HBM3",
        "get_device_capability": DeviceCapability(*capability_of("H100")),
        "is_cpu": False,
        "support_static_graph_mode": True,
    }
    methods = {name: mock.Mock(return_value=answer) for name, answer in answers.items()}
    with mock.patch.multiple(CpuPlatform, **methods):
        parser = EngineArgs.add_cli_args(FlexibleArgumentParser())
        args = parser.parse_args(["--model", folder, "--skip-tokenizer-init", *flags])
        return EngineArgs.from_cli_args(args).create_engine_config(UsageContext.OPENAI_API_SERVER)


def limits(config):
    return {
        "batch_tokens": config.scheduler_config.max_num_batched_tokens,
        "requests": config.scheduler_config.max_num_seqs,
        "cuda_graphs": config.compilation_config.cudagraph_mode.name,
        "gpus_per_node": config.parallel_config.data_parallel_size_local,
    }


def build(folder, flags, rank):
    config = engine_config(folder, ["--enforce-eager", "--language-model-only", *flags])
    ranks = config.parallel_config.data_parallel_size
    config.parallel_config.data_parallel_rank = rank
    alone = mock.MagicMock(world_size=1, rank_in_group=0)
    across = mock.MagicMock(world_size=ranks, rank_in_group=rank)
    across.device_group.size.return_value = ranks
    across.device_group.rank.return_value = rank
    for name in ("_TP", "_ETP", "_PP", "_DCP", "_PCP"):
        setattr(parallel_state, name, alone)
    for name in ("_DP", "_EP", "_EPLB", "_WORLD"):
        setattr(parallel_state, name, across)
    with set_current_vllm_config(config), set_default_torch_dtype(config.model_config.dtype):
        return initialize_model(config), config


def loaded_tensors(model, config, weights):
    """Return the tensors that EPLB moves in each layer, after the model has loaded them."""
    balanced = get_mixture_of_experts_model(model)
    if balanced is None:
        raise ValueError("the model is not registered for EPLB")
    layers = [[each.data for each in layer.get_expert_weights()] for layer in balanced.moe_layers]
    for tensors in layers:
        for tensor in tensors:
            tensor.zero_()
    with set_current_vllm_config(config):
        model.load_weights(weights)
    return [dict(enumerate(tensors)) for tensors in layers]


def run(folder, checkpoint, experts, flags, ranks=None):
    if ranks is None:
        return limits(engine_config(folder, flags))
    built = (build(folder, flags, rank) for rank in range(ranks))
    return experts_by_slot(loaded_tensors(*each, checkpoint.tensors(experts)) for each in built)


if __name__ == "__main__":
    pretend_gpu()
    run_cases(Path(sys.argv[1]), run)
