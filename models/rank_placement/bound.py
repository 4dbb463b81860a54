"""Lower bounds on the communication time of any order, under any routing."""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.rank_placement.cables import Cables


def nic_bounds(cables: Cables) -> FloatArray:
    """Return the least NIC time of each phase: the busiest positions get the fastest nodes."""
    job = cables.allocation
    least = np.zeros(len(job.phases))
    for pool in np.unique(job.pool[: job.nodes]):
        sizes = np.sort(cables.port_bytes[:, job.pool[: job.nodes] == pool], axis=1)
        rates = np.sort(cables.node_rate[job.pool == pool])[-sizes.shape[1] :]
        least = np.maximum(least, (sizes / rates).max(axis=1))
    return least


def time_bound(cables: Cables) -> float:
    """Return seconds that no order beats."""
    return float(nic_bounds(cables).sum())
