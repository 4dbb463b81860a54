"""The balancer as vLLM's EPLB policy, which is pickled once into a subprocess and stays there."""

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
        if any(getattr(parallel, f"enable_{x}", False) for x in ("elastic_ep", "fault_tolerance")):
            self.balancer.windows = 1  # A rank that joins or misses a call has another history.
        if torch.distributed.is_initialized() and torch.distributed.get_rank() > 0:
            balancer.log.setLevel(logging.WARNING)
        self.level = balancer.log.getEffectiveLevel()

    def rebalance_experts(self, stats: EplbStats, old_global_expert_indices: Any = None) -> Any:
        """Return the physical-to-logical map."""
        old = old_global_expert_indices
        if old is None or old.shape[1] != stats.num_replicas or old.min() < 0:
            return super().rebalance_experts(stats, old)
        if not self.balancer.log.hasHandlers():  # vLLM sets up no logging in the subprocess.
            logging.basicConfig(level=self.level, format="%(levelname)s %(asctime)s %(message)s")
        sizes = stats.num_gpus, stats.num_nodes, stats.num_groups or 1
        loads = stats.global_expert_load_window.numpy()[None]
        return torch.tensor(self.balancer.place(loads, old.numpy(), *sizes))


def install(log: logging.Logger, **settings: Any) -> None:
    """Replace the policy `default`: vLLM's configuration accepts no other name."""
    EPLB_POLICIES["default"] = lambda: Policy(Balancer(log, **settings))
