"""Where the stock build of the all-to-all library DeepEP runs.

The rules are those of deepseek-ai/DeepEP at dd758ca (`README.md`, `csrc/legacy/buffer.hpp` and
`deep_ep/buffers/legacy.py`), and depend on the program that calls it:

- Megatron-LM 0.21 uses the throughput kernels of version 1, which also run inside an A100 node.
- SGLang 1.0.1 adds the decoding kernels, and lets NVLink span the nodes of a rack.
- TorchTitan 0.5 uses version 2, which has no fixed sizes of nodes and groups.
"""

from typing import Literal, NamedTuple

from planner.models.descriptions.vendors import (
    Generation,
    generation_of,
    is_amd,
    is_hopper_or_blackwell,
)

Caller = Literal["megatron", "sglang", "torchtitan"]

DEEPEP_RANKS = (2, 4, 8, 16, 24, 32, 48, 64, 96, 128, 144, 160)
"""The group sizes for which version 1 has configurations of its throughput kernels."""

_NVLINK_PEERS = 8
"""Version 1 assumes that this many consecutive ranks share NVLink."""


class ExpertGroup(NamedTuple):
    """The GPUs of one all-to-all, and the nodes that hold them."""

    ranks: int
    gpu_name: str
    link: str
    gpus_per_node: int
    gpus_per_domain: int
    """GPUs of an NVLink domain, which may span nodes."""
    pool_gpus: int
    """GPUs of the pool, which such groups fill one after another."""
    protocol: str | None
    """Of the network between the nodes."""


def unmet_deepep_requirement(
    group: ExpertGroup, caller: Caller, *, only_decodes: bool = False
) -> str | None:
    """Return what DeepEP needs and the group lacks, as a noun phrase, or `None` if it runs.

    A server that `only_decodes` needs only the low-latency kernels, which take more sizes of
    groups.
    """
    if is_amd(group.gpu_name) or group.link == "pcie":
        return "NVIDIA GPUs with NVLink"

    generation = generation_of(group.gpu_name) or Generation.HOPPER  # If unknown, it is new.
    is_before_hopper = generation < Generation.HOPPER
    if is_before_hopper and caller != "megatron":
        return "Hopper or newer GPUs"
    if generation < Generation.AMPERE:
        return "Ampere or newer GPUs"

    is_version_1 = caller != "torchtitan"
    requirement = unmet_group_size(group.ranks, only_decodes=only_decodes)
    if is_version_1 and requirement:
        return requirement

    nvlink_gpus = group.gpus_per_node if caller == "megatron" else group.gpus_per_domain
    if group.pool_gpus <= nvlink_gpus or nvlink_gpus % group.ranks == 0:
        return None

    if is_before_hopper:
        return "Hopper or newer GPUs for a group across nodes"
    if group.protocol not in ("ib", "roce"):
        return "InfiniBand or RoCE for a group across nodes"
    return unmet_node_size(nvlink_gpus) if is_version_1 else None


def unmet_group_size(ranks: int, *, only_decodes: bool = False) -> str | None:
    """Return the sizes of groups that version 1 needs, unless `ranks` is one of them."""
    if only_decodes:  # Its buffer asserts this in every mode.
        is_allowed = ranks < _NVLINK_PEERS or ranks % _NVLINK_PEERS == 0
        return None if is_allowed else f"fewer than {_NVLINK_PEERS} GPUs or a multiple of that"

    if ranks <= 1 or ranks in DEEPEP_RANKS:
        return None
    sizes = ", ".join(map(str, DEEPEP_RANKS[:-1]))
    return f"a group of {sizes} or {DEEPEP_RANKS[-1]} GPUs"


def nearest_group_sizes(ranks: int) -> list[int]:
    """Return the sizes just below and above `ranks` that version 1 takes in every mode."""
    below = [size for size in DEEPEP_RANKS if size < ranks]
    above = [size for size in DEEPEP_RANKS if size > ranks]
    return below[-1:] + above[:1]


def unmet_node_size(nvlink_gpus: int) -> str | None:
    """Return the size of nodes that version 1 needs to span them, unless they have it."""
    if nvlink_gpus % _NVLINK_PEERS == 0:
        return None
    return f"{_NVLINK_PEERS} GPUs per node for a group across nodes"


def runs_hybridep(gpu_name: str, link: str) -> bool:
    """Return whether a GPU has NVLink and TMA, which DeepEP's README of HybridEP requires."""
    return link != "pcie" and is_hopper_or_blackwell(gpu_name)
