"""The published protocol search: a path is halved, both halves get the same fidelity target.

Facts of the scheme (arXiv 2111.13124) are those of github.com/mdskrzypczyk/LinkScheduling; its own
name there is entanglement swap scheme search.
"""

import math
from dataclasses import replace
from functools import lru_cache

from planner.models.base.errors import SpentError
from planner.models.entanglement_scheduling.link_settings import Setting
from planner.models.entanglement_scheduling.network import Physics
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
    generation_rounds,
    nest_levels,
    pump_rounds,
    swapped,
    target_before,
    unswapped,
)
from planner.models.entanglement_scheduling.protocols.time_limit import check_patience
from planner.models.entanglement_scheduling.protocols.tree import Tree

MIN_RATE = 1e-10
"""Pairs per second that the published runs ask for: next to none."""
MOST_PARTS = 15_000
"""Parts of a chain with a target that one search looks at before it is given up."""
MOST_LEVELS = 8
"""Levels of nested distillation of one link, each of which doubles its generations."""
MAPPED_CANDIDATES = 5
"""Candidates over two links that are mapped before the fastest is chosen."""
KEPT_TREES = 16_384
"""Trees of each kind that later searches can reuse."""


@lru_cache(maxsize=1024)
def published_on(chain: Chain, min_fidelity: float, min_rate: float = MIN_RATE) -> Protocol | None:
    """Return the published protocol of a chain, in its own network; `None` if none is found.

    Parameters
    ----------
    chain
        Where it runs.
    min_fidelity
        What the pair must have without waiting, in (0.25, 1].
    min_rate
        Pairs per second that the chain must reach; the published runs ask for next to none.

    """
    tree = published_tree(chain, min_fidelity, min_rate)
    if tree is None:
        return None
    try:
        return protocol_of(chain, map_tree(chain, tree))
    except Unmappable:
        return None


@lru_cache(maxsize=4096)
def published_tree(chain: Chain, min_fidelity: float, min_rate: float) -> Tree | None:
    """Return the tree that the published search finds on a chain, `None` if none.

    Its work doubles with every link and target; after `MOST_PARTS` parts it is given up.
    """
    try:
        return _Search(chain).find(0, chain.hops, chain.storage, min_fidelity, min_rate)
    except SpentError:
        return None


_Rooms = tuple[int, ...]
"""Storage qubits that the search may still use, per node of the whole chain."""


class _Search:
    """One search; trees of equal parts of the chain are found once."""

    def __init__(self, chain: Chain) -> None:
        self.chain = chain
        kinds = {settings: place for place, settings in enumerate(chain.settings)}
        self.kind = tuple(kinds[settings] for settings in chain.settings)
        """Per link, a number that equal links share."""
        self.known: dict[tuple[object, ...], Tree | None] = {}

    def find(self, begin: int, end: int, room: _Rooms, fidelity: float, rate: float) -> Tree | None:
        """Return the fastest tree found for the links from node `begin` to node `end`."""
        nodes = slice(begin, end + 1)
        lines = self.chain.communication[nodes], self.chain.storage[nodes]
        key = (self.kind[begin:end], lines, room[nodes], fidelity, rate)
        if key not in self.known:
            check_patience()
            if len(self.known) >= MOST_PARTS:
                raise SpentError
            one = end - begin == 1
            search = self.find_link if one else self.find_long
            self.known[key] = search(begin, end, room, fidelity, rate)
        return self.known[key]

    def find_long(
        self, begin: int, end: int, room: _Rooms, fidelity: float, rate: float
    ) -> Tree | None:
        """Bisect for the node to swap at, towards equal rates of both sides."""
        low, high = 1, end - begin
        found: list[Tree] = []
        while low < high:
            pivot = begin + (high + low + 1) // 2 - 1
            tree, left, right = self.split(begin, pivot, end, room, fidelity, rate)
            if tree is not None and tree.fidelity >= fidelity and tree.rate >= rate:
                found.append(tree)
            if left == right:
                break
            if left < right:
                high -= 1
            else:
                low += 1
        best = _last_fastest(found)
        # Over two links, `split` has mapped its candidates already.
        return best if best is None or end - begin == 2 else self.mapped(begin, best)

    def split(
        self, begin: int, pivot: int, end: int, room: _Rooms, fidelity: float, rate: float
    ) -> tuple[Tree | None, float, float]:
        """Return the fastest tree that swaps at `pivot`, and the rates of its two sides."""
        at_pivot = _without(room, pivot)
        found: list[tuple[Tree, float, float]] = []
        rounds = 0
        while (target := target_before(rounds, fidelity)) is not None:
            spread = at_pivot
            side_rate = rate
            if rounds:
                side_rate = rate * (rounds + 1) / self.chain.communication[pivot] / 2
                spread = _without(_without(at_pivot, begin), end)
            if min(spread[begin], spread[end]) < 0:
                return None, 0.0, 0.0
            if end - begin > 2 and self.is_slower(begin, pivot, end, rounds, found):
                break
            side = unswapped(target)
            left = self.find(begin, pivot, spread, side, side_rate)
            right = self.find(pivot, end, spread, side, side_rate)
            if left is not None and right is not None:
                tree = _joined(self.chain.physics, left, right, rounds)
                found.append((tree, left.rate, right.rate))
            rounds += 1
        if end - begin == 2:
            found.sort(key=lambda item: _fastest(item[0]))
            found = [
                (self.mapped(begin, tree), left, right)
                for tree, left, right in found[-MAPPED_CANDIDATES:]
            ]
        if not found:
            return None, 0.0, 0.0
        return sorted(found, key=lambda item: _fastest(item[0]))[-1]

    def is_slower(
        self,
        begin: int,
        pivot: int,
        end: int,
        rounds: int,
        found: list[tuple[Tree, float, float]],
    ) -> bool:
        """Whether no tree of this many rounds or more can be as fast as one that was found."""
        best = max((tree.rate for tree, _, _ in found), default=0.0)
        return min(self.most(begin, pivot), self.most(pivot, end)) / (rounds + 1) < best

    def most(self, begin: int, end: int) -> float:
        """Return a rate that no tree of these links exceeds."""
        links = self.chain.settings[begin:end]
        if len(links) == 1:
            return max(setting.rate for setting in links[0])
        slots = max(min(setting.slots for setting in settings) for settings in links)
        return 1.0 / ((slots + self.chain.physics.swap_slots) * self.chain.physics.slot)

    def mapped(self, begin: int, tree: Tree) -> Tree:
        """Return a tree from node `begin` on, with the rate that its mapping reaches."""
        return _mapped(self.chain.part(begin, begin + tree.hops), tree)

    def find_link(
        self, begin: int, end: int, room: _Rooms, fidelity: float, rate: float
    ) -> Tree | None:
        """Return the fastest way to a pair over one link: plain, pumped or nested."""
        settings = self.chain.settings[begin]
        communication = self.chain.communication
        total = min(communication[begin] + room[begin], communication[end] + room[end])
        lines = min(communication[begin], communication[end])
        if total < 1:
            return None
        usable = [(i, setting) for i, setting in enumerate(settings) if setting.rate >= rate]
        plain = [_raw(i, setting) for i, setting in usable if setting.fidelity >= fidelity]
        if plain:
            return _last_fastest(plain)
        if total < 2:
            return None
        pumped = [self.pump_link(i, s, lines, fidelity) for i, s in usable]
        best = self.best_of(begin, pumped, fidelity, rate)
        if total > 2:
            nested = [self.nest_link(i, s, lines, total, fidelity) for i, s in usable]
            other = self.best_of(begin, nested, fidelity, rate)
            if other is not None and (best is None or other.rate > best.rate):
                return other
        return best

    def best_of(
        self, begin: int, trees: list[Tree | None], fidelity: float, rate: float
    ) -> Tree | None:
        reach = [t for t in trees if t is not None and t.fidelity > fidelity and t.rate >= rate]
        best = _last_fastest(reach)
        return None if best is None else self.mapped(begin, best)

    def pump_link(self, place: int, setting: Setting, lines: int, fidelity: float) -> Tree | None:
        rounds = pump_rounds(setting.fidelity, fidelity)
        if rounds is None:
            return None
        return _pumped_link(self.chain.physics, place, setting, lines, rounds)

    def nest_link(
        self, place: int, setting: Setting, lines: int, total: int, fidelity: float
    ) -> Tree | None:
        levels = nest_levels(setting.fidelity, fidelity, min(total - 1, MOST_LEVELS))
        if levels is None:
            return None
        return _nested_link(self.chain.physics, place, setting, lines, total, levels)


def _fastest(tree: Tree) -> tuple[float, float]:
    return tree.rate, tree.fidelity


def _last_fastest(trees: list[Tree]) -> Tree | None:
    """Return the fastest, of equals the one found last."""
    return max(reversed(trees), key=_fastest, default=None)


def _without(room: _Rooms, node: int) -> _Rooms:
    return (*room[:node], room[node] - 1, *room[node + 1 :])


# Other targets, and other chains with equal parts, come to the same trees again and again. Trees
# are compared by identity, so each is built once: then it is also mapped only once.


@lru_cache(maxsize=KEPT_TREES)
def _mapped(part: Chain, tree: Tree) -> Tree:
    """Return a tree with the rate that its mapping to a part of a chain reaches."""
    check_patience()
    try:
        rate = 1.0 / (latency(map_tree(part, tree)) * part.physics.slot)
    except Unmappable:
        rate = 0.0
    return replace(tree, rate=rate)


@lru_cache(maxsize=KEPT_TREES)
def _raw(place: int, setting: Setting) -> Tree:
    return Tree("link", 1, setting.fidelity, setting.rate, 1.0 / setting.rate, setting=place)


@lru_cache(maxsize=KEPT_TREES)
def _pumped_link(times: Physics, place: int, setting: Setting, lines: int, rounds: int) -> Tree:
    """Return the tree that distils a fresh pair with `rounds` more, one by one."""
    made = math.ceil(rounds / lines) / setting.rate
    rate = 1.0 / (made + rounds * times.distil_slots * times.slot)
    pair = tree = _raw(place, setting)
    for _ in range(rounds):
        tree = _distilled(times, tree, pair, rate)
    return tree


@lru_cache(maxsize=KEPT_TREES)
def _nested_link(
    times: Physics, place: int, setting: Setting, lines: int, total: int, levels: int
) -> Tree:
    """Return the tree that distils equal pairs, from fresh ones on, over `levels` levels."""
    tree = _raw(place, setting)
    for _ in range(levels):
        tree = _distilled(times, tree, tree, setting.rate)
    return replace(tree, rate=setting.rate / generation_rounds(2**levels, lines, total))


@lru_cache(maxsize=KEPT_TREES)
def _joined(times: Physics, left: Tree, right: Tree, rounds: int) -> Tree:
    """Return the tree that swaps two and distils that with `rounds` more of its kind."""
    if rounds == 0:
        return _swapped(times, left, right)
    pair = _joined(times, left, right, 0)
    so_far = _joined(times, left, right, rounds - 1)
    return _distilled(times, so_far, pair, pair.rate / (rounds + 1))


def _swapped(times: Physics, left: Tree, right: Tree) -> Tree:
    """Return the tree that swaps two, the slower one first."""
    inputs = sorted(((left, 0), (right, left.hops)), key=lambda item: item[0].rate)
    time = times.swap_slots * times.slot
    return Tree(
        "swap",
        left.hops + right.hops,
        swapped(left.fidelity, right.fidelity),
        min(left.rate, right.rate),
        max(left.path_time, right.path_time) + time,
        tuple(inputs),
    )


def _distilled(times: Physics, first: Tree, second: Tree, rate: float) -> Tree:
    """Return the tree that distils two, the slower one first."""
    inputs = sorted(((first, 0), (second, 0)), key=lambda item: item[0].rate)
    state, _ = physics.bbpssw(physics.werner(first.fidelity), physics.werner(second.fidelity))
    time = times.distil_slots * times.slot
    return Tree(
        "distil",
        first.hops,
        state[0],
        rate,
        max(first.path_time, second.path_time) + time,
        tuple(inputs),
    )
