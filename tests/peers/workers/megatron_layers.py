"""Runs each command on one rank, with its planned GPU and the layers of Transformer Engine.

Megatron validates the unchanged flags, and creates its groups, buffers and model. One block of each
kind (attention, dense, experts) then runs forward on shapes. Routers and dispatchers do not run.
"""

import json
from unittest.mock import patch

import engine_kernels
import planned_gpu
import torch
from engine_import import run_on
from megatron.core import fp4_utils, fp8_utils
from megatron.core.transformer.mlp import MLP
from megatron.core.transformer.moe.experts import SequentialMLP, TEGroupedMLP
from megatron.training import initialize
from megatron_setup import join, parsed
from reports import report_each

TOKENS_PER_EXPERT = 256


def create_overlap_buffers(args, config, groups):
    with patch.multiple(
        torch.distributed,
        is_backend_available=lambda _: True,
        new_group=lambda **_: torch.distributed.group.WORLD,
        new_subgroups_by_enumeration=lambda *_, **__: (groups.tp, None),
    ):
        initialize._initialize_tp_communicators(
            config, sequence_length=args.seq_length, micro_batch_size=args.micro_batch_size
        )


def distinct_blocks(model, groups):
    """Build the chunks of a rank, and return one block of each kind."""
    builder = model.get_builder_cls()(model)
    turns = model.transformer.virtual_pipeline_model_parallel_size
    blocks = {}
    for turn in range(turns) if turns else [None]:
        for name, module in builder.build_model(groups, vp_stage=turn).named_modules():
            if hasattr(module, "core_attention"):
                blocks[type(module), getattr(module.core_attention, "window_size", 0)] = module
            elif isinstance(module, MLP | SequentialMLP | TEGroupedMLP) and ".experts." not in name:
                blocks[type(module)] = module
    return blocks.values()


def run_experts(args, config, experts):
    count = experts.num_local_experts
    width = config.moe_latent_size or config.hidden_size
    values = torch.empty(TOKENS_PER_EXPERT * count, width, dtype=args.params_dtype, device="meta")
    experts(values, torch.full([count], TOKENS_PER_EXPERT), values[:, 0].float())


def run_block(args, config, block):
    tokens = args.seq_length // args.context_parallel_size
    if args.sequence_parallel:
        tokens //= args.tensor_model_parallel_size
    shape = tokens, args.micro_batch_size, args.hidden_size
    values = torch.empty(shape, dtype=args.params_dtype, device="meta", requires_grad=True)

    quantised = fp4_utils.get_fp4_context if config.fp4 else fp8_utils.get_fp8_context
    block.checkpoint_core_attention = False
    options = {} if isinstance(block, MLP) else {"attention_mask": None}
    with quantised(config):
        block(values, **options)


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    planned_gpu.attach(**command["gpu"])
    engine_kernels.install_packages(command["head"])
    args, container = parsed(command)
    config = container.model.transformer
    copies = args.num_distributed_optimizer_instances
    groups = join(
        command["rank"], args.world_size, config, num_distributed_optimizer_instances=copies
    )

    run_on("meta")
    torch.is_autocast_enabled = lambda *_: False  # It would refuse this device.
    with planned_gpu.OnMeta():
        if args.tp_comm_overlap:
            create_overlap_buffers(args, config, groups)
        config.perform_initialization = config.fp8_param = False  # Both need values.
        for block in distinct_blocks(container.model, groups):
            if not isinstance(block, SequentialMLP | TEGroupedMLP):
                run_block(args, config, block)
            elif not config.use_transformer_engine_op_fuser:
                run_experts(args, config, block)
    return {
        "attention": sorted(engine_kernels.ATTENTION_KERNELS),
        "overlaps_tensor": config.tp_comm_overlap,
    }


report_each(report)
