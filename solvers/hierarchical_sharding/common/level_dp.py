"""Dynamic program over the levels: the least communication time for every tuple of shard counts.

At each level of the cluster, a plan shards the parameters s_p ways, their secondary copy (hpZ) s_q
ways, the gradients s_g ways and the optimizer state s_o ways. These degrees form a *chain*: in the
order s_q, s_p, s_g, s_o, each divides the next, and the last divides the level's number of
children, its *fanout*.

A *shard count*, such as S_p, is the product of a degree over all levels. For example, s_p = 8 in a
node and s_p = 2 across nodes give S_p = 16. Memory and quantisation time depend only on the four
shard counts, and there are far fewer tuples of shard counts than plans. It is therefore enough to
know the fastest plan for each tuple, which `LevelDP` finds level by level.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.lattice import chain_count
from planner.models.hierarchical_sharding.view import View
from planner.solvers.hierarchical_sharding.common.level_chains import (
    by_state,
    is_chain,
    level_chains,
    prefix_shard_counts,
)
from planner.solvers.hierarchical_sharding.common.level_costs import (
    Bits,
    StepVolumes,
    kernel_time,
    level_time,
    step_volumes,
)

MAX_TRANSITIONS = 400_000_000
"""Limit on the transitions, summed over all micro-batch counts."""
MAX_TABLE_ENTRIES = 40_000_000
"""Limit on the size of one table."""
MAX_CHAINS = 100_000
"""Limit on the divisor chains, summed over the levels."""


def why_no_levels(view: View) -> str | None:
    """Return why the dynamic program does not apply or is too large, or `None`.

    It needs a time that is a sum over the levels, and no restriction that couples the levels. Each
    message names the input field that breaks this.
    """
    machine = view.machine
    if machine.algorithm != "sequential":
        return "collectives do not cross the levels sequentially (training.collectives)"
    if machine.has_curves:
        return "efficiency curves or a mesh make rates depend on sizes (topology efficiency, mesh)"
    if view.overlap and view.minimises_step_time:
        return "with overlap the step time is not a sum over levels (training.overlap)"
    if view.buckets is not None:
        return "latencies depend on the ZeRO stage (training.buckets)"
    if "any" not in view.frameworks:
        return "frameworks restrict vectors, not totals (policy.frameworks)"
    if view.communicators is not None:
        return "the number of groups is not a sum over levels (limits.communicators)"
    return _why_too_large(view)


def _why_too_large(view: View) -> str | None:
    """Return why the program would exceed its limits on time or memory, or `None`."""
    # A secondary copy serves the backward all-gather, so it matters only for plans without `keep`.
    may_regather = False in view.keep_choices
    secondary = view.secondary and may_regather
    fanout = view.layers[0].fanout  # By level, innermost first; all layers have the same.

    def chains_on(devices: int) -> int:
        return chain_count((devices,), secondary=secondary)

    # There is a table for each cut between the levels. Its rows are products of chains below the
    # cut, and its columns products above it. Such a product is a chain for the combined fanout.
    cuts = range(len(fanout) + 1)
    rows = [chains_on(math.prod(fanout[:cut])) for cut in cuts]
    columns = [chains_on(math.prod(fanout[cut:])) for cut in cuts]
    cells = max(rows[cut] * columns[cut] for cut in cuts)

    # The program runs once for each number of micro-batches.
    chains = [chains_on(children) for children in fanout]
    levels = range(len(fanout))
    transitions = sum(rows[level] * chains[level] * columns[level + 1] for level in levels)
    transitions *= len({schedule.microbatches for schedule in view.schedules})

    if transitions > MAX_TRANSITIONS or cells > MAX_TABLE_ENTRIES or sum(chains) > MAX_CHAINS:
        return (
            f"dynamic programming would take {transitions:.2g} steps and {cells:.2g} table entries"
        )
    return None


class LevelDP:
    """The dynamic program for one number of micro-batches and one `keep` setting.

    The time spent at level l depends on its own chain s, and on two tuples: the product P of the
    chains below it, and the product R of those above it. Tuples are multiplied entry by entry, so
    the shard counts are S = P s R.

    Let T_l[P, R] be the least time of the first l levels, if their chains have the product P, and
    those of the remaining levels have the product R. Then

        T_l[P s, R] = min over chains s of T_{l-1}[P, s R] + cost_l(P, s, R),   with T_0 = 0.

    No level is above the last one, so the final table has one column, and one row per tuple S.

    Attributes
    ----------
    chains
        For each level, its possible chains s, shape (chains, states). The columns are q, p, g, o,
        or only p, g, o if there is no secondary copy.
    below, above
        The possible tuples P and R at the cut after 0, 1, 2, ... levels. They index the rows and
        the columns of T_0, T_1, T_2, ... Each entry has its tuples as the rows of `table`, and
        `find` returns the row numbers of given tuples.
    """

    def __init__(self, view: View, *, microbatches: int, keep: bool) -> None:
        self.view = view
        self.microbatches = microbatches
        self.keep = keep
        self.fanout = view.layers[0].fanout

        has_secondary_copy = view.secondary and not keep
        states = 4 if has_secondary_copy else 3  # The length of a chain.
        self.chains = [level_chains(children, states) for children in self.fanout]
        self.below = prefix_shard_counts(self.fanout, self.chains, states)
        # The tuples R are the same products, accumulated from the outermost level inwards.
        self.above = prefix_shard_counts(self.fanout[::-1], self.chains[::-1], states)[::-1]

    @property
    def shard_counts(self) -> IntArray:
        """S_p, S_q, S_g and S_o for each row of the last table, shape (rows, 4).

        `by_state` puts the columns in this order, and sets S_q = S_p without a secondary copy.
        """
        return by_state(self.below[-1].table)

    def solve(
        self, bits: Bits, stop: Callable[[], bool] = lambda: False
    ) -> list[FloatArray] | None:
        """Return the tables T_0, T_1, ..., indexed by [P, R], or `None` if `stop` interrupts.

        `bits` has the bit width to which each collective quantises its data.
        """
        volumes = step_volumes(self.view, self.microbatches, self.keep, bits)
        tables = [np.zeros((1, len(self.above[0])))]
        for level in range(len(self.fanout)):
            table = np.full((len(self.below[level + 1]), len(self.above[level + 1])), np.inf)
            for chain in self.chains[level]:
                if stop():
                    return None
                rows, reached = self._transition(tables[level], level, chain, volumes)
                known = table[rows]
                table[rows] = np.minimum(known, reached)
            tables.append(table)
        return tables

    def _transition(
        self, table: FloatArray, level: int, chain: IntArray, volumes: StepVolumes
    ) -> tuple[IntArray, FloatArray]:
        """Return the rows of the next table that a chain reaches, and their candidate times."""
        # T[P s, R] is reached from the previous table's entry [P, s R].
        columns = self.above[level].find(self.above[level + 1].table * chain)
        rows = self.below[level + 1].find(self.below[level].table * chain)
        return rows, table[:, columns] + self._level_time(level, chain, volumes)

    def _level_time(self, level: int, chain: IntArray, volumes: StepVolumes) -> FloatArray:
        """Return cost_l(P, s, R) in seconds for one chain s, indexed by [P, R]."""
        below, above = self.below[level].table, self.above[level + 1].table
        return level_time(self.view, volumes, level, chain, below, above)

    def quantisation_time(self, bits: Bits) -> FloatArray:
        """Return the seconds of the quantisation kernels, by row of `shard_counts`."""
        return kernel_time(self.view, self.shard_counts, self.microbatches, self.keep, bits)

    def backtrack(self, tables: list[FloatArray], row: int, bits: Bits) -> IntArray:
        """Return the optimal degrees p, q, g, o for a row of `shard_counts`, shape (levels, 4).

        `tables` is the result of `solve` for these `bits`. From the outermost level inwards, the
        method finds the chain that attains the current table entry.
        """
        volumes = step_volumes(self.view, self.microbatches, self.keep, bits)
        column = 0
        path = []
        for level in reversed(range(len(self.fanout))):
            target = self.below[level + 1].table[row]
            best_time = math.inf
            for chain in self.chains[level]:
                # The lower levels must be able to supply the rest of the target shard counts.
                if (target % chain).any():
                    continue
                counts_below = target // chain
                if not is_chain(counts_below, math.prod(self.fanout[:level])):
                    continue

                counts_above = self.above[level + 1].table[column] * chain
                previous_row = int(self.below[level].find(counts_below[None, :])[0])
                previous_column = int(self.above[level].find(counts_above[None, :])[0])
                cost = self._level_time(level, chain, volumes)[previous_row, column]
                time = float(tables[level][previous_row, previous_column] + cost)
                if time < best_time:
                    best_time = time
                    best_chain = chain
                    best_entry = (previous_row, previous_column)

            path.append(best_chain)
            row, column = best_entry
        return by_state(np.array(path[::-1]))
