"""Imports Transformer Engine's Python code without its compiled library, before Megatron."""

import os
import sys
from importlib import import_module
from pathlib import Path

import planned_gpu
import torch
from kernel_packages import stand_in_for


class GatedNorm(torch.nn.RMSNorm):
    """The norm of mamba-ssm, from which Megatron derives a class."""

    def __init__(self, size, **options):
        super().__init__(size)


sys.path.append(str(Path(sys.prefix, "off_path")))
stand_in_for("transformer_engine_torch", "onnx", "onnxscript", "fused_weight_gradient_mlp_cuda")
stand_in_for("deep_ep", "fla", "mamba_ssm", "causal_conv1d", "fast_hadamard_transform")
import_module("mamba_ssm.ops.triton.layernorm_gated").RMSNorm = GatedNorm

# Some modules ask for the GPU when they are imported.
planned_gpu.select(**planned_gpu.H100)
vars(torch.cuda).update(planned_gpu.PROPERTIES, current_device=lambda: 0)
torch.compiler.set_stance("force_eager")
torch.compile = lambda function=None, **options: function or (lambda function: function)

library = import_module("transformer_engine_torch")
library.get_cudnn_version = lambda: 92500
library.get_cublasLt_version = lambda: 130100

# The package would import its extensions at once, and these would load the compiled library.
os.environ["NVTE_PROJECT_BUILDING"] = "1"
sys.modules["transformer_engine.jax"] = sys.modules["transformer_engine.pytorch"] = None
import_module("transformer_engine.common").load_framework_extension = lambda name: None
del sys.modules["transformer_engine.pytorch"]
te = import_module("transformer_engine.pytorch")


def run_on(device_type):
    """Let Transformer Engine take the tensors of this device for those of the GPU."""
    import_module("transformer_engine").TE_DEVICE_TYPE = device_type
