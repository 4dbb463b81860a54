"""Greedy repair and swap descent for an assignment of experts to GPUs under a load cap.

`gpu_of` [n] is the GPU of each expert of one layer, and `costs` [n, G] the cost of each expert on
each GPU. Swaps preserve the number of experts per GPU.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.expert_placement.common.pins import may_swap


@dataclass(frozen=True, eq=False)
class LoadCap:
    """The `loads` [n] of a layer's experts and the `capacity` [G] of each GPU, in tokens."""

    loads: FloatArray
    capacity: FloatArray
    allowed: BoolArray | None = None
    """[n, G] pins, which no swap breaks."""

    def of(self, experts: IntArray, gpus: IntArray) -> "LoadCap":
        """Return the cap of some experts on some GPUs."""
        allowed = None if self.allowed is None else self.allowed[np.ix_(experts, gpus)]
        return LoadCap(self.loads[experts], self.capacity[gpus], allowed)

    def free_capacity(self, gpu_of: IntArray) -> FloatArray:
        """Return [G]: the free capacity of each GPU, negative if it is overloaded."""
        return self.capacity - np.bincount(gpu_of, self.loads, len(self.capacity))

    def allows(self, gpu_of: IntArray) -> BoolArray:
        """Return [n, n]: whether two experts may change places."""
        fits = self.loads - self.loads[:, None] <= self.free_capacity(gpu_of)[gpu_of, None]
        if self.allowed is not None:
            fits &= self.allowed[:, gpu_of]
        return np.asarray(fits & fits.T)

    def repair(self, gpu_of: IntArray, costs: FloatArray) -> IntArray | None:
        """Return an assignment within the cap, or `None` if the greedy repair fails.

        The most overloaded GPU repeatedly takes the swap of lowest cost per token of overload
        removed.
        """
        gpu_of = gpu_of.copy()
        for _ in range(2 * len(gpu_of)):
            slack = self.free_capacity(gpu_of)
            gpu = int(slack.argmin())
            if slack[gpu] >= 0:
                return gpu_of
            own = np.flatnonzero(gpu_of == gpu)
            shift = self.loads[own, None] - self.loads
            relief = np.minimum(shift, -slack[gpu]) - np.maximum(
                shift - np.maximum(slack[gpu_of], 0), 0
            )
            if self.allowed is not None:
                relief *= may_swap(self.allowed, gpu_of)[own]
            one, other = np.nonzero(relief > 1e-12 * self.capacity[gpu])
            if not len(one):
                break
            loss = costs[own[one], gpu_of[other]] - costs[own[one], gpu]
            loss += costs[other, gpu] - costs[other, gpu_of[other]]
            best = (loss / relief[one, other]).argmin()
            gpu_of[own[one[best]]], gpu_of[other[best]] = gpu_of[other[best]], gpu
        return None

    def descend(self, gpu_of: IntArray, costs: FloatArray) -> IntArray:
        """Return the assignment after a steepest descent on `costs`, by swaps within the cap."""
        gpu_of, tolerance = gpu_of.copy(), 1e-12 * np.abs(costs).max()
        while True:
            change = swap_costs(costs, gpu_of) * self.allows(gpu_of)
            one, other = np.unravel_index(change.argmin(), change.shape)
            if change[one, other] >= -tolerance:
                return gpu_of
            gpu_of[one], gpu_of[other] = gpu_of[other], gpu_of[one]


def swap_costs(costs: FloatArray, gpu_of: IntArray) -> FloatArray:
    """Return [n, n]: by how much linear `costs` [n, G] rise if two experts change places."""
    move_costs = costs[:, gpu_of]
    move_costs -= move_costs.diagonal().copy()[:, None]
    return move_costs + move_costs.T
