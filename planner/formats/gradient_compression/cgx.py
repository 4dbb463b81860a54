"""Bits per layer for CGX (`torch_cgx`), whose buckets are known only once training runs."""

# The exported module is `_MODULE` with a table such as:
#
#     BITS = {'block.weight': 4, 'block.bias': 32}

from pathlib import Path
from pprint import pformat
from typing import Any

from planner.formats.format import Format, Target
from planner.formats.gradient_compression.layer_settings import layer_settings
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

FORMAT = Format(
    name="cgx",
    summary=(
        "A Python module that sets each layer's quantisation bits with `torch_cgx.register_layer`."
    ),
    problems=("gradient_compression",),
    suffixes=(".py",),
    write=f"{__name__}:write",
    target=Target(program="CGX", note="The module is run against a mock of `torch_cgx`."),
)

_UNCOMPRESSED_BITS = 32
_SUPPORTED_BITS = (*range(1, 9), _UNCOMPRESSED_BITS)

_MODULE = '''import torch_cgx

BITS = {bits}


def register(model, bucket, bucket_size=1024):
    """Call in the communication hook at step 2, when DDP has rebuilt its buckets."""
    bits = {{id(model.get_parameter(name)): each for name, each in BITS.items()}}
    for layer, weight in enumerate(bucket.parameters()):
        width = bits.get(id(weight), 32)
        torch_cgx.register_layer(bucket.index(), layer, weight.numel(), width, bucket_size)
'''


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the module; raises `CapabilityError` for a choice that CGX does not have."""
    bits = {}
    for layer, setting in layer_settings(result, plain_numbers="bits").items():
        bits[layer] = _UNCOMPRESSED_BITS if setting["method"] == "dense" else setting.get("bits")
        if bits[layer] not in _SUPPORTED_BITS:
            raise CapabilityError(
                f"`{layer}` has {setting}; for CGX list only 1 to 8 bits and `dense`"
            )

    return write_file(path, _MODULE.format(bits=pformat(bits, sort_dicts=False)))
