"""Lower bound on `step_load` from the replica counts, which all steps must share.

Greedy replication orders the S spare replicas that a step wants: its heaviest replica only falls to
the k-th value if the placement has all of the first k. Choosing S replicas for all steps is then a
maximum-weight closure problem with a budget, which the dual of its LP bounds. Each saving is
credited to the replicas that it needs, and no placement saves more than the S largest credits.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.proofs.peaks import share_divisors, step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas
from planner.models.expert_placement.view import View

MAX_ENTRIES = 10_000_000
"""Steps are merged above this many loads, a spare slot counting as 16. Stored bounds rely on it."""


def check_seconds(view: View) -> float:
    """Return about how long checking the bound takes; finding it takes twice as long."""
    return min(2e-7 * view.profile.step_count * view.layers * view.width, 0.7)


class ReplicaDemand:
    """The spare replicas that each of T steps wants, in L layers of E experts.

    Multipliers and credits have `shape`: a row per layer, and a column per wanted replica.
    """

    def __init__(self, view: View) -> None:
        self.view, self.spare = view, view.width - view.experts
        entries_per_step = view.layers * (view.experts + 16 * self.spare)
        self.steps = step_weights(view, max(MAX_ENTRIES // entries_per_step, 1))
        heavy_divisors, self.light_divisors = share_divisors(view, max_replicas(view))
        shares, extra = self.steps.copy(), np.zeros(self.steps.shape, dtype=np.int64)
        step, layer = np.indices(shares.shape[:2])
        rounds = []
        for _ in range(self.spare):
            hottest = step, layer, shares.argmax(axis=2)
            rounds.append((hottest[-1], extra[hottest], shares[hottest]))
            extra[hottest] += 1
            shares[hottest] = self.steps[hottest] / heavy_divisors.take(extra[hottest], mode="clip")
        experts, ordinals, heaviest = map(np.array, zip(*rounds, strict=True))
        self.heaviest = np.array([*heaviest, shares.max(axis=2)])
        """[S + 1, T, L] load of the heaviest replica after each number of greedy rounds."""
        self.extra = extra.max(axis=0)
        """[L, E] the most spare replicas that any step wants for an expert."""
        self.shape = view.layers, int(self.extra.sum(axis=1).max())
        first_column = self.extra.cumsum(axis=1) - self.extra
        self.wanted: IntArray = layer * self.shape[1] + first_column[layer, experts] + ordinals
        """[S, T, L] the replica that each round adds, as a flat index into `shape`."""

    def peaks(self, unwanted: int) -> FloatArray:
        """Return the bounds [S + 1, T, L] on the peak that follow from `heaviest`.

        Up to `unwanted` replicas that no step wants may lighten the other slots of that GPU.
        """
        divisors = self.light_divisors.take(self.extra + unwanted, mode="clip")
        companions = (self.view.slots - 1) * (self.steps / divisors).min(axis=2)
        mean = self.steps.sum(axis=2) / self.view.speed.sum()
        return np.asarray(np.maximum((self.heaviest + companions) / self.view.speed.max(), mean))

    def credits(self, peaks: FloatArray, multipliers: FloatArray) -> FloatArray:
        """Split each fall of `peaks` among the replicas so far, in proportion to `multipliers`."""
        weights = multipliers.take(self.wanted)
        per_weight = (peaks[:-1] - peaks[1:]) / weights.cumsum(axis=0)
        credited = weights * per_weight[::-1].cumsum(axis=0)[::-1]
        totals = np.bincount(self.wanted.ravel(), credited.ravel(), multipliers.size)
        return np.asarray(totals, dtype=np.float64).reshape(self.shape)

    def bounds(self, multipliers: FloatArray) -> FloatArray:
        """Return each layer's bound [L] for any positive `multipliers`, rounded down."""
        bounds, fewest = np.full(self.view.layers, np.inf), 0
        # Each case covers a range of unwanted replicas, which displace wanted ones.
        while fewest <= self.spare:
            most = fewest * 3 // 2 if self.view.slots > 1 else self.spare
            peaks, absent = self.peaks(most), self.shape[1] - self.spare + fewest
            forgone = np.sort(self.credits(peaks, multipliers))[:, :absent].sum(axis=1)
            bounds, fewest = np.minimum(bounds, peaks[-1].sum(axis=0) + forgone), most + 1
        operations = len(self.steps) + 2 * self.spare + self.shape[1] + 8
        return np.asarray(bounds * (1 - operations * np.finfo(float).eps))
