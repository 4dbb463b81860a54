"""Adapters for the expert load balancers of the installed vLLM, SGLang and vLLM-Ascend.

Loads are (steps x layers x experts); a placement holds the expert of each slot (layers x slots).
"""

import functools
import importlib
import os
from typing import Any, NamedTuple

import numpy as np

EPLB = "vllm.distributed.eplb.policy"
SGLANG_EPLB = "sglang.srt.eplb.eplb_algorithms"
STAIR = "vllm_ascend.distributed.eplb.policy.stair"


class Layout(NamedTuple):
    gpus: int
    nodes: int = 1
    groups: int = 1


@functools.cache
def engine_module(name: str) -> Any:
    """Import a module of an engine. This takes seconds, so do it before timing anything."""
    # vLLM would otherwise load vLLM-Ascend's platform plug-in, which needs an NPU.
    os.environ["VLLM_PLUGINS"] = ""
    module = importlib.import_module(name)
    # On tensors this small, more threads only wait for each other and inflate the CPU time.
    importlib.import_module("torch").set_num_threads(1)
    return module


def initial_placement(loads: np.ndarray, layout: Layout) -> np.ndarray:
    """Return vLLM's first placement, with the fewest redundant slots; per node if groups matter."""
    _, layers, experts = loads.shape
    parts = layout.nodes if layout.groups % layout.nodes == 0 else 1
    width = (experts // layout.gpus + 1) * layout.gpus
    slots = np.arange(width // parts) % (experts // parts)
    return np.tile(np.arange(experts).reshape(parts, -1)[:, slots].ravel(), (layers, 1))


def eplb(loads: np.ndarray, current: np.ndarray, layout: Layout) -> np.ndarray:
    """Run vLLM's default policy, with its slot-preserving step, on the sum of the steps."""
    policies = engine_module(EPLB)
    import torch

    stats = policies.EplbStats(
        global_expert_load_window=torch.from_numpy(loads.sum(axis=0)),
        num_replicas=current.shape[1],
        num_groups=layout.groups,
        num_nodes=layout.nodes,
        num_gpus=layout.gpus,
    )
    return policies.DefaultEplbPolicy().rebalance_experts(stats, torch.from_numpy(current)).numpy()


def sglang_eplb(loads: np.ndarray, current: np.ndarray, layout: Layout) -> np.ndarray:
    """Run the algorithm that SGLang selects by default."""
    algorithms = engine_module(SGLANG_EPLB)
    import torch

    placement, _, _ = algorithms.rebalance_experts(
        tokens_per_expert=torch.from_numpy(loads),
        num_physical_experts=current.shape[1],
        num_local_physical_experts=current.shape[1] // layout.gpus,
        num_groups=layout.groups,
        num_nodes=layout.nodes,
        algorithm=algorithms.compute_algorithm("auto", layout.groups, layout.nodes),
    )
    return placement.numpy()


class Stair:
    """STAIR with its defaults. As in its engine, hysteresis refers to each layer's last plan."""

    def __init__(self, layers: int) -> None:
        self.committed_ratios = np.full(layers, np.nan)

    def __call__(self, loads: np.ndarray, current: np.ndarray, layout: Layout) -> np.ndarray:
        stair = engine_module(STAIR)
        plan = stair.StairEplbPolicy.plan_rebalance(
            logical_load_values=loads,
            current_rank_expert_ids=current.reshape(len(current), layout.gpus, -1),
            last_committed_mean_ratios=self.committed_ratios,
            rank_node_ids=np.arange(layout.gpus) // (layout.gpus // layout.nodes),
            config=stair.StairConfig(),
        )
        replanned = np.isfinite(plan.predicted_mean_ratios)
        self.committed_ratios[replanned] = plan.predicted_mean_ratios[replanned]
        return plan.rank_expert_ids.reshape(current.shape)
