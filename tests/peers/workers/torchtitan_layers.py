"""Builds each recipe's model with its planned GPU, and with the packages that its head names."""

import json
import runpy

import planned_gpu
import torch
from kernel_packages import stand_in_for
from reports import report_each

stand_in_for("torchao")  # TorchTitan looks for it when it is imported.

from torchtitan.config.transform import quantization  # noqa: E402
from torchtitan.distributed import accelerator_graph  # noqa: E402
from torchtitan.models.common import attn_gym  # noqa: E402
from torchtitan.tools import utils  # noqa: E402
from torchtitan.trainer import Trainer  # noqa: E402, F401  (imported once, before the forks)

# These need CUTLASS, which a full installation of TorchTitan brings.
attn_gym.causal_conv1d = attn_gym.l2norm = None


def install_packages(head):
    if "FlashAttention 3" in head:
        stand_in_for("flash_attn_interface")
    if "FlashAttention 4" in head:
        stand_in_for("flash_attn")
    utils.activate_flash_attention_impl = lambda version: None

    if "DeepEP" in head:
        stand_in_for("deep_ep")
    if "torchao" not in head:
        quantization.MXFP8Linear = quantization.NVFP4Linear = None


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    planned_gpu.attach(**command["gpu"])
    accelerator_graph.utils.device_type = "cuda"
    install_packages(command["head"])

    config = runpy.run_path(command["recipe"])["plan"]()
    with torch.device("meta"):
        config.model.build()
    is_asked = not config.training.disable_accelerator_graphs
    return {"captures_graphs": is_asked and accelerator_graph.accelerator_graphs_supported()}


report_each(report)
