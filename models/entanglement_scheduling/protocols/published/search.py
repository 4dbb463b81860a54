"""Entanglement swap scheme search (ESSS): divide and conquer over a repeater chain.

The search finds a tree of generations, swaps and distillations that makes an entangled pair of a
given fidelity between the ends of the chain, at as high a rate as it can. It follows Skrzypczyk and
Wehner (arXiv 2111.13124) and their code, github.com/mdskrzypczyk/LinkScheduling.

- One link uses a raw pair if one of its settings, each a fidelity with its rate, is good enough.
  Otherwise it uses pumping, which distils a pair with one fresh pair after another, or nesting,
  which distils pairs of equal level.
- A longer chain is split at a pivot node, where the pairs of both sides are swapped. The result may
  be pumped with copies of itself. Each number of pumping rounds implies one fidelity target for
  both sides, which are searched recursively. The pivot moves towards equal rates of the two sides.

The rate of a new tree is an estimate. Mapping the tree, which schedules it on the qubits, gives its
true rate of one pair per schedule length. That is slower, so only the best trees are mapped.
"""

import math
from dataclasses import replace
from functools import lru_cache
from typing import NamedTuple

from planner.models.base.errors import SpentError
from planner.models.entanglement_scheduling.compiled.network import Physics
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.chain import Chain
from planner.models.entanglement_scheduling.protocols.published.mapping import (
    Unmappable,
    latency,
    map_tree,
    protocol_of,
)
from planner.models.entanglement_scheduling.protocols.published.targets import (
    fidelity_after_swap,
    fidelity_before_swap,
    generation_rounds,
    nest_levels,
    pump_rounds,
    target_before,
)
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import ProtocolTree

MIN_RATE = 1e-10
"""Required pairs per second in the published experiments; effectively no limit."""
MAX_SUBPROBLEMS = 15_000
"""Most pairs of subchain and target that one search solves before it gives up."""
MAX_NESTING_LEVELS = 8
"""Levels of nested distillation of one link, each of which doubles its generations."""
MAPPED_CANDIDATES = 5
"""Candidates over two links that are mapped before the fastest is chosen."""
TREE_CACHE_SIZE = 16_384
"""Trees of each kind that later searches can reuse."""


@lru_cache(maxsize=1024)
def published_protocol(
    chain: Chain, min_fidelity: float, min_rate: float = MIN_RATE
) -> Protocol | None:
    """Return the scheduled ESSS protocol of a chain, or `None` if none is found.

    It reaches `min_fidelity`, in (0.25, 1], without decoherence, and `min_rate` pairs per second.
    """
    tree = published_tree(chain, min_fidelity, min_rate)
    if tree is None:
        return None
    try:
        return protocol_of(chain, map_tree(chain, tree))
    except Unmappable:
        return None


@lru_cache(maxsize=4096)
def published_tree(chain: Chain, min_fidelity: float, min_rate: float) -> ProtocolTree | None:
    """Return the tree that the published search finds on a chain, `None` if none.

    The work grows exponentially with the links, so it is limited by `MAX_SUBPROBLEMS`.
    """
    try:
        return _SwapSchemeSearch(chain).find(0, chain.hops, chain.storage, min_fidelity, min_rate)
    except SpentError:
        return None


_FreeStorage = tuple[int, ...]
"""Storage qubits that the search may still use, per node of the whole chain. A node generates pairs
with its communication qubits, and keeps waiting pairs in its storage qubits."""


class _Split(NamedTuple):
    """A tree that swaps at a pivot, with the rates of the subtrees on either side."""

    tree: ProtocolTree
    left_rate: float
    right_rate: float


class _SwapSchemeSearch:
    """The memoised recursion; subchains with equal hardware share their results.

    A subproblem is the links from node `begin` to node `end`, with the free `storage`, and the
    `fidelity` and `rate` to reach. Its result is `None` if no tree was found.
    """

    def __init__(self, chain: Chain) -> None:
        self.chain = chain
        type_of = {settings: index for index, settings in enumerate(chain.settings)}
        self.link_type = tuple(type_of[settings] for settings in chain.settings)
        """Per link, a number that links with equal settings share."""
        self.cache: dict[tuple[object, ...], ProtocolTree | None] = {}

    def find(
        self, begin: int, end: int, storage: _FreeStorage, fidelity: float, rate: float
    ) -> ProtocolTree | None:
        """Return the fastest tree found for the links from node `begin` to node `end`."""
        # The search is limited by the free `storage`, but a tree is mapped on all qubits of its
        # nodes, so the result depends on both.
        nodes = slice(begin, end + 1)
        all_qubits = self.chain.communication[nodes], self.chain.storage[nodes]
        key = (self.link_type[begin:end], all_qubits, storage[nodes], fidelity, rate)

        if key not in self.cache:
            raise_if_stopped()
            if len(self.cache) >= MAX_SUBPROBLEMS:
                raise SpentError
            is_link = end - begin == 1
            search = self.find_link if is_link else self.find_multi_hop
            self.cache[key] = search(begin, end, storage, fidelity, rate)
        return self.cache[key]

    def find_multi_hop(
        self, begin: int, end: int, storage: _FreeStorage, fidelity: float, rate: float
    ) -> ProtocolTree | None:
        """Move the pivot towards equal rates of both sides, and return the fastest tree seen."""
        candidates: list[ProtocolTree] = []

        # Each step tries the middle one of the remaining pivots. Unlike a bisection, it then drops
        # only one pivot from the range.
        first_pivot, last_pivot = begin + 1, end - 1
        while first_pivot <= last_pivot:
            pivot = (first_pivot + last_pivot) // 2
            split = self.best_split(begin, pivot, end, storage, fidelity, rate)
            if split is None:
                break
            if split.tree.fidelity >= fidelity and split.tree.rate >= rate:
                candidates.append(split.tree)

            # Shorten the slower side: dropping the last pivot moves the middle to the left.
            if split.left_rate == split.right_rate:
                break
            if split.left_rate < split.right_rate:
                last_pivot -= 1
            else:
                first_pivot += 1

        best = _last_fastest(candidates)
        is_mapped = end - begin == 2  # Over two links, `best_split` has mapped the tree.
        if best is None or is_mapped:
            return best
        return self.with_scheduled_rate(begin, best)

    def best_split(
        self, begin: int, pivot: int, end: int, storage: _FreeStorage, fidelity: float, rate: float
    ) -> _Split | None:
        """Return the fastest tree that swaps at `pivot`, over all numbers of pumping rounds."""
        candidates = self.splits_at(begin, pivot, end, storage, fidelity, rate)
        if not candidates:
            return None

        # Over two links, the trees with the best estimates are compared by their true rates.
        if end - begin == 2:
            best_estimates = _slowest_first(candidates)[-MAPPED_CANDIDATES:]
            candidates = [
                _Split(self.with_scheduled_rate(begin, tree), left_rate, right_rate)
                for tree, left_rate, right_rate in best_estimates
            ]
        return _slowest_first(candidates)[-1]

    def splits_at(
        self, begin: int, pivot: int, end: int, storage: _FreeStorage, fidelity: float, rate: float
    ) -> list[_Split]:
        """Return the trees that swap at `pivot`, at most one for each number of pumping rounds.

        The targets are derived backwards. For a number of rounds, `swapped_fidelity` is what the
        swap must give so that pumping reaches `fidelity`. Both sides then need `side_fidelity`,
        from which a swap of two equal pairs gives `swapped_fidelity`.
        """
        # `is_slower` bounds estimated rates, so it cannot prune where true rates are compared.
        is_ranked_by_estimate = end - begin > 2

        # The pivot stores the pair of one side while the other side generates. With pumping, both
        # ends also store the pair that is being pumped.
        storage_after_swap = _reserve_storage(storage, pivot)
        storage_after_pumping = _reserve_storage(_reserve_storage(storage_after_swap, begin), end)

        splits: list[_Split] = []
        rounds = 0
        # `target_before` returns `None` once it finds no fidelity that needs exactly `rounds`.
        while (swapped_fidelity := target_before(rounds, fidelity)) is not None:
            if rounds == 0:
                side_storage, side_rate = storage_after_swap, rate
            else:
                side_storage = storage_after_pumping
                # Pumping takes rounds + 1 swapped pairs, so each side must be that much faster. The
                # two divisors are taken from the published code.
                side_rate = rate * (rounds + 1) / self.chain.communication[pivot] / 2

            if min(side_storage[begin], side_storage[end]) < 0:
                return []  # As in the published code, this also discards the trees found so far.
            if is_ranked_by_estimate and self.is_slower(begin, pivot, end, rounds, splits):
                break

            side_fidelity = fidelity_before_swap(swapped_fidelity)
            left = self.find(begin, pivot, side_storage, side_fidelity, side_rate)
            right = self.find(pivot, end, side_storage, side_fidelity, side_rate)
            if left is not None and right is not None:
                tree = _swap_and_pump(self.chain.physics, left, right, rounds)
                splits.append(_Split(tree, left.rate, right.rate))
            rounds += 1
        return splits

    def is_slower(
        self, begin: int, pivot: int, end: int, rounds: int, candidates: list[_Split]
    ) -> bool:
        """Return whether every tree with at least `rounds` is slower than the best candidate.

        A swap is at most as fast as its slower side, and pumping uses rounds + 1 swapped pairs.
        """
        best_rate = max((split.tree.rate for split in candidates), default=0.0)
        swap_rate_bound = min(self.rate_bound(begin, pivot), self.rate_bound(pivot, end))
        return swap_rate_bound / (rounds + 1) < best_rate

    def rate_bound(self, begin: int, end: int) -> float:
        """Return an upper bound on the rate of any tree over these links."""
        links = self.chain.settings[begin:end]
        if len(links) == 1:
            return max(setting.rate for setting in links[0])

        # A schedule lasts at least as long as the slowest link and one swap.
        slots = max(min(setting.slots for setting in settings) for settings in links)
        return 1.0 / ((slots + self.chain.physics.swap_slots) * self.chain.physics.slot)

    def with_scheduled_rate(self, begin: int, tree: ProtocolTree) -> ProtocolTree:
        """Return a tree from node `begin` on, with the rate that its mapping reaches."""
        return _with_scheduled_rate(self.chain.part(begin, begin + tree.hops), tree)

    def find_link(
        self, begin: int, end: int, storage: _FreeStorage, fidelity: float, rate: float
    ) -> ProtocolTree | None:
        """Return the fastest tree on one link: a raw pair, pumping or nested distillation."""
        communication = self.chain.communication
        parallel = min(communication[begin], communication[end])  # Pairs generated at once.
        # The qubits of both kinds at the poorer end limit the pairs that are held at once.
        qubits = min(communication[begin] + storage[begin], communication[end] + storage[end])
        if qubits < 1:
            return None

        settings = enumerate(self.chain.settings[begin])
        usable = [(index, setting) for index, setting in settings if setting.rate >= rate]
        raw = [
            _raw_link(index, setting) for index, setting in usable if setting.fidelity >= fidelity
        ]
        if raw:
            return _last_fastest(raw)

        # No raw pair is good enough. Pumping holds two pairs at a time, so it needs two qubits.
        if qubits < 2:
            return None
        pumped = [self.pump_link(index, setting, parallel, fidelity) for index, setting in usable]
        best_pumped = self.best_of(begin, pumped, fidelity, rate)
        if qubits == 2:
            return best_pumped

        # Nesting holds one more pair for each further level.
        nested = [
            self.nest_link(index, setting, parallel, qubits, fidelity) for index, setting in usable
        ]
        best_nested = self.best_of(begin, nested, fidelity, rate)
        if best_nested is not None and (best_pumped is None or best_nested.rate > best_pumped.rate):
            return best_nested
        return best_pumped

    def best_of(
        self, begin: int, trees: list[ProtocolTree | None], fidelity: float, rate: float
    ) -> ProtocolTree | None:
        """Return the tree with the best estimate among those that meet both targets, mapped."""
        sufficient = [
            tree
            for tree in trees
            if tree is not None and tree.fidelity > fidelity and tree.rate >= rate
        ]
        best = _last_fastest(sufficient)
        return None if best is None else self.with_scheduled_rate(begin, best)

    def pump_link(
        self, index: int, setting: LinkSetting, parallel: int, fidelity: float
    ) -> ProtocolTree | None:
        """Return the tree that pumps pairs of setting `index` up to a fidelity, if that can work.

        `parallel` is the number of pairs that the link can generate at once.
        """
        rounds = pump_rounds(setting.fidelity, fidelity)
        if rounds is None:
            return None
        return _pumped_link(self.chain.physics, index, setting, parallel, rounds)

    def nest_link(
        self, index: int, setting: LinkSetting, parallel: int, qubits: int, fidelity: float
    ) -> ProtocolTree | None:
        """Return the tree that reaches a fidelity by nesting, if `qubits` per node suffice."""
        levels = nest_levels(setting.fidelity, fidelity, min(qubits - 1, MAX_NESTING_LEVELS))
        if levels is None:
            return None
        return _nested_link(self.chain.physics, index, setting, parallel, qubits, levels)


def _rate_then_fidelity(tree: ProtocolTree) -> tuple[float, float]:
    return tree.rate, tree.fidelity


def _last_fastest(trees: list[ProtocolTree]) -> ProtocolTree | None:
    """Return the fastest tree; the last one wins a tie."""
    return max(reversed(trees), key=_rate_then_fidelity, default=None)


def _slowest_first(splits: list[_Split]) -> list[_Split]:
    return sorted(splits, key=lambda split: _rate_then_fidelity(split.tree))


def _reserve_storage(storage: _FreeStorage, node: int) -> _FreeStorage:
    """Return the free storage with one qubit fewer at a node; the count may become negative."""
    return (*storage[:node], storage[node] - 1, *storage[node + 1 :])


# Searches for other targets, or on chains with equal subchains, build the same trees. Trees are
# compared by identity, so the caches below build each tree once, and it is then mapped only once.


@lru_cache(maxsize=TREE_CACHE_SIZE)
def _with_scheduled_rate(subchain: Chain, tree: ProtocolTree) -> ProtocolTree:
    """Return a tree with the rate of its schedule on a subchain; 0 if it does not fit."""
    raise_if_stopped()
    try:
        rate = 1.0 / (latency(map_tree(subchain, tree)) * subchain.physics.slot)
    except Unmappable:
        rate = 0.0
    return replace(tree, rate=rate)


@lru_cache(maxsize=TREE_CACHE_SIZE)
def _raw_link(index: int, setting: LinkSetting) -> ProtocolTree:
    return ProtocolTree(
        "link", 1, setting.fidelity, setting.rate, 1.0 / setting.rate, setting=index
    )


@lru_cache(maxsize=TREE_CACHE_SIZE)
def _pumped_link(
    hardware: Physics, index: int, setting: LinkSetting, parallel: int, rounds: int
) -> ProtocolTree:
    """Return the tree that distils a fresh pair with `rounds` more, one by one."""
    # As in the published code, the estimate omits the first pair. It only ranks and filters trees.
    generation_time = math.ceil(rounds / parallel) / setting.rate
    rate = 1.0 / (generation_time + rounds * hardware.distil_slots * hardware.slot)

    fresh = tree = _raw_link(index, setting)
    for _ in range(rounds):
        tree = _distilled(hardware, tree, fresh, rate)
    return tree


@lru_cache(maxsize=TREE_CACHE_SIZE)
def _nested_link(
    hardware: Physics, index: int, setting: LinkSetting, parallel: int, qubits: int, levels: int
) -> ProtocolTree:
    """Return the tree that distils equal pairs, from fresh ones on, over `levels` levels."""
    tree = _raw_link(index, setting)
    for _ in range(levels):
        tree = _distilled(hardware, tree, tree, setting.rate)

    # Each level doubles the raw pairs. The rate falls by the number of batches that make them all.
    batches = generation_rounds(2**levels, parallel, qubits)
    return replace(tree, rate=setting.rate / batches)


@lru_cache(maxsize=TREE_CACHE_SIZE)
def _swap_and_pump(
    hardware: Physics, left: ProtocolTree, right: ProtocolTree, rounds: int
) -> ProtocolTree:
    """Return the tree that swaps two pairs, and pumps the result with `rounds` copies of itself."""
    if rounds == 0:
        return _swapped(hardware, left, right)
    pair = _swap_and_pump(hardware, left, right, 0)
    so_far = _swap_and_pump(hardware, left, right, rounds - 1)
    return _distilled(hardware, so_far, pair, pair.rate / (rounds + 1))


def _swapped(hardware: Physics, left: ProtocolTree, right: ProtocolTree) -> ProtocolTree:
    """Return the swap of two trees, with the slower one as first input."""
    # An input is a subtree, with the number of links between the new tree's first node and its own.
    inputs = sorted(((left, 0), (right, left.hops)), key=lambda item: item[0].rate)
    time = hardware.swap_slots * hardware.slot
    return ProtocolTree(
        kind="swap",
        hops=left.hops + right.hops,
        fidelity=fidelity_after_swap(left.fidelity, right.fidelity),
        rate=min(left.rate, right.rate),
        path_time=max(left.path_time, right.path_time) + time,
        inputs=tuple(inputs),
    )


def _distilled(
    hardware: Physics, first: ProtocolTree, second: ProtocolTree, rate: float
) -> ProtocolTree:
    """Return the distillation of two trees, with the slower one as first input."""
    inputs = sorted(((first, 0), (second, 0)), key=lambda item: item[0].rate)
    state, _ = physics.bbpssw(physics.werner(first.fidelity), physics.werner(second.fidelity))
    time = hardware.distil_slots * hardware.slot
    return ProtocolTree(
        kind="distil",
        hops=first.hops,
        fidelity=state[0],
        rate=rate,
        path_time=max(first.path_time, second.path_time) + time,
        inputs=tuple(inputs),
    )
