"""Megatron's own parsing and validation of a command, on a machine without a GPU.

Only what asks for the GPU or for Transformer Engine has a stand-in.
"""

import copy
import os
import sys
from types import ModuleType
from unittest.mock import MagicMock, patch

import planned_gpu
import torch
from megatron.core import parallel_state, utils
from megatron.core.models.common.embeddings import rope_utils
from megatron.core.transformer import transformer_config
from megatron.core.transformer.moe import moe_utils
from megatron.training import argument_utils, arguments
from packaging.version import Version
from torch import distributed
from torch.testing._internal.distributed.fake_pg import FakeStore

torch.compiler.set_stance("force_eager")  # Compiling the fused functions would take minutes.
torch.cuda.current_device = lambda: "cpu"
torch.cuda.Stream = MagicMock()
torch.Tensor.cuda = lambda tensor: tensor


def fused_adam(master_weight_dtype, exp_avg_dtype, exp_avg_sq_dtype, use_decoupled_grad):
    """Megatron only looks at this signature."""


def parsed(command):
    """Return the arguments and the configuration for `words`, `environment` and `gpus`."""
    os.environ |= command["environment"] | {"WORLD_SIZE": str(command["gpus"])}
    sys.argv = command["words"]
    if source := command.get("entry_point"):
        with patch("runpy.run_path"):  # The caller stands in for the program.
            exec(source, {"__name__": "__main__"})

    args = arguments.validate_args(arguments.parse_args())
    data = argument_utils.gpt_data_config_from_args(args)
    config = argument_utils.pretrain_cfg_container_from_args(args, data_cfg=data)
    config.finalize()
    config.validate()
    return args, config


def validated(command):
    """Return the same without Transformer Engine, on the command's `gpu` or else an H100."""
    planned_gpu.select(**command.get("gpu", planned_gpu.H100))
    optimizers = ModuleType("optimizers")
    optimizers.FusedAdam = fused_adam
    kernels = [name for name in vars(moe_utils) if name.startswith(("fused_", "te_"))]
    with (
        patch.multiple(torch.cuda, **planned_gpu.PROPERTIES),
        patch.object(transformer_config, "_validate_dsa_kernel_backend_dependencies"),
        patch.object(utils, "get_te_version", lambda: Version("2.19.0")),
        patch.object(rope_utils, "fused_apply_rotary_pos_emb", object()),
        patch.multiple(moe_utils, **dict.fromkeys(kernels, object())),
    ):
        sys.modules["transformer_engine.pytorch.optimizers"] = optimizers
        return parsed(command)


def join(rank, gpus, config, **options):
    """Make the groups of one rank, without any other process."""
    if distributed.is_initialized():
        parallel_state.destroy_model_parallel()
        distributed.destroy_process_group()
    distributed.init_process_group("fake", store=FakeStore(), rank=rank, world_size=gpus)
    return parallel_state.initialize_model_parallel(
        config.tensor_model_parallel_size,
        config.pipeline_model_parallel_size,
        config.virtual_pipeline_model_parallel_size,
        context_parallel_size=config.context_parallel_size,
        expert_model_parallel_size=config.expert_model_parallel_size,
        expert_tensor_parallel_size=config.expert_tensor_parallel_size,
        create_gloo_process_groups=False,
        **options,
    )


def with_plain_layers(args, **changes):
    """Return the model's configuration with layers of plain PyTorch, which need no GPU."""
    args = copy.copy(args)
    plain = {
        "transformer_impl": "local",
        "apply_rope_fusion": False,
        "masked_softmax_fusion": False,
        "no_persist_layer_norm": True,
        "gradient_accumulation_fusion": False,
        "dsa_kernel_backend": "none",
        "moe_grouped_gemm": False,
        "moe_permute_fusion": False,
        "moe_token_dispatcher_type": "alltoall",
        "use_cpu_initialization": True,
        "init_model_with_meta_device": False,
    }
    vars(args).update(plain | changes)
    return argument_utils.model_config_from_args(args)
