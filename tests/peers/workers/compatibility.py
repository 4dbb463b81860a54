"""Lets Megatron-Core 0.21 and TorchTitan 0.5 be imported with PyTorch 2.13.

Import this before them. It supplies names that they import, and changes nothing that they compute.
"""

from torch._library import opaque_object
from torch.distributed import pipelining

# Only TorchTitan's fused expert runtime for GPUs uses these.
for name in ("analyze_pipeline_activation_liveness", "PipelineStageInfo"):
    if not hasattr(pipelining, name):
        setattr(pipelining, name, type(name, (), {}))

# The base of HybridEP's handle in TorchTitan.
if not hasattr(opaque_object, "CustomClassBase"):
    opaque_object.CustomClassBase = opaque_object.OpaqueBase
