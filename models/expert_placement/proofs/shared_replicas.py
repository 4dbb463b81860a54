"""LP dual bound on `step_load` from the replica counts, which all steps must share.

`step_load` is the load of the busiest GPU, summed over T steps (recorded batches) and L layers. A
layer has E experts and `view.slots_per_layer` slots, `view.slots` per GPU. The S slots beyond E are
spare, and hold extra replicas. Each step would like to replicate its own hot experts, but one
choice of S replicas must serve all steps. The bound of a layer is derived in four parts:

1. `_replicate_greedily` finds the S replicas that each step *wants*.
2. `peaks` bounds a step's peak load, as the step gets these replicas one by one.
3. `credits` says how much a placement loses at least for each wanted replica that it lacks.
4. `bounds` adds up the losses, since a placement has at most S of all the wanted replicas.

This is the dual of the LP relaxation of a maximum-weight closure problem with a budget.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.proofs.peaks.counting import share_divisors
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas
from planner.models.expert_placement.view import View

MAX_ENTRIES = 10_000_000
"""Consecutive steps are merged to keep their array entries below this.

Stored bounds are verified by recomputing them with the same merging, so it must not change."""
ENTRIES_PER_SPARE_SLOT = 16
"""Entries that a spare slot counts for in each step and layer; an expert counts for one."""


def check_seconds(view: View) -> float:
    """Estimate the seconds that checking the bound takes; finding it takes twice as long."""
    # The time grows with the steps times the slots, until steps are merged.
    return min(2e-7 * view.profile.step_count * view.layers * view.slots_per_layer, 0.7)


class _Rounds(NamedTuple):
    """The record of S rounds of greedy replication, in every step and layer."""

    expert: IntArray
    """[S, T, L] the expert that each round replicates."""
    extra_before: IntArray
    """[S, T, L] the extra replicas that this expert had before the round."""
    heaviest: FloatArray
    """[S + 1, T, L] the load of the heaviest replica after 0 to S rounds."""
    final_extra: IntArray
    """[T, L, E] the extra replicas of each expert after the last round."""


def _replicate_greedily(tokens: FloatArray, spare: int, heavy_divisors: FloatArray) -> _Rounds:
    """Give one more replica to the expert with the heaviest replica, `spare` times.

    `tokens` is [T, L, E]. With x extra replicas, an expert's heaviest replica carries its tokens
    divided by `heavy_divisors[x]`, which is x + 1 if the replicas share them equally. Beyond the
    end of that table, its last entry applies.
    """
    replica_loads = tokens.copy()
    extra = np.zeros(tokens.shape, dtype=np.int64)
    step, layer = np.indices(replica_loads.shape[:2])

    chosen_experts = []
    extra_before = []
    heaviest = []
    for _ in range(spare):
        expert = replica_loads.argmax(axis=2)
        hottest = step, layer, expert
        chosen_experts.append(expert)
        extra_before.append(extra[hottest])
        heaviest.append(replica_loads[hottest])

        extra[hottest] += 1
        divisors = heavy_divisors.take(extra[hottest], mode="clip")
        replica_loads[hottest] = tokens[hottest] / divisors

    heaviest.append(replica_loads.max(axis=2))
    return _Rounds(np.array(chosen_experts), np.array(extra_before), np.array(heaviest), extra)


class ReplicaDemand:
    """The extra replicas that the steps want, and the lower bounds that follow from them.

    Several steps may want the same replica, such as the second extra replica of expert 7. A replica
    that no step wants is *unwanted*.

    Attributes
    ----------
    spare
        The number of spare slots of a layer, S.
    steps
        [T, L, E] tokens of each expert.
    heaviest
        [S + 1, T, L] load of the heaviest replica after 0 to S greedy rounds.
    max_extra
        [L, E] the largest number of extra replicas that any step wants for an expert.
    shape
        The shape of a table with a row per layer, and a column per wanted replica.
    wanted
        [S, T, L] the replica that each round adds, as a flat index into such a table.
    """

    def __init__(self, view: View) -> None:
        self.view = view
        self.spare = view.slots_per_layer - view.experts
        entries_per_step = view.layers * (view.experts + ENTRIES_PER_SPARE_SLOT * self.spare)
        self.steps = step_weights(view, max(MAX_ENTRIES // entries_per_step, 1))

        # The serving engine may divide an expert's tokens unequally. With x extra replicas, the
        # heaviest carries at least tokens / heavy_divisors[x], and every one at least
        # tokens / light_divisors[x]. Both tables end at the most replicas that are possible.
        heavy_divisors, self.light_divisors = share_divisors(view, max_replicas(view))
        rounds = _replicate_greedily(self.steps, self.spare, heavy_divisors)
        self.heaviest = rounds.heaviest
        self.max_extra = rounds.final_extra.max(axis=0)

        # The wanted replicas of a layer are numbered expert by expert. If `max_extra` is [2, 0, 1],
        # expert 0 has the columns 0 and 1, and expert 2 has column 2. A layer with fewer wanted
        # replicas than others has unused columns, whose credit is 0.
        columns = int(self.max_extra.sum(axis=1).max())
        self.shape = view.layers, columns
        first_column = self.max_extra.cumsum(axis=1) - self.max_extra  # [L, E]

        _, layer = np.indices(self.steps.shape[:2])  # [T, L]
        column = first_column[layer, rounds.expert] + rounds.extra_before  # [S, T, L]
        self.wanted: IntArray = layer * columns + column

    def peaks(self, unwanted: int) -> FloatArray:
        """Return lower bounds [S + 1, T, L] on a step's peak load after 0 to S greedy rounds.

        They hold for placements with at most `unwanted` unwanted replicas.
        """
        # A replica is lightest if its expert has all its wanted replicas, and all unwanted ones.
        divisors = self.light_divisors.take(self.max_extra + unwanted, mode="clip")
        lightest = (self.steps / divisors).min(axis=2)  # [T, L]

        # The GPU with the heaviest replica has at least the lightest one in each other slot.
        # A GPU's load counts divided by its speed, so at best this is the fastest GPU.
        other_slots_load = (self.view.slots - 1) * lightest
        gpu_load = (self.heaviest + other_slots_load) / self.view.speed.max()

        mean_load = self.steps.sum(axis=2) / self.view.speed.sum()
        return np.asarray(np.maximum(gpu_load, mean_load))

    def credits(self, peaks: FloatArray, multipliers: FloatArray) -> FloatArray:
        """Return the *credit* of each wanted replica: what a placement loses at least without it.

        `multipliers` has any positive number for each wanted replica; like the result, it is a
        table of `self.shape`. Consider one step:

        1. The saving of a round is the amount by which it lowers the step's entry of `peaks`.
        2. If the replica of a round is missing, its expert stays as heavy as before that round. The
           saving of round k thus needs all the replicas of the rounds 1 to k.
        3. Divide that saving among these k replicas, in proportion to their multipliers. If any of
           them are missing, the whole saving is lost, which is at least the sum of their portions.

        A replica's credit is the sum of its portions over all rounds and steps.

        For example, let a step want the replicas a and b, whose rounds save 6 and 4. With equal
        multipliers, a has the credit 6 + 2, and b the credit 2. A placement without a loses 10, and
        one without b loses 4.
        """
        # These arrays are [S, T, L], by round.
        savings = peaks[:-1] - peaks[1:]
        round_multipliers = multipliers.take(self.wanted)
        saving_per_multiplier = savings / round_multipliers.cumsum(axis=0)

        # A replica gets a portion from its own round, and from every later one.
        portions = round_multipliers * _suffix_sums(saving_per_multiplier)

        # Add up the portions of each replica over the steps.
        totals = np.bincount(self.wanted.ravel(), portions.ravel(), multipliers.size)
        return np.asarray(totals, dtype=np.float64).reshape(self.shape)

    def bounds(self, multipliers: FloatArray) -> FloatArray:
        """Return each layer's lower bound [L] for any positive `multipliers`, rounded down.

        A placement may have 0 to S unwanted replicas, so the bound is the least over these cases.
        """
        bounds = np.full(self.view.layers, np.inf)
        for min_unwanted, max_unwanted in self._unwanted_ranges():
            bounds = np.minimum(bounds, self._range_bounds(multipliers, min_unwanted, max_unwanted))

        # Allow one unit of rounding error for each operation in the sums.
        _, wanted_count = self.shape
        operations = len(self.steps) + 2 * self.spare + wanted_count + 8
        return np.asarray(bounds * (1 - operations * np.finfo(float).eps))

    def _unwanted_ranges(self) -> Iterator[tuple[int, int]]:
        """Yield ranges that cover the numbers 0 to S: (0, 0), (1, 1), (2, 3), (4, 6), and so on."""
        # With one slot per GPU, `peaks` does not depend on the number, so one range is enough.
        first = 0
        while first <= self.spare:
            last = first * 3 // 2 if self.view.slots > 1 else self.spare
            yield first, last
            first = last + 1

    def _range_bounds(
        self, multipliers: FloatArray, min_unwanted: int, max_unwanted: int
    ) -> FloatArray:
        """Return the bounds [L] for the placements whose number of unwanted replicas is in a range.

        1. If such a placement had every wanted replica, it would cost at least the last `peaks`.
        2. It has slots for at most S - `min_unwanted` wanted replicas, and lacks the others.
        3. It loses their credits, which at best are the smallest ones.
        """
        peaks = self.peaks(max_unwanted)
        with_all_wanted = peaks[-1].sum(axis=0)

        _, wanted_count = self.shape
        missing_count = wanted_count - self.spare + min_unwanted

        ascending_credits = np.sort(self.credits(peaks, multipliers))  # [L, wanted replicas]
        lost_credits = ascending_credits[:, :missing_count].sum(axis=1)
        return np.asarray(with_all_wanted + lost_credits)


def _suffix_sums(values: FloatArray) -> FloatArray:
    """Return the sums from each entry to the end, along axis 0: [1, 2, 3] gives [6, 5, 3]."""
    return np.asarray(values[::-1].cumsum(axis=0)[::-1])
