"""Lower bounds on the communication time of any order, under any routing."""

import itertools

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rank_placement.cables import Cables
from planner.models.rank_placement.group_bound import least_leaving
from planner.models.topologies.training_traffic import TrainingTraffic

_FIELDS = {
    "data": "data_size",
    "forward": "pipeline_size",
    "backward": "pipeline_size",
    "experts": "expert_size",
}
"""The field of the job that makes each phase; any further phase comes from `other`."""


def nic_bounds(cables: Cables) -> FloatArray:
    """Return the least NIC time of each phase: the busiest positions get the fastest nodes."""
    job = cables.allocation
    least = np.zeros(len(job.phases))
    for pool in np.unique(job.pool[: job.nodes]):
        sizes = np.sort(cables.port_bytes[:, job.pool[: job.nodes] == pool], axis=1)
        rates = np.sort(cables.node_rate[job.pool == pool])[-sizes.shape[1] :]
        least = np.maximum(least, (sizes / rates).max(axis=1))
    return least


def time_bound(cables: Cables, traffic: TrainingTraffic) -> float:
    """Return seconds that no order beats.

    For any leaf or pod and any set of phases, these phases take at least as long as their bytes
    need to leave it, and the others at least their NIC time. The number of nodes that each leaf
    or pod takes is chosen as well as possible.
    """
    job, nic = cables.allocation, nic_bounds(cables)
    field_of = _FIELDS | dict.fromkeys(traffic.flows, "flows")
    fields = [field_of.get(phase.name, "other") for phase in job.phases]
    structured = sorted(set(fields) - {"flows"})  # Listed flows count with their NIC time only.
    bound = float(nic.sum())
    for cut in cables.cuts if structured else ():
        # Rails that put every node into the same part share its links.
        rails, alike = np.unique(cut.part[cables.switch].T, axis=0, return_inverse=True)
        # The least weight of these rails in any phase is valid for every set of phases.
        copies = np.min([np.bincount(alike.ravel(), each) for each in cables.weights], axis=0)
        most = min(max(np.bincount(parts).max() for parts in rails), job.nodes)
        leaving, others = [], []
        for count in range(len(structured)):
            for omitted in itertools.combinations(structured, count):
                without = {field: () if field == "other" else 0.0 for field in omitted}
                # The flows that close an interleaved pipeline would make the program slow.
                kept = traffic.model_copy(update=without | {"interleaved": False})
                leaving.append(least_leaving(kept, job.nodes, most))
                others.append([nic[np.isin(fields, [*omitted, "flows"])].sum()])
        rate = np.minimum(cut.out_rate, cut.in_rate)
        rate[rate == 0] = np.inf  # Such a part holds all candidates, so nothing leaves it.
        for parts, shared in zip(rails, copies, strict=True):
            used, free = np.unique(parts, return_counts=True)
            times = (np.multiply.outer(shared / rate[used], leaving) + others).max(axis=1)
            bound = max(bound, _least_maximum(times, free, job.nodes))
    return bound


def _least_maximum(times: FloatArray, free: IntArray, nodes: int) -> float:
    """Return the least maximum of times[part, m] over all m <= free[part] that sum to `nodes`."""
    if free.sum() == nodes:
        return float(times[np.arange(len(free)), free].max())
    least = np.append(0.0, np.full(nodes, np.inf))  # By the number of nodes placed so far.
    for own, most in zip(times, np.minimum(free, nodes), strict=True):
        before = least.copy()
        for taken in range(1, most + 1):
            np.minimum(least[taken:], np.maximum(before[:-taken], own[taken]), out=least[taken:])
    return float(least[nodes])
