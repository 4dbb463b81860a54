"""Reports a planned GPU to PyTorch, and puts the tensors for it on the meta device."""

import contextlib
import re
from types import SimpleNamespace
from unittest.mock import MagicMock

import torch

CAPABILITIES = {
    "V100": (7, 0),
    "T4": (7, 5),
    "A[18]00": (8, 0),
    "A10|A40|RTX-(30|A)": (8, 6),
    "L[24]|RTX-(40|6000)": (8, 9),
    "G?H[128]": (9, 0),
    "G?B200|large": (10, 0),  # `large` is the GPU of the random jobs, with every number format.
    "G?B300": (10, 3),
    "RTX-(50|PRO)": (12, 0),
    "MI250": (9, 0),
    "MI3[02]": (9, 4),
    "MI355": (9, 5),
}
MEMORY_MIB = {
    "A100-80G": 81920,
    "L40S": 46068,
    "H100": 81559,
    "H200": 143771,
    "B200": 183359,
    "RTX-PRO-6000": 97887,
}
"""What the driver reports, for the workers that get only a GPU's name."""
H100 = {"name": "H100", "memory": 80 << 30}
GPU = SimpleNamespace(multi_processor_count=132)

PROPERTIES = {
    "get_device_properties": lambda device=None: GPU,
    "get_device_capability": lambda device=None: (GPU.major, GPU.minor),
    "get_device_name": lambda device=None: GPU.name,
}
"""The functions of `torch.cuda` that describe the selected GPU."""


def capability_of(name):
    return next(each for start, each in CAPABILITIES.items() if re.match(start, name))


def select(name, memory):
    GPU.name, GPU.total_memory = name, int(memory)
    GPU.major, GPU.minor = capability_of(name)


def attach(name, memory):
    """Let PyTorch find this GPU from now on."""
    select(name, memory)
    vars(torch.cuda).update(PROPERTIES)
    is_amd = name.startswith("MI")
    torch.version.cuda, torch.version.hip = (None, "7.0") if is_amd else ("13.0", None)

    torch.cuda.is_available = lambda: True
    torch.cuda.current_device = lambda: 0
    torch.cuda.is_current_stream_capturing = lambda: False
    torch.cuda.stream = lambda stream: contextlib.nullcontext()
    for call in ("Stream", "Event", "current_stream", "default_stream", "synchronize", "nvtx"):
        setattr(torch.cuda, call, MagicMock())
    torch.cuda.Stream.priority_range = lambda: (0, -3)
    torch.Tensor.cuda = lambda tensor, *_, **__: tensor.to("meta")


def is_gpu(value):
    if type(value) is int:
        return value == 0
    return isinstance(value, str | torch.device) and "cuda" in str(value)


class OnMeta(torch.overrides.TorchFunctionMode):
    """Gives only a shape to what is asked for on the GPU."""

    def __torch_function__(self, function, types, arguments=(), options=None):
        if function == torch.Tensor.is_cuda.__get__:
            return arguments[0].is_meta
        if function is torch.device and type(arguments[0]) is int:
            return function("meta")
        if function is torch.Tensor.to:
            arguments = ["meta" if is_gpu(each) else each for each in arguments]

        options = dict(options or {})
        if is_gpu(options.get("device")):
            options["device"] = "meta"
        options.pop("pin_memory", None)
        return function(*arguments, **options)
