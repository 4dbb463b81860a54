"""Dynamic program over the levels: the least communication time for every tuple of shard counts.

At each level of the cluster, a plan shards the parameters s_p ways, their secondary copy s_q ways,
the gradients s_g ways and the optimizer state s_o ways. These degrees form a *chain*: in the order
s_q, s_p, s_g, s_o, each divides the next, and the last divides the level's fanout.

A *shard count*, such as S_p, is the product of a degree over all levels. For example, s_p = 8 in a
node and s_p = 2 across nodes give S_p = 16. Memory and quantisation time depend only on the four
shard counts, and there are far fewer tuples of shard counts than plans. It is therefore enough to
know the fastest plan for each tuple, which `LevelDP` finds level by level.

`keep` means that gathered parameters stay in memory, so that the backward pass needs no all-gather.
"""

import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.lattice import chain_count
from planner.models.hierarchical_sharding.hierarchy.divisors import divisors
from planner.models.hierarchical_sharding.view import COLLECTIVES, View

MAX_TRANSITIONS = 400_000_000
"""Limit on the transitions, summed over all micro-batch counts."""
MAX_TABLE_ENTRIES = 40_000_000
"""Limit on the size of one table."""
MAX_CHAINS = 100_000
"""Limit on the divisor chains, summed over the levels."""

UNQUANTISED = 16
"""The bit width of a collective without quantisation."""

Bits = dict[str, int]
"""The bit width of each collective."""


def why_no_levels(view: View) -> str | None:
    """Return why the dynamic program does not apply or is too large, or `None`."""
    machine = view.machine
    if machine.algorithm != "sequential":
        return "collectives do not cross the levels sequentially (training.collectives)"
    if machine.has_curves:
        return "efficiency curves make times depend on sizes (topology efficiency)"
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
    secondary = view.secondary and False in view.keeps
    fanout = view.layers[0].fanout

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


@dataclass(frozen=True, slots=True)
class StepVolumes:
    """The unsharded bytes V of each collective per optimizer step, after quantisation."""

    forward: float
    """The all-gathers of parameters in the forward passes."""
    backward: float
    """The all-gathers of parameters, or of their secondary copy, in the backward passes."""
    gradients: float
    """The reduce-scatters of gradients in the backward passes."""
    sync: float
    """The further reduction of the gradients, once per step."""
    update: float
    """The all-gather of the new parameters, once per step."""
    calls: float
    """Buckets of all layers; each pays the latency of every ring step."""
    microbatches: int


def step_volumes(view: View, microbatches: int, keep: bool, bits: Bits) -> StepVolumes:
    """Return the volumes that each collective sends in an optimizer step, in bytes."""
    sent = {name: view.wire_share(bits[name]) for name in COLLECTIVES}
    weight_bytes = view.parameter_bytes * view.parameters
    gradient_bytes = view.gradient_bytes * view.parameters
    return StepVolumes(
        forward=microbatches * sent["forward"] * weight_bytes,
        backward=0.0 if keep else microbatches * sent["backward"] * weight_bytes,
        gradients=microbatches * sent["gradients"] * gradient_bytes,
        sync=sent["sync"] * gradient_bytes,
        update=sent["update"] * weight_bytes,
        calls=float(sum(layer.count * layer.buckets for layer in view.layers)),
        microbatches=microbatches,
    )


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
        the columns of T_0, T_1, T_2, ...
    """

    def __init__(self, view: View, *, microbatches: int, keep: bool) -> None:
        self.view = view
        self.microbatches = microbatches
        self.keep = keep
        self.fanout = view.layers[0].fanout

        states = 4 if view.secondary and not keep else 3
        self.chains = [level_chains(children, states) for children in self.fanout]
        self.below = prefix_shard_counts(self.fanout, self.chains, states)
        # The tuples R are the same products, accumulated from the outermost level inwards.
        self.above = prefix_shard_counts(self.fanout[::-1], self.chains[::-1], states)[::-1]

    @property
    def shard_counts(self) -> IntArray:
        """S_p, S_q, S_g and S_o for each row of the last table, shape (rows, 4)."""
        return _by_state(self.below[-1].table)

    def solve(
        self, bits: Bits, stop: Callable[[], bool] = lambda: False
    ) -> list[FloatArray] | None:
        """Return the tables T_0, T_1, ..., indexed by [P, R], or `None` if `stop` interrupts."""
        volumes = step_volumes(self.view, self.microbatches, self.keep, bits)
        tables = [np.zeros((1, len(self.above[0])))]
        for level in range(len(self.fanout)):
            table = np.full((len(self.below[level + 1]), len(self.above[level + 1])), np.inf)
            for chain in self.chains[level]:
                if stop():
                    return None
                rows, reached = self._transition(tables[level], level, chain, volumes)
                table[rows] = np.minimum(table[rows], reached)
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
        """Return cost_l(P, s, R) in seconds for one chain s, indexed by [P, R].

        A reduce-scatter works from the innermost level outwards, and each level divides the buffer
        by the size of its ring. An all-gather is the same in reverse. In a ring of k members, a
        device receives the share 1 - 1 / k of the buffer, in k - 1 steps. Let V be a collective's
        entry of `volumes`, n this level's fanout, and m the number of devices below it:

                                   buffer at this level    ring members
            forward                V / P_p                 s_p
            backward               V / P_q                 s_q
            gradients              V / P_g                 s_g
            sync, reduce-scatter   V / (P_o s_g R_g)       s_o / s_g
            update                 V / (P_o s_p R_p)       s_o / s_p
            sync, all-reduce       V / (m s_o R_o)         n / s_o, twice round the ring

        For example, `sync` starts from a gradient shard of V / (P_g s_g R_g) bytes. The rings of
        the lower levels divide that by P_o / P_g, which leaves V / (P_o s_g R_g).
        """
        machine = self.view.machine
        children = self.fanout[level]
        efficiency = machine.efficiency[level].constant
        assert efficiency is not None
        rate = float(machine.rate[level]) * efficiency

        # P (`below_*`) has one entry per row of the result, and R (`above_*`) one per column.
        s_p, s_q, s_g, s_o = _by_state(chain[None, :])[0].tolist()
        counts_below = _by_state(self.below[level].table)  # Shape (rows, 4).
        counts_above = _by_state(self.above[level + 1].table)  # Shape (columns, 4).
        below_p, below_q, below_g, below_o = counts_below.T.astype(np.float64)
        above_p, _, above_g, above_o = counts_above.T.astype(np.float64)

        # The bytes that a device receives, in the order of the table above.
        microbatch_bytes = (
            volumes.forward * (1 - 1 / s_p) / below_p
            + volumes.backward * (1 - 1 / s_q) / below_q
            + volumes.gradients * (1 - 1 / s_g) / below_g
        )
        scatter_and_update_bytes = (
            volumes.sync * (1 - s_g / s_o) / (s_g * above_g)
            + volumes.update * (1 - s_p / s_o) / (s_p * above_p)
        ) / below_o[:, None]

        all_reduce_buffer = volumes.sync / (s_o * math.prod(self.fanout[:level]) * above_o)
        all_reduce_bytes = 2 * all_reduce_buffer * (1 - s_o / children)
        all_reduce_steps = 2.0 * (children // s_o - 1)
        if machine.in_network[level] and children > s_o:
            # The switches reduce, so the buffer goes up and comes down once, in two steps, however
            # many replicas there are.
            all_reduce_bytes = np.minimum(all_reduce_bytes, all_reduce_buffer)
            all_reduce_steps = 2.0
        received = microbatch_bytes[:, None] + scatter_and_update_bytes + all_reduce_bytes

        # Each step of a ring pays the latency.
        backward_steps = 0 if self.keep else s_q - 1
        microbatch_steps = volumes.microbatches * ((s_p - 1) + backward_steps + (s_g - 1))
        ring_steps = microbatch_steps + (s_o // s_g - 1) + (s_o // s_p - 1) + all_reduce_steps
        latency = volumes.calls * ring_steps * float(machine.latency[level])

        result: FloatArray = received / rate + latency
        return result

    def quantisation_time(self, bits: Bits) -> FloatArray:
        """Return the seconds of the quantisation kernels, by row of `shard_counts`."""
        view = self.view
        shards_p, shards_q, shards_g, shards_o = self.shard_counts.T.astype(np.float64)
        weight_bytes = view.parameter_bytes * view.parameters
        gradient_bytes = view.gradient_bytes * view.parameters
        kernel = {
            name: getattr(view.precision.kernel, name) if bits[name] < UNQUANTISED else 0.0
            for name in COLLECTIVES
        }

        # A collective quantises its whole buffer, but only if it involves more than one device.
        forward = np.where(shards_p > 1, kernel["forward"] * weight_bytes, 0.0)
        gathered_again = np.where(shards_q > 1, kernel["backward"] * weight_bytes, 0.0)
        backward = 0.0 if self.keep else gathered_again
        scatter = np.where(shards_g > 1, kernel["gradients"] * gradient_bytes, 0.0)
        update = np.where(shards_o > shards_p, kernel["update"] * weight_bytes / shards_p, 0.0)

        # `sync` reduce-scatters one gradient shard, and sends one optimizer shard twice.
        devices = math.prod(self.fanout)
        scattered_fraction = np.where(shards_o > shards_g, 1 / shards_g, 0.0)
        all_reduced_fraction = np.where(shards_o < devices, 2 / shards_o, 0.0)
        sync = kernel["sync"] * gradient_bytes * (scattered_fraction + all_reduced_fraction)

        result: FloatArray = self.microbatches * (forward + backward + scatter) + (sync + update)
        return result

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
                if not _is_chain(counts_below, math.prod(self.fanout[:level])):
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
        return _by_state(np.array(path[::-1]))


def bit_choices(view: View) -> Iterator[Bits]:
    """Yield the combinations of bit widths that may be fastest for some plan.

    The kernel cost is the same for all quantised widths, so only the narrowest of them is tried.
    """
    widths_by_collective = []
    for name in COLLECTIVES:
        allowed = view.bits(name)
        quantised = [bits for bits in allowed if bits < UNQUANTISED]
        has_kernel_cost = getattr(view.precision.kernel, name) != 0
        if has_kernel_cost and quantised and UNQUANTISED in allowed:
            # Whether the saved bytes outweigh the kernel depends on the plan.
            widths_by_collective.append([UNQUANTISED, min(quantised)])
        else:
            widths_by_collective.append([min(allowed, key=view.wire_share)])

    for choice in itertools.product(*widths_by_collective):
        yield dict(zip(COLLECTIVES, choice, strict=True))


def _by_state(chains: IntArray) -> IntArray:
    """Return the columns of chains in the order p, q, g, o; without a secondary copy, q is p."""
    if chains.shape[1] == 4:
        return chains[:, [1, 0, 2, 3]]  # From q, p, g, o.
    return chains[:, [0, 0, 1, 2]]  # From p, g, o.


def _is_chain(shard_counts: IntArray, devices: int) -> bool:
    """Return whether each shard count divides the next, and the last the number of devices."""
    return all(upper % lower == 0 for lower, upper in itertools.pairwise([*shard_counts, devices]))


def level_chains(children: int, states: int) -> IntArray:
    """Return every chain of divisors of a fanout, each dividing the next, shape (n, states)."""
    degrees = divisors(children)
    chains: list[tuple[int, ...]] = [(degree,) for degree in degrees]
    for _ in range(states - 1):
        chains = [
            (*chain, degree) for chain in chains for degree in degrees if degree % chain[-1] == 0
        ]
    return np.array(chains, dtype=np.int64)


class ShardCounts:
    """A sorted set of tuples of shard counts: one axis of a table.

    It holds the distinct rows of `chains`. `sizes` lists all possible shard counts in increasing
    order.
    """

    def __init__(self, sizes: IntArray, chains: IntArray) -> None:
        self._sizes = sizes
        self._sorted_keys, first = np.unique(self._keys(chains), return_index=True)
        self.table: IntArray = chains[first]
        """One row per chain, one column per state."""

    def __len__(self) -> int:
        return len(self.table)

    def find(self, chains: IntArray) -> IntArray:
        """Return the row of each chain; every one must be there."""
        return np.searchsorted(self._sorted_keys, self._keys(chains))

    def _keys(self, chains: IntArray) -> IntArray:
        """Return one integer per chain, whose digits are the positions of its counts in `sizes`.

        With the sizes [1, 2, 4], the chain (1, 2, 4) has the key 012 in base 3.
        """
        keys = np.zeros(len(chains), dtype=np.int64)
        for column in chains.T:
            keys = keys * len(self._sizes) + np.searchsorted(self._sizes, column)
        return keys


def prefix_shard_counts(
    fanout: Sequence[int], chains_by_level: Sequence[IntArray], states: int
) -> list[ShardCounts]:
    """Return the shard counts reachable over the first 0, 1, 2, ... levels of `fanout`.

    To go from the outermost level inwards, give `fanout` and `chains_by_level` in reverse.
    """
    sizes = np.array(divisors(int(np.prod(fanout))), dtype=np.int64)
    prefixes = [ShardCounts(sizes, np.ones((1, states), dtype=np.int64))]
    for chains in chains_by_level:
        # Every tuple so far times every chain of this level: shape (tuples, chains, states).
        products = prefixes[-1].table[:, None, :] * chains[None, :, :]
        prefixes.append(ShardCounts(sizes, products.reshape(-1, states)))
    return prefixes
