"""Dynamic program over the levels: the least communication time for every tuple of shard counts.

At level l of the cluster, a plan shards the parameters s_p ways, their secondary copy s_q ways, the
gradients s_g ways and the optimizer state s_o ways. These degrees form a *chain*: in the order s_q,
s_p, s_g, s_o, each divides the next, and the last divides the level's fanout n_l. The shard count
S_x of a state x is the product of its degrees over all levels. Memory and quantisation time depend
only on the shard counts, and there are far fewer tuples of shard counts than plans.

Each micro-batch all-gathers parameters (`forward`, `backward`) and reduce-scatters `gradients`.
Once per step, `sync` reduces the gradients further and `update` all-gathers the new parameters.

Let P_x and R_x be the products of the degrees below and above level l, so that S_x = P_x s_x R_x.
Let m be the devices below l, and V the unsharded bytes. A reduce-scatter works from the innermost
level outwards, and each level divides the buffer by the size of its ring; an all-gather is the same
in reverse. In a ring of k members, a device receives the share 1 - 1 / k of the buffer.

For example, the reduce-scatter of `sync` starts from a gradient shard of V / S_g bytes. The lower
levels divide that by P_o / P_g, which leaves V / (P_o s_g R_g), and the ring at level l has
s_o / s_g members. By the same argument, at level l a device receives

    forward, backward, gradients   V / P_x (1 - 1 / s_x)               for x = p, q, g
    sync                           V / (P_o s_g R_g) (1 - s_g / s_o)   reduce-scatter
                                   2 V / (s_o R_o m) (1 - s_o / n_l)   all-reduce of replicas
    update                         V / (P_o s_p R_p) (1 - s_p / s_o)

bytes. The other levels enter only through the tuples P and R, which are therefore the state. Let
T_l[P, R] be the least time of the first l levels, if their products are P and those of the
remaining levels are R. With tuples multiplied entry by entry,

    T_l[P s, R] = min over chains s of T_{l-1}[P, s R] + cost_l(P, s, R),   with T_0 = 0.

After the last level R is 1, so the final table has one column, and one row per tuple S. `keep`
means that gathered parameters stay in memory, so that the backward pass needs no all-gather.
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

    # Products of chains are chains again. So the table T_l has one row per chain of divisors of the
    # product of the first l fanouts, and one column per chain for the product of the others.
    cuts = range(len(fanout) + 1)
    rows = [chains_on(math.prod(fanout[:cut])) for cut in cuts]
    columns = [chains_on(math.prod(fanout[cut:])) for cut in cuts]
    cells = max(rows[cut] * columns[cut] for cut in cuts)

    # The program runs once for each number of micro-batches.
    chains = [chains_on(children) for children in fanout]
    steps = sum(rows[level] * chains[level] * columns[level + 1] for level in range(len(fanout)))
    steps *= len({schedule.microbatches for schedule in view.schedules})

    if steps > MAX_TRANSITIONS or cells > MAX_TABLE_ENTRIES or sum(chains) > MAX_CHAINS:
        return f"dynamic programming would take {steps:.2g} steps and {cells:.2g} table entries"
    return None


@dataclass(frozen=True, slots=True)
class StepVolumes:
    """The unsharded bytes V of each collective per optimizer step, after quantisation."""

    forward: float
    backward: float
    gradients: float
    sync: float
    update: float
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
        """Return cost_l(P, s, R) in seconds for one chain s, indexed by [P, R]."""
        machine = self.view.machine
        children = self.fanout[level]
        efficiency = machine.efficiency[level].constant
        assert efficiency is not None
        rate = float(machine.rate[level]) * efficiency

        # The degrees s are numbers. P has one entry per row, and R one per column.
        p, q, g, o = _by_state(chain[None, :])[0].tolist()
        counts_below = _by_state(self.below[level].table)  # Shape (rows, 4).
        counts_above = _by_state(self.above[level + 1].table)  # Shape (columns, 4).
        p_below, q_below, g_below, o_below = counts_below.T.astype(np.float64)
        p_above, _, g_above, o_above = counts_above.T.astype(np.float64)

        # The bytes that a device receives, by the table in the module docstring. `microbatch_bytes`
        # has one entry per row. `scatter`, `update` and `all_reduce` have one per column, and the
        # first two still lack their divisor P_o, which depends on the row.
        microbatch_bytes = (
            volumes.forward * (1 - 1 / p) / p_below
            + volumes.backward * (1 - 1 / q) / q_below
            + volumes.gradients * (1 - 1 / g) / g_below
        )
        scatter = volumes.sync * (1 - g / o) / (g * g_above)
        update = volumes.update * (1 - p / o) / (p * p_above)

        buffer = volumes.sync / (o * math.prod(self.fanout[:level]) * o_above)
        all_reduce = 2 * buffer * (1 - o / children)
        all_reduce_steps = 2.0 * (children // o - 1)
        if machine.in_network[level] and children > o:
            # The switches reduce, so the buffer goes up and comes down once, in two steps, however
            # many replicas there are.
            all_reduce = np.minimum(all_reduce, buffer)
            all_reduce_steps = 2.0
        received = microbatch_bytes[:, None] + (scatter + update) / o_below[:, None] + all_reduce

        # A ring of k members takes k - 1 steps, and each step pays the latency.
        backward_steps = 0 if self.keep else q - 1
        microbatch_steps = volumes.microbatches * ((p - 1) + backward_steps + (g - 1))
        ring_steps = microbatch_steps + (o // g - 1) + (o // p - 1) + all_reduce_steps
        latency = volumes.calls * ring_steps * float(machine.latency[level])

        result: FloatArray = received / rate + latency
        return result

    def quantisation_time(self, bits: Bits) -> FloatArray:
        """Return the seconds of the quantisation kernels, by row of `shard_counts`."""
        view = self.view
        p, q, g, o = self.shard_counts.T.astype(np.float64)
        weight_bytes = view.parameter_bytes * view.parameters
        gradient_bytes = view.gradient_bytes * view.parameters
        kernel = {
            name: getattr(view.precision.kernel, name) if bits[name] < 16 else 0.0
            for name in COLLECTIVES
        }

        # A collective quantises its whole buffer, but only if it involves more than one device.
        forward = np.where(p > 1, kernel["forward"] * weight_bytes, 0.0)
        backward = 0.0 if self.keep else np.where(q > 1, kernel["backward"] * weight_bytes, 0.0)
        scatter = np.where(g > 1, kernel["gradients"] * gradient_bytes, 0.0)

        # `sync` reduce-scatters one gradient shard, and sends one optimizer shard twice.
        devices = math.prod(self.fanout)
        synced_fraction = np.where(o > g, 1 / g, 0.0) + np.where(o < devices, 2 / o, 0.0)
        sync = kernel["sync"] * gradient_bytes * synced_fraction
        update = np.where(o > p, kernel["update"] * weight_bytes / p, 0.0)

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

    The kernel cost is the same for all widths below 16, so only the narrowest of them is tried.
    """
    widths_by_collective = []
    for name in COLLECTIVES:
        allowed = view.bits(name)
        quantised = [bits for bits in allowed if bits < 16]
        has_kernel_cost = getattr(view.precision.kernel, name) != 0
        if has_kernel_cost and quantised and 16 in allowed:
            # Whether the saved bytes outweigh the kernel depends on the plan.
            widths_by_collective.append([16, min(quantised)])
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
        """Return one integer per chain, whose digits are the positions of its counts in `sizes`."""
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
