"""LP dual bound on `step_load` from the replica counts, which all steps must share.

`step_load` is the load of the busiest GPU, summed over T steps and L layers. A layer has E experts
and S spare slots for extra replicas. Each step would like to replicate its own hot experts, but one
choice of S replicas must serve all steps. The bound is derived as follows:

1. For each step, run S rounds of greedy replication: give one more replica to the expert whose
   replicas are heaviest. We say that the step *wants* these replicas. Several steps may want the
   same one, such as the second extra replica of expert 7.
2. The heaviest replica gives a lower bound on the step's peak load. The amount by which a round
   lowers this bound is the round's *saving*. If a placement lacks the replica of round k, that
   expert's replicas stay as heavy as before the round, so the savings from round k on are all lost.
3. Divide the saving of each round k among the replicas of rounds 1 to k, in proportion to arbitrary
   positive *multipliers*. A replica's *credit* is the sum of its portions over all rounds and
   steps. A placement then loses at least the credits of all the wanted replicas that it lacks.
4. A placement has at most S of the wanted replicas. So it costs at least the peaks after all
   savings, plus the sum of all credits except the S largest.

For example, let a step want replicas a and b, whose rounds save 6 and 4. With equal multipliers,
a has the credit 6 + 2 and b the credit 2. A placement without a loses 10, and one without b loses
4; both losses are at least the credit.

This is the dual of the LP relaxation of a maximum-weight closure problem with a budget. The solver
tunes the multipliers, and the certificate stores them.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.proofs.peaks import share_divisors, step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas
from planner.models.expert_placement.view import View

MAX_ENTRIES = 10_000_000
"""Consecutive steps are merged to keep their array entries below this. Stored bounds rely on it."""
ENTRIES_PER_SPARE_SLOT = 16
"""Entries that a spare slot counts for in each step and layer; an expert counts for one."""


def check_seconds(view: View) -> float:
    """Estimate the seconds that checking the bound takes; finding it takes twice as long."""
    # The time grows with the steps times the slots, until steps are merged.
    return min(2e-7 * view.profile.step_count * view.layers * view.width, 0.7)


class ReplicaDemand:
    """The extra replicas that the steps want, and the lower bounds that follow from them.

    Attributes
    ----------
    spare
        The number of spare slots of a layer, S.
    steps
        [T, L, E] tokens of each expert.
    light_divisors
        With at most r replicas, each carries at least the expert's tokens divided by entry r - 1.
    heaviest
        [S + 1, T, L] load of the heaviest replica after 0 to S greedy rounds.
    max_extra
        [L, E] the largest number of extra replicas that any step wants for an expert.
    shape
        The shape of multipliers and credits: a row per layer, and a column per wanted replica.
    wanted
        [S, T, L] the replica that each round adds, as a flat index into an array of that shape.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.spare = view.width - view.experts
        entries_per_step = view.layers * (view.experts + ENTRIES_PER_SPARE_SLOT * self.spare)
        self.steps = step_weights(view, max(MAX_ENTRIES // entries_per_step, 1))

        # An engine may divide an expert's tokens unequally. With at most r replicas, the heaviest
        # carries at least the tokens divided by `heavy_divisors[r - 1]`; equal shares give r. Both
        # tables end at the most replicas that an expert can have, so larger indices are clipped.
        heavy_divisors, self.light_divisors = share_divisors(view, max_replicas(view))

        # Replicate greedily in all steps and layers at once. Each list gets a [T, L] per round.
        replica_loads = self.steps.copy()
        extra = np.zeros(self.steps.shape, dtype=np.int64)  # Replicas beyond an expert's first.
        step, layer = np.indices(replica_loads.shape[:2])
        chosen_experts = []
        extra_before = []
        heaviest = []
        for _ in range(self.spare):
            expert = replica_loads.argmax(axis=2)
            hottest = step, layer, expert
            chosen_experts.append(expert)
            extra_before.append(extra[hottest])
            heaviest.append(replica_loads[hottest])

            extra[hottest] += 1
            divisors = heavy_divisors.take(extra[hottest], mode="clip")
            replica_loads[hottest] = self.steps[hottest] / divisors
        heaviest.append(replica_loads.max(axis=2))
        self.heaviest = np.array(heaviest)

        # The wanted replicas of a layer are numbered expert by expert. If `max_extra` is [2, 0, 1],
        # expert 0 has the columns 0 and 1, and expert 2 has column 2. A round adds the replica at
        # its expert's first column plus the extra replicas that the expert had before.
        self.max_extra = extra.max(axis=0)
        columns = int(self.max_extra.sum(axis=1).max())
        self.shape = view.layers, columns
        first_column = self.max_extra.cumsum(axis=1) - self.max_extra
        expert_column = first_column[layer, np.array(chosen_experts)]  # [S, T, L]
        column = expert_column + np.array(extra_before)
        self.wanted: IntArray = layer * columns + column

    def peaks(self, unwanted: int) -> FloatArray:
        """Return lower bounds [S + 1, T, L] on a step's peak load after 0 to S greedy rounds.

        The GPU with the heaviest replica has at least the lightest possible replica in each other
        slot. An expert's replicas are lightest if it gets all the extra replicas that steps want,
        and also the `unwanted` ones, which the placement may have although no step wants them.
        """
        divisors = self.light_divisors.take(self.max_extra + unwanted, mode="clip")
        other_slots_load = (self.view.slots - 1) * (self.steps / divisors).min(axis=2)
        gpu_load = (self.heaviest + other_slots_load) / self.view.speed.max()

        mean_load = self.steps.sum(axis=2) / self.view.speed.sum()
        return np.asarray(np.maximum(gpu_load, mean_load))

    def credits(self, peaks: FloatArray, multipliers: FloatArray) -> FloatArray:
        """Return the credit of each wanted replica, given the result of `peaks`.

        With m[j] for the multiplier of round j's replica, that replica gets from each step

            m[j] x (sum over the rounds k >= j of saving[k] / (m[1] + ... + m[k])).
        """
        round_multipliers = multipliers.take(self.wanted)  # [S, T, L]
        savings = peaks[:-1] - peaks[1:]
        saving_rates = savings / round_multipliers.cumsum(axis=0)
        rates_from_round = saving_rates[::-1].cumsum(axis=0)[::-1]  # The sum over k >= j.
        round_credits = round_multipliers * rates_from_round

        # Add up the credits of each replica over the steps.
        totals = np.bincount(self.wanted.ravel(), round_credits.ravel(), multipliers.size)
        return np.asarray(totals, dtype=np.float64).reshape(self.shape)

    def bounds(self, multipliers: FloatArray) -> FloatArray:
        """Return each layer's lower bound [L] for any positive `multipliers`, rounded down."""
        _, wanted_count = self.shape
        bounds = np.full(self.view.layers, np.inf)

        # A placement may spend 0 to S spare slots on replicas that no step wants. More of them
        # lower `peaks`, but leave fewer slots for wanted replicas. Take the minimum over the ranges
        # 0, 1, 2-3, 4-6, ... of their number. A bound holds for a whole range if it takes the peaks
        # at the range's upper end, and the slots for wanted replicas at its lower end. With one
        # slot per GPU, `peaks` does not depend on the number, so one range is enough.
        min_unwanted = 0
        while min_unwanted <= self.spare:
            max_unwanted = min_unwanted * 3 // 2 if self.view.slots > 1 else self.spare
            peaks = self.peaks(max_unwanted)

            # At most S - `min_unwanted` wanted replicas are present; the others lose their credits.
            absent_count = wanted_count - self.spare + min_unwanted
            ascending_credits = np.sort(self.credits(peaks, multipliers))  # [L, wanted replicas]
            lost_credits = ascending_credits[:, :absent_count].sum(axis=1)
            with_all_savings = peaks[-1].sum(axis=0)  # [L]
            bounds = np.minimum(bounds, with_all_savings + lost_credits)
            min_unwanted = max_unwanted + 1

        # Allow one unit of rounding error for each operation in the sums above.
        operations = len(self.steps) + 2 * self.spare + wanted_count + 8
        return np.asarray(bounds * (1 - operations * np.finfo(float).eps))
