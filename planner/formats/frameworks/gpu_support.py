"""The kernels that Megatron-LM and TorchTitan have on a plan's GPUs.

The rules are those of Megatron-Core 0.21, Transformer Engine 2.21 and TorchTitan 0.5. A GPU of
unknown make is assumed to have every kernel.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from planner.formats.frameworks.obstacles import Obstacle
from planner.models.descriptions.vendors import (
    Generation,
    generation_of,
    is_amd,
    is_hopper_or_blackwell,
)

if TYPE_CHECKING:
    from planner.models.descriptions.job import Framework, Precision
    from planner.models.heterogeneous_training.input.machines import Cluster, Gpu

VOLTA_PYTORCH = "PyTorch 2.14 for CUDA 12.6"
"""The last wheels with kernels for the V100 (PyTorch issues 172352 and 190385)."""

_NVSWITCH_GPUS = 8
"""Boards with fewer GPUs connect them directly."""

_SUBSTITUTES: "dict[Precision, tuple[Precision, ...]]" = {
    "fp8": ("mxfp8",),
    "mxfp8": ("fp8",),
    "nvfp4": ("mxfp8", "fp8"),
}
"""The quantised formats that can replace each one, the closest first."""


def any_precedes(pools: Iterable["Cluster"], generation: Generation) -> bool:
    """Return whether a pool has NVIDIA GPUs of an earlier generation."""
    known = filter(None, (generation_of(pool.gpu.name) for pool in pools))
    return any(each < generation for each in known)


def has_multicast(pool: "Cluster") -> bool:
    """Return whether an NVSwitch of Hopper's generation or later joins the GPUs of a node."""
    is_switched = pool.gpu.link not in ("pcie", "mesh")
    is_full_board = pool.gpus_per_node * pool.nodes_per_domain >= _NVSWITCH_GPUS
    return is_switched and is_full_board and is_hopper_or_blackwell(pool.gpu.name)


def runs_precision(gpu: "Gpu", precision: "Precision", framework: "Framework") -> bool:
    """Return whether a framework multiplies matrices in a number format on a GPU."""
    if precision == "bf16":
        return True

    generation = generation_of(gpu.name) or Generation.BLACKWELL
    if framework == "torchtitan":
        return precision != "fp8" and not is_amd(gpu.name) and generation >= Generation.BLACKWELL
    if is_amd(gpu.name):  # The MX formats came with the 4-bit units of the MI350 series.
        return precision == "fp8" or (precision == "mxfp8" and gpu.peak_4bit is not None)
    if precision == "mxfp8":
        return generation == Generation.BLACKWELL
    return generation >= (Generation.ADA if precision == "fp8" else Generation.BLACKWELL)


def nearest_precision(
    pools: Sequence["Cluster"], precision: "Precision", framework: "Framework"
) -> "Precision":
    """Return the closest number format that runs in all pools, which may be the given one."""
    for candidate in (precision, *_SUBSTITUTES.get(precision, ())):
        if all(runs_precision(pool.gpu, candidate, framework) for pool in pools):
            return candidate
    return "bf16"


def missing_on(pools: Sequence["Cluster"], feature: str, *changes: str) -> Iterator[Obstacle]:
    """Yield an obstacle for a feature that these pools lack, unless there are none."""
    if pools:
        gpu_names = dict.fromkeys(pool.gpu.name for pool in pools)
        yield Obstacle(f"{feature} on {' and '.join(gpu_names)}", changes)
