"""Megatron-DeepSpeed's `pretrain_gpt.py` on DeepSpeed's own CPU accelerator."""

# ruff: noqa: E402 - the stand-ins come before the fork

import os
import sys
from unittest.mock import MagicMock

import deepspeed
import fork_kernels
import torch
from fork_training import Fork, layers_of, report_jobs

# On a CPU DeepSpeed would first compile an all-reduce of its own; that of gloo does as well.
deepspeed.ops.__compatible_ops__["deepspeed_shm_comm"] = False
# DeepSpeed asks for a CPU with instructions for fp16, but PyTorch computes in it on any.
deepspeed.get_accelerator().is_fp16_supported = lambda: True
fork_kernels.provide_flash_attention()
sys.modules["megatron.model.vision.knn_monitor"] = MagicMock()  # It imports torchvision.
# The fork imports what DeepSpeed 0.20.4 has dropped, but calls it only if asked to.
sys.modules["deepspeed.compression.compress"] = MagicMock()
sys.path.insert(0, os.environ["MEGATRON_DEEPSPEED"])

import pretrain_gpt
from megatron import get_args, initialize, training
from megatron.core.enums import ModelType
from megatron.model import gpt_model, transformer

initialize._compile_dependencies = lambda: None
transformer.FlashAttentionBuilder = None  # As on a GPU, for which DeepSpeed has none.


class LayerNorm(torch.nn.LayerNorm):
    """PyTorch's norm, which the fork calls with the options of its fused one."""

    def __init__(self, width, eps, **options):
        super().__init__(width, eps)


gpt_model.LayerNorm = transformer.LayerNorm = LayerNorm


class MegatronDeepSpeed(Fork):
    def initialize(self):
        initialize.initialize_megatron()
        args = get_args()
        args.deepspeed_config_dict = training._create_ds_config_dict()
        return args

    def model(self):
        return pretrain_gpt.model_provider()

    def trainer(self, prepare):
        def provider(**ends):
            model = pretrain_gpt.model_provider(**ends)
            prepare(model)
            return model

        parts = training.setup_model_and_optimizer(provider, ModelType.encoder_or_decoder)
        (engine,) = parts[0]
        return engine.module, lambda batches: float(
            training.train_step(None, batches, *parts, None)[0]["lm loss"]
        )

    def observed(self, model):
        return {
            "is_flash": all(layer.self_attention.use_flash_attn for layer in layers_of(model)),
            "is_recomputed": model.activation_checkpoint_interval == 1,
        }


report_jobs(MegatronDeepSpeed())
