"""The balancer as a policy of vLLM's expert-parallel load balancer (EPLB).

vLLM pickles the policy once into a subprocess, where it stays and so keeps its history.
"""

import logging
from typing import Any

import torch
from vllm.config import get_current_vllm_config_or_none
from vllm.distributed.eplb.policy import EPLB_POLICIES, DefaultEplbPolicy, EplbStats

from planner.plugins.balancer import Balancer


class Policy(DefaultEplbPolicy):  # type: ignore[misc]
    """Leaves to EPLB only the calls that add or remove ranks."""

    def __init__(self, balancer: Balancer) -> None:
        self.balancer = balancer
        parallel = getattr(get_current_vllm_config_or_none(), "parallel_config", None)
        features = ("elastic_ep", "fault_tolerance")
        if any(getattr(parallel, f"enable_{feature}", False) for feature in features):
            self.balancer.windows = 1  # A rank that joins or misses a call has another history.

        # All ranks compute the same map, so only the first one logs it.
        if torch.distributed.is_initialized() and torch.distributed.get_rank() > 0:
            balancer.log.setLevel(logging.WARNING)
        self.level = balancer.log.getEffectiveLevel()

    def rebalance_experts(self, stats: EplbStats, old_global_expert_indices: Any = None) -> Any:
        """Return the physical-to-logical map."""
        old = old_global_expert_indices
        # The balancer needs a current map with the same number of slots, all of them filled.
        if old is None or old.shape[1] != stats.num_replicas or old.min() < 0:
            return super().rebalance_experts(stats, old)
        if not self.balancer.log.hasHandlers():  # vLLM sets up no logging in the subprocess.
            logging.basicConfig(level=self.level, format="%(levelname)s %(asctime)s %(message)s")

        groups = stats.num_groups or 1
        loads = stats.global_expert_load_window.numpy()[None]  # [1 step, layers, experts]
        new = self.balancer.place(loads, old.numpy(), stats.num_gpus, stats.num_nodes, groups)
        return torch.tensor(new)


def install(**settings: Any) -> None:
    """Replace the policy `default`: vLLM's configuration accepts no other name."""
    EPLB_POLICIES["default"] = lambda: Policy(Balancer(**settings))
