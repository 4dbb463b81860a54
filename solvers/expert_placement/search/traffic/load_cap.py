"""Greedy repair and swap descent for an assignment of experts to GPUs under a load cap.

One layer has n experts on G GPUs. `gpu_of` [n] is the GPU of each expert, and `costs` [n, G] the
cost of each expert on each GPU. The cap limits the total load of a GPU's experts. Both algorithms
only swap the GPUs of two experts, which preserves the number of experts per GPU.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.expert_placement.common.pins import may_swap

ROUNDING_ERROR = 1e-12
"""Relative change in cost or load up to which two solutions count as equally good."""


@dataclass(frozen=True, eq=False)
class LoadCap:
    """The limits on the loads of the GPUs in one layer."""

    loads: FloatArray
    """[n] tokens of each expert."""
    capacity: FloatArray
    """[G] limit on the tokens of each GPU."""
    allowed: BoolArray | None = None
    """[n, G] pins: whether an expert may be on a GPU. No swap breaks them."""

    def restricted_to(self, experts: IntArray, gpus: IntArray) -> "LoadCap":
        """Return the cap for some GPUs and all the experts on them."""
        allowed = None if self.allowed is None else self.allowed[np.ix_(experts, gpus)]
        return LoadCap(self.loads[experts], self.capacity[gpus], allowed)

    def free_capacity(self, gpu_of: IntArray) -> FloatArray:
        """Return [G]: the free capacity of each GPU, negative if it is overloaded."""
        return self.capacity - np.bincount(gpu_of, self.loads, len(self.capacity))

    def feasible_swaps(self, gpu_of: IntArray) -> BoolArray:
        """Return [n, n]: whether two experts can change places within the cap and the pins."""
        # Entry [i, j] is for the GPU of expert i, which receives expert j instead.
        added_load = self.loads - self.loads[:, None]
        fits = added_load <= self.free_capacity(gpu_of)[gpu_of, None]
        if self.allowed is not None:
            # Entry [i, j] now also requires that expert i may go to the GPU of expert j.
            fits &= self.allowed[:, gpu_of]
        # The transpose has the same two tests with i and j exchanged.
        return np.asarray(fits & fits.T)

    def repair(self, gpu_of: IntArray, costs: FloatArray) -> IntArray | None:
        """Return an assignment within the cap, or `None` if the greedy repair fails.

        The most overloaded GPU repeatedly takes the swap of lowest cost per token of overload
        removed. The repair gives up after two swaps per expert.
        """
        gpu_of = gpu_of.copy()
        for _ in range(2 * len(gpu_of)):
            free = self.free_capacity(gpu_of)
            gpu = int(free.argmin())
            if free[gpu] >= 0:
                return gpu_of

            # The matrices below are [resident, n]: one expert of this GPU leaves, and any expert
            # comes in. The relief of such a swap is the overload that it removes from this GPU,
            # minus the overload that it adds to the other GPU.
            residents = np.flatnonzero(gpu_of == gpu)
            shifted_load = self.loads[residents, None] - self.loads
            removed = np.minimum(shifted_load, -free[gpu])
            spare_load = np.maximum(free[gpu_of], 0)
            added = np.maximum(shifted_load - spare_load, 0)
            relief = removed - added

            is_helpful = relief > ROUNDING_ERROR * self.capacity[gpu]
            if self.allowed is not None:
                is_helpful &= may_swap(self.allowed, gpu_of)[residents]
            row, incoming = np.nonzero(is_helpful)
            if not len(row):
                break

            # From here on, the vectors have one entry per helpful swap.
            outgoing = residents[row]
            other_gpu = gpu_of[incoming]
            extra_cost = costs[outgoing, other_gpu] - costs[outgoing, gpu]
            extra_cost += costs[incoming, gpu] - costs[incoming, other_gpu]
            best = (extra_cost / relief[row, incoming]).argmin()
            gpu_of[outgoing[best]] = other_gpu[best]
            gpu_of[incoming[best]] = gpu
        return None

    def descend(self, gpu_of: IntArray, costs: FloatArray) -> IntArray:
        """Return the assignment after a steepest descent on `costs`, by swaps within the cap."""
        gpu_of = gpu_of.copy()
        tolerance = ROUNDING_ERROR * np.abs(costs).max()
        while True:
            change = np.where(self.feasible_swaps(gpu_of), swap_costs(costs, gpu_of), 0.0)
            first, second = np.unravel_index(change.argmin(), change.shape)
            if change[first, second] >= -tolerance:
                return gpu_of
            gpu_of[first], gpu_of[second] = gpu_of[second], gpu_of[first]


def swap_costs(costs: FloatArray, gpu_of: IntArray) -> FloatArray:
    """Return [n, n]: by how much linear `costs` [n, G] rise if two experts change places."""
    # Entry [i, j] is the rise in the cost of expert i if it goes to the GPU of expert j.
    move_costs = costs[:, gpu_of]
    move_costs -= move_costs.diagonal().copy()[:, None]
    return move_costs + move_costs.T
