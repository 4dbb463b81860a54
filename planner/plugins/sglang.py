"""The balancer as a hook around SGLang's `rebalance_experts`."""

from functools import partial
from typing import Any

import torch
from sglang.srt.plugins.hook_registry import HookRegistry, HookType
from sglang.srt.runtime_context import get_resources

from planner.plugins.balancer import Balancer


def _hook(balancer: Balancer, eplb: Any, *args: Any, **call: Any) -> Any:
    try:
        running, algorithm = get_resources().expert_location_metadata, call["algorithm"].name
        # There is no map at start-up. Under elastic EP, ranks fail, join and leave.
        if running is not None and not algorithm.startswith("elasticity_aware"):
            nodes = call["num_nodes"] if algorithm.endswith("hierarchical") else 1
            sizes = running.ep_size, nodes, call["num_groups"] or 1
            loads, old = call["tokens_per_expert"].cpu(), running.physical_to_logical_map_cpu
            return _tables(torch.tensor(balancer.place(loads.numpy(), old.numpy(), *sizes)))
        balancer.log.info("topoplan: start-up and elastic EP are left to SGLang's EPLB")
    except Exception:
        balancer.log.exception("topoplan: cannot read this SGLang's state, so its EPLB runs")
    return eplb(*args, **call)


def _tables(placement: Any) -> tuple[Any, Any, Any]:
    """Return the map, each expert's slots padded with -1, and the numbers of replicas."""
    counts = torch.stack([layer.bincount() for layer in placement])
    slots = torch.full((*counts.shape, int(counts.max())), -1)
    slots[torch.arange(slots.shape[2]) < counts[..., None]] = placement.argsort(stable=True).ravel()
    return placement, slots, counts


def install(**settings: Any) -> None:
    """Register the hook."""
    target = "sglang.srt.eplb.eplb_algorithms.rebalance_experts"
    HookRegistry.register(target, partial(_hook, Balancer(**settings)), HookType.AROUND)
