"""How serving engines choose among the replicas of an expert, and the token shares that result.

`Nearest` is the rule of SGLang, and `ByRank` that of vLLM-Ascend. All ranks are assumed to send
equally many tokens to an expert, so a replica's share is the fraction of the ranks that choose it.

Placements are arrays [n, G, c] of expert ids, or -1: n independent layers, G GPUs, c slots per GPU.
"""

import math
from abc import ABC, abstractmethod
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Self

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray


class Replicas:
    """The slots whose expert has several replicas, sorted by layer, expert and slot.

    Every attribute has one entry per replica. The replicas of one expert, or those of one expert
    on one node, are thus a *run* of consecutive entries. Runs are described by a mask of their
    starts: for the experts [3, 3, 3, 7, 7] it is [1, 0, 0, 1, 0].

    If `placed` numbers the experts differently from the model, `ids` [n, E] gives the model's
    numbers.

    Attributes
    ----------
    slot
        The index into the flattened placement.
    count
        The number of replicas of the same expert.
    gpu
        The GPU that holds the replica.
    expert
        The model's number of the expert.
    is_first
        Whether this is the lowest slot of its expert, and thus the start of the expert's run.
    """

    def __init__(self, placed: IntArray, ids: IntArray | None = None) -> None:
        layers, gpus, slots = placed.shape

        # Give each pair of layer and expert its own label. The shift by 1 admits empty slots.
        labels_per_layer = placed.max() + 2
        label = (placed + 1 + labels_per_layer * np.arange(layers)[:, None, None]).ravel()
        replica_count = np.bincount(label)[label]
        replicated_slots = np.flatnonzero((replica_count > 1) & (placed.ravel() >= 0))

        self.slot = replicated_slots[np.argsort(label[replicated_slots], kind="stable")]
        self.count = replica_count[self.slot]
        self.gpu = self.slot // slots % gpus
        self.expert = placed.ravel()[self.slot]
        if ids is not None:
            layer = self.slot // (gpus * slots)
            self.expert = ids[layer, self.expert]
        self.is_first = _run_starts(label[self.slot])

    def first_in(self, place: IntArray) -> NDArray[np.bool_]:
        """Return whether each replica has the lowest slot of its expert on its GPU or node.

        `place` gives the GPU of each replica, or else its node.
        """
        return self.is_first | _run_starts(place)


def _run_starts(values: IntArray) -> NDArray[np.bool_]:
    """Mark the first entry, and each entry that differs from the one before."""
    starts = np.ones(len(values), dtype=bool)
    starts[1:] = values[1:] != values[:-1]
    return starts


def run_totals(starts: NDArray[np.bool_], amounts: NDArray[np.generic]) -> FloatArray:
    """Return, for each entry, the sum of `amounts` over its run.

    The `starts` [1, 0, 0, 1, 0] and the `amounts` [1, 2, 3, 4, 5] give [6, 6, 6, 9, 9].
    """
    run = starts.cumsum() - 1
    return np.asarray(np.bincount(run, amounts.astype(np.float64))[run], dtype=np.float64)


def run_heads(starts: NDArray[np.bool_]) -> IntArray:
    """Return, for each entry, the index at which its run starts."""
    return np.asarray(np.flatnonzero(starts)[starts.cumsum() - 1])


def _run_maxima(starts: NDArray[np.bool_], table: IntArray) -> IntArray:
    """Return, for each entry of `table`, the maximum over its run within its row."""
    maximum_by_run = np.maximum.reduceat(table, np.flatnonzero(starts), axis=1)
    run = starts.cumsum() - 1
    return np.asarray(maximum_by_run[:, run])


@dataclass(frozen=True, eq=False, kw_only=True)
class ReplicaRule(ABC):
    """An engine's choice of a replica for the tokens of each rank."""

    ranks: int
    """The number of GPUs that send tokens. It is G, except in a rule from `within_node`."""
    node_of_gpu: IntArray
    """[G] node of each GPU of the placement, in ascending order."""

    def within_node(self) -> Self:
        """Return the rule for a placement of one node, to which the ranks of all nodes send."""
        return replace(self, node_of_gpu=self.node_of_gpu[self.node_of_gpu == 0])

    def shares(self, placed: IntArray, ids: IntArray | None = None) -> FloatArray:
        """Return [n, G, c]: each slot's share of its expert's tokens; see `Replicas` for `ids`."""
        replicas = Replicas(placed.reshape(-1, *placed.shape[-2:]), ids)

        # The only slot of an expert takes all its tokens.
        shares = (placed >= 0).astype(np.float64).ravel()
        shares[replicas.slot] = self.senders(replicas) / self.ranks
        return shares.reshape(placed.shape)

    def traffic(self, loads: FloatArray, slots: IntArray) -> FloatArray:
        """Return the tokens [G, G] from GPU to GPU for a layer `slots` [G, c] with `loads` [E]."""
        replicas = Replicas(slots[None])

        # [ranks, G c]: the probability that a rank's token for a slot's expert takes that slot.
        probability = np.tile((slots.ravel() >= 0).astype(np.float64), (self.ranks, 1))
        probability[:, replicas.slot] = self.choices(replicas)

        # [ranks, G, c]: each rank sends 1 / ranks of an expert's load. The sum is over the slots.
        tokens = probability.reshape(self.ranks, *slots.shape) * loads[slots] / self.ranks
        return np.asarray(tokens.sum(axis=2))

    @abstractmethod
    def choices(self, replicas: Replicas) -> FloatArray:
        """Return [ranks, replicas]: the probability that a token of a rank takes a replica."""

    @abstractmethod
    def senders(self, replicas: Replicas) -> FloatArray:
        """Return the sum of `choices` over the ranks, without building that table."""

    @abstractmethod
    def share_bounds(self, count: int) -> tuple[float, float]:
        """Return lower bounds on the largest and the smallest share of `count` replicas.

        The replicas are on different GPUs.
        """


@dataclass(frozen=True, eq=False, kw_only=True)
class Nearest(ReplicaRule):
    """SGLang 1.0.1 with a loaded map and an all-to-all backend (`_find_nearest_expert`).

    A rank takes the lowest replica on its own GPU; else the lowest on its node, if the node has
    some of the replicas but not all; else any replica with equal probability.
    """

    @cached_property
    def node_sizes(self) -> IntArray:
        """The number of GPUs of each node."""
        return np.bincount(self.node_of_gpu)

    def pinned(self, replicas: Replicas) -> FloatArray:
        """Return, for each replica, the number of ranks that always choose it for its expert.

        For example, take an expert on the GPUs 0, 1 and 4 of two nodes with four GPUs each. Its
        replicas get the ranks {0, 2, 3}, {1} and {4, 5, 6, 7}, so the result is [3, 1, 4].
        """
        node = self.node_of_gpu[replicas.gpu]
        is_first_on_gpu = replicas.first_in(replicas.gpu)
        is_first_on_node = replicas.first_in(node)
        nodes_of_expert = run_totals(starts=replicas.is_first, amounts=is_first_on_node)
        holders_on_node = run_totals(starts=is_first_on_node, amounts=is_first_on_gpu)

        # The first replica on a GPU gets that GPU's rank.
        from_own_gpu = is_first_on_gpu.astype(np.float64)

        # The first on a node also gets the node's ranks that hold no replica, unless all replicas
        # are on that node.
        serves_node = is_first_on_node & (nodes_of_expert > 1)
        from_own_node = np.where(serves_node, self.node_sizes[node] - holders_on_node, 0.0)
        return np.asarray(from_own_gpu + from_own_node)

    def senders(self, replicas: Replicas) -> FloatArray:
        """Return the `pinned` ranks of each replica, plus an equal part of the other ranks."""
        pinned = self.pinned(replicas)
        unpinned = self.ranks - run_totals(replicas.is_first, pinned)
        return np.asarray(pinned + unpinned / replicas.count)

    def choices(self, replicas: Replicas) -> FloatArray:
        """Return [ranks, replicas]: each rank spreads its tokens over its nearest replicas."""
        node = self.node_of_gpu[replicas.gpu]
        is_first_on_gpu = replicas.first_in(replicas.gpu)
        is_first_on_node = replicas.first_in(node)
        nodes_of_expert = run_totals(starts=replicas.is_first, amounts=is_first_on_node)
        serves_node = is_first_on_node & (nodes_of_expert > 1)

        # A rank's priority is 2 for the replica of its GPU, 1 for that of its node, and else 0.
        # These tables are [ranks, replicas], and rank i is GPU i.
        is_gpu_choice = (np.arange(self.ranks)[:, None] == replicas.gpu) & is_first_on_gpu
        is_node_choice = (self.node_of_gpu[:, None] == node) & serves_node
        priority = np.select([is_gpu_choice, is_node_choice], [2, 1], default=0)

        # It takes the expert's replica with the highest priority, or any one if all have 0.
        highest = _run_maxima(replicas.is_first, priority)
        has_highest = priority == highest
        equal_share = 1 / replicas.count
        return np.asarray(np.where(highest > 0, has_highest, equal_share))

    def share_bounds(self, count: int) -> tuple[float, float]:
        """Return lower bounds on the largest and the smallest share of `count` replicas."""
        nodes = len(self.node_sizes)
        node_size = int(self.node_sizes.max())
        has_equal_nodes = nodes * node_size == len(self.node_of_gpu)

        # On one node, each replica gets its own rank and an equal part of the others.
        if nodes == 1 or count == 1:
            return 1 / count, 1 / count

        # Two replicas on equal nodes are symmetric, whether they share a node or not.
        if has_equal_nodes and count == 2:
            return 1 / count, 1 / count

        # Every replica gets its own rank, and its part of the ranks on nodes without a replica. The
        # replicas occupy at most `count` nodes, which bounds those remote ranks from below.
        min_remote_ranks = max(self.ranks - count * node_size, 0)
        smallest = (1 + min_remote_ranks / count) / self.ranks

        # The shares can be equal if the replicas fit into one node, or one into each node.
        can_be_equal = count <= max(nodes, node_size)
        if can_be_equal or not has_equal_nodes:
            return 1 / count, smallest  # The largest share is at least the mean.
        return _min_ranks_of_busiest(count, nodes, node_size) / self.ranks, smallest


def _min_ranks_of_busiest(count: int, nodes: int, node_size: int) -> float:
    """Bound from below the ranks that the busiest of `count` replicas gets under `Nearest`.

    The nodes are equal, and the replicas do not fit into one. Suppose that u nodes hold replicas.

    1. One of these nodes has at most count // u replicas.
    2. Its first replica gets all ranks of that node, except those of its other replicas.
    3. That replica also gets 1 / count of the ranks on the nodes without a replica.
    4. As u depends on the placement, the bound is the minimum over all u.

    For example, 5 replicas on 2 nodes of 4 GPUs need u = 2. One node has at most 2 of them, and its
    first replica gets at least 3 ranks.
    """
    used_nodes = np.arange(math.ceil(count / node_size), nodes + 1)
    replicas_on_node = count // used_nodes
    from_own_node = node_size - (replicas_on_node - 1)
    from_other_nodes = (nodes - used_nodes) * node_size / count
    return float((from_own_node + from_other_nodes).min())


@dataclass(frozen=True, eq=False, kw_only=True)
class ByRank(ReplicaRule):
    """vLLM-Ascend 0.23.0 (`generate_log2phy_map`): one fixed replica for each rank.

    Of r replicas, rank i takes number i mod r. With tensor parallelism it takes number
    (key + expert) mod r, where the rank's *key* is its tensor-parallel plus its data-parallel rank.
    """

    tensor_parallel: int
    """The number of ranks in a tensor-parallel group."""

    @cached_property
    def _keys(self) -> IntArray:
        """[ranks] each rank's key, which without tensor parallelism is the rank itself."""
        data_rank, tensor_rank = np.divmod(np.arange(self.ranks), self.tensor_parallel)
        return np.asarray(data_rank + tensor_rank)

    def _residues(self, replicas: Replicas) -> IntArray:
        """Return the key, modulo the replica count, of the ranks that take each replica.

        This solves number = (key + shift) mod r for the key, where r is the replica count.
        """
        replica_number = np.arange(len(replicas.slot)) - run_heads(replicas.is_first)
        shift = replicas.expert if self.tensor_parallel > 1 else 0
        return np.asarray((replica_number - shift) % replicas.count)

    def _ranks_by_residue(self, count: int) -> IntArray:
        """Return [count]: the number of ranks whose key has each residue modulo `count`."""
        return np.bincount(self._keys % count, minlength=count)

    def senders(self, replicas: Replicas) -> FloatArray:
        """Return the number of ranks that take each replica."""
        residues = self._residues(replicas)
        senders = np.zeros(len(residues))
        distinct_counts = np.flatnonzero(np.bincount(replicas.count))
        for count in distinct_counts.tolist():
            has_count = replicas.count == count
            senders[has_count] = self._ranks_by_residue(count)[residues[has_count]]
        return senders

    def choices(self, replicas: Replicas) -> FloatArray:
        """Return [ranks, replicas]: 1 where a rank takes a replica."""
        is_taken = self._keys[:, None] % replicas.count == self._residues(replicas)
        return np.asarray(is_taken, dtype=np.float64)

    def share_bounds(self, count: int) -> tuple[float, float]:
        """Return the largest and smallest share, which do not depend on the placement."""
        shares = self._ranks_by_residue(count) / self.ranks
        return float(shares.max()), float(shares.min())
