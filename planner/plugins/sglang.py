"""The balancer as a hook around `rebalance_experts`, SGLang's expert load balancer (EPLB)."""

from functools import partial
from typing import Any

import torch
from sglang.srt.plugins.hook_registry import HookRegistry, HookType
from sglang.srt.runtime_context import get_resources

from planner.plugins.balancer import Balancer


def _hook(balancer: Balancer, eplb: Any, *args: Any, **call: Any) -> Any:
    """Answer a call of `rebalance_experts`, or pass it on to the original function `eplb`."""
    try:
        current = get_resources().expert_location_metadata
        algorithm = call["algorithm"].name
        # There is no map at start-up. Under elastic expert parallelism, ranks fail, join and leave.
        if current is not None and not algorithm.startswith("elasticity_aware"):
            # Only the hierarchical algorithms keep each group of experts on one node.
            nodes = call["num_nodes"] if algorithm.endswith("hierarchical") else 1
            gpus = current.ep_size
            groups = call["num_groups"] or 1
            loads = call["tokens_per_expert"].cpu().numpy()
            old = current.physical_to_logical_map_cpu.numpy()
            return _tables(torch.tensor(balancer.place(loads, old, gpus, nodes, groups)))
        balancer.log.info("topoplan: start-up and elastic EP are left to SGLang's EPLB")
    except Exception:
        balancer.log.exception("topoplan: cannot read this SGLang's state, so its EPLB runs")
    return eplb(*args, **call)


def _tables(placement: Any) -> tuple[Any, Any, Any]:
    """Return the three tables that SGLang expects, for L layers of E experts.

    They are `placement` [L, slots] itself, the slots of each expert [L, E, max replicas] padded
    with -1, and the numbers of replicas [L, E].
    """
    counts = torch.stack([layer.bincount() for layer in placement])
    max_replicas = int(counts.max())
    slots = torch.full((*counts.shape, max_replicas), -1)

    # Sorting a layer's slots by expert lists them in the order in which the mask is filled.
    is_replica = torch.arange(max_replicas) < counts[..., None]
    slots[is_replica] = placement.argsort(stable=True).ravel()
    return placement, slots, counts


def install(**settings: Any) -> None:
    """Register the hook."""
    target = "sglang.srt.eplb.eplb_algorithms.rebalance_experts"
    HookRegistry.register(target, partial(_hook, Balancer(**settings)), HookType.AROUND)
