"""Keeps the load of every GPU under its cap while experts are swapped."""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.expert_placement.pins import may_swap


@dataclass(frozen=True, eq=False)
class Cap:
    """The tokens [n] of the experts of a layer, and the most [G] that each GPU may take."""

    loads: FloatArray
    most: FloatArray
    allowed: BoolArray | None = None
    """[n, G] pins, which no swap breaks."""

    def of(self, experts: IntArray, gpus: IntArray) -> "Cap":
        """Return the cap of some experts on some GPUs."""
        allowed = None if self.allowed is None else self.allowed[np.ix_(experts, gpus)]
        return Cap(self.loads[experts], self.most[gpus], allowed)

    def room(self, home: IntArray) -> FloatArray:
        """Return [G]: what each GPU can take beyond what it has."""
        return self.most - np.bincount(home, self.loads, len(self.most))

    def allows(self, home: IntArray) -> BoolArray:
        """Return [n, n]: whether two experts may change places."""
        fits = self.loads - self.loads[:, None] <= self.room(home)[home, None]
        if self.allowed is not None:
            fits &= self.allowed[:, home]
        return np.asarray(fits & fits.T)

    def enforced(self, home: IntArray, costs: FloatArray) -> IntArray | None:
        """Return homes within the cap, by the swaps that cost least for the excess they remove."""
        home = home.copy()
        for _ in range(2 * len(home)):
            room = self.room(home)
            gpu = int(room.argmin())
            if room[gpu] >= 0:
                return home
            own = np.flatnonzero(home == gpu)
            shift = self.loads[own, None] - self.loads
            relief = np.minimum(shift, -room[gpu]) - np.maximum(
                shift - np.maximum(room[home], 0), 0
            )
            if self.allowed is not None:
                relief *= may_swap(self.allowed, home)[own]
            one, other = np.nonzero(relief > 1e-12 * self.most[gpu])
            if not len(one):
                break
            loss = costs[own[one], home[other]] - costs[own[one], gpu]
            loss += costs[other, gpu] - costs[other, home[other]]
            best = (loss / relief[one, other]).argmin()
            home[own[one[best]]], home[other[best]] = home[other[best]], gpu
        return None

    def improved(self, home: IntArray, costs: FloatArray) -> IntArray:
        """Return homes after all swaps within the cap that lower the `costs` [n, G]."""
        home, noise = home.copy(), 1e-12 * np.abs(costs).max()
        while True:
            change = swap_costs(costs, home) * self.allows(home)
            one, other = np.unravel_index(change.argmin(), change.shape)
            if change[one, other] >= -noise:
                return home
            home[one], home[other] = home[other], home[one]


def swap_costs(costs: FloatArray, home: IntArray) -> FloatArray:
    """Return [n, n]: by how much linear `costs` [n, G] rise if two experts change places."""
    there = costs[:, home]
    there -= there.diagonal().copy()[:, None]
    return there + there.T
