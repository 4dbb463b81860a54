"""Lower bound on the communication-qubit time of any protocol at end nodes and cut vertices.

A dynamic program computes the best fidelity that a node can reach with a given number of slots.

The height of a pair is the largest of its four Bell probabilities: no less than its fidelity, and
equal to it for fresh pairs, which are Werner states of fidelity 1/4 or more. Let B(u) be the
greatest height of a pair with one end at node v whose making took v at most u slots of its
communication qubits. Such a pair is made in one of four ways:

- by a generation over a link at v, which takes v the slots of its setting (a link operation may
  not last less);
- by a swap at another node, of a pair with an end at v and one without: it takes v no less than
  the former took. Every probability of the result is an average of those of either input, so that
  its height is at most the lower of their heights;
- by a distillation of two pairs with an end at v, which took v u1 and u2 slots: it took u1 + u2;
- by waiting, which mixes in the average of all four and lowers the height.

Hence B is the closure of the generations under distillation, and a pair of fidelity f needs the
least u with B(u) >= f. What distillation makes of heights M1, M2 is bounded as follows.

- BBPSSW, if it is the only scheme allowed: its formula. All states are then Werner states, and it
  grows with both fidelities above 1/2.
- DEJMPS: odds o = M / (1 - M) at most multiply if both are 1/2 or more. With p, q the two
  probabilities of one parity, every probability of the result is at most
  (p1 p2 + q1 q2) / ((p1 + q1)(p2 + q2) + (1 - p1 - q1)(1 - p2 - q2)), a quotient of functions that
  are linear in each of q1, q2, thus largest where each is 0 or all that p leaves. There it is
  p1 p2 / (p1 p2 + (1 - p1)(1 - p2)), p1, p2 or p1 p2 + (1 - p1)(1 - p2): the first is the largest.
- EPL: its formula on two fresh single-click pairs, for the sum of their slots; waiting before it
  lowers what it makes.

By the same quotient, a pair of height 1/2 or less improves no other pair, and two of them give no
height above 1/2, so they are useless for a target above 1/2. For a target up to 1/2, the bound is
one generation of the shortest setting.

A node v whose removal separates source and target is crossed: a pair between the two sides is made
by a swap at v of a pair from each side, by a swap elsewhere (of no lower height, with no more
slots), or by distilling two that cross. With X(u) the greatest height of a crossing pair, X is the
closure under distillation of what a swap makes of B(u1) of one side and B(u2) of the other,
u = u1 + u2: of Werner states the product of their parameters, of other Bell-diagonal states at most
M1 M2 + (1 - M1)(1 - M2).
"""

from functools import lru_cache

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING
from planner.models.entanglement_scheduling.protocols.routes import neighbours, shortest_paths

MAX_SLOTS = 4096
"""Size of the dynamic program; larger requirements are truncated, which keeps the bound valid."""
FIRST_SIZE = 64
"""Slots with which the program of a cut vertex begins; its time is quadratic in them."""
FreshPairs = tuple[tuple[int, float], ...]
"""(slots, fidelity) of the elementary pairs on one side of a node."""


def least_use(
    network: Network,
    source: int,
    target: int,
    min_fidelity: float,
    schemes: tuple[str, ...] = ("bbpssw",),
) -> dict[int, int]:
    """Return the least communication-qubit slots of nodes that every protocol needs.

    Parameters
    ----------
    min_fidelity
        Required fidelity, with or without decoherence.
    schemes
        Distillation schemes that protocols may use.

    Returns
    -------
    dict
        Slots by node: of both ends, and of every node that separates them. Empty where the nodes
        are not connected. The slots are `MAX_SLOTS` where it takes more, or no protocol does it.

    """
    target_fidelity = min_fidelity - ROUNDING
    kinds = tuple(sorted(schemes))
    uses: dict[int, int] = {}
    for node, links in end_links(network, source, target).items():
        options = _fresh_pairs(network, links, kinds)
        uses[node] = _slots_at_end(options, kinds, target_fidelity)
    for node, (before, after) in cut_sides(network, source, target).items():
        sides = (_fresh_pairs(network, before, kinds), _fresh_pairs(network, after, kinds))
        uses[node] = _slots_at_cut(sides[0], sides[1], kinds, target_fidelity, FIRST_SIZE)
    return uses


def _fresh_pairs(network: Network, links: tuple[int, ...], kinds: tuple[str, ...]) -> FreshPairs:
    """Return the pairs that some links generate, and the EPL distillations of two such pairs."""
    pairs = {
        (setting.slots, setting.fidelity) for link in links for setting in network.settings[link]
    }
    if "epl" in kinds:
        settings = {setting for link in links for setting in network.settings[link]}
        bright = [setting for setting in settings if setting.bright is not None]
        pairs |= {_epl(first, second) for first in bright for second in bright}
    return tuple(sorted(pairs))


def _epl(first: LinkSetting, second: LinkSetting) -> tuple[int, float]:
    pairs = [
        physics.bright_pair(setting.fidelity, setting.bright or 0.0) for setting in (first, second)
    ]
    state, _ = physics.epl(pairs[0], pairs[1])
    return first.slots + second.slots, state[0]


@lru_cache(maxsize=4096)
def _slots_at_end(options: FreshPairs, kinds: tuple[str, ...], target: float) -> int:
    """Return the least u with B(u) >= target."""
    if target <= 0.5:
        return min((slots for slots, _ in options), default=MAX_SLOTS)
    return _first_reach(_closure(options, kinds, target, MAX_SLOTS), target)


@lru_cache(maxsize=4096)
def _slots_at_cut(
    before: FreshPairs, after: FreshPairs, kinds: tuple[str, ...], target: float, size: int
) -> int:
    """Return the least u with X(u) >= target, enlarging the table of `size` slots as needed."""
    if target <= 0.5:
        return _slots_at_end(before, kinds, target) + _slots_at_end(after, kinds, target)
    sides = [_closure(options, kinds, 1.0, size) for options in (before, after)]
    joined = np.zeros(size + 1)
    # Only pairs above 1/2 are of use, and only the fewest slots for each height.
    steps = [np.flatnonzero((np.diff(side, prepend=0.0) > 0) & (side > 0.5)) for side in sides]
    for slots in steps[0].tolist():
        fits = steps[1][steps[1] + slots <= size]
        values = _swapped(float(sides[0][slots]), sides[1][fits], kinds)
        np.maximum.at(joined, fits + slots, values)
    least = _first_reach(_close_under_distillation(joined, kinds, target), target)
    return least if least <= size else _slots_at_cut(before, after, kinds, target, 4 * size)


def _first_reach(best: FloatArray, target: float) -> int:
    """Return the fewest slots whose best fidelity reaches a target, or `MAX_SLOTS`."""
    reached = np.flatnonzero(best >= target)
    return int(reached[0]) if reached.size else MAX_SLOTS


@lru_cache(maxsize=4096)
def _closure(options: FreshPairs, kinds: tuple[str, ...], target: float, size: int) -> FloatArray:
    """Return B(u) for u up to `size`; it is exact until it reaches `target`."""
    best = np.zeros(size + 1)
    for slots, fidelity in options:
        if slots <= size:
            best[slots] = max(best[slots], fidelity)
    grown = _close_under_distillation(best, kinds, target)
    grown.setflags(write=False)
    return grown


def _close_under_distillation(
    fresh: FloatArray, kinds: tuple[str, ...], target: float
) -> FloatArray:
    """Return fidelities by slots closed under distillation and under using more slots."""
    best = np.maximum.accumulate(fresh)
    distil = _dejmps_bound if "dejmps" in kinds or "epl" in kinds else _bbpssw
    useful = np.flatnonzero(best > 0.5)
    if not useful.size:
        return best
    first = int(useful[0])
    # Beyond twice the slots of the last improvement, all useful combinations have been tried.
    stalled = 2 * int(np.flatnonzero(np.diff(best, prepend=0.0)).max())
    for slots in range(2 * first, len(best)):
        best[slots] = max(best[slots], best[slots - 1])
        one = best[first : slots // 2 + 1]
        other = best[slots - first : slots - slots // 2 - 1 : -1]
        better = float(distil(one, other).max())
        if better > best[slots] + ROUNDING:
            best[slots] = better
            stalled = 2 * slots
        if best[slots] >= target or slots > stalled:
            best[slots:] = np.maximum(best[slots:], best[slots])
            break
    return best


def _bbpssw(first: FloatArray, second: FloatArray) -> FloatArray:
    b, c = (1 - first) / 3, (1 - second) / 3
    return np.asarray(
        (first * second + b * c) / (first * second + first * c + second * b + 5 * b * c)
    )


def _dejmps_bound(first: FloatArray, second: FloatArray) -> FloatArray:
    both = first * second
    return np.asarray(both / (both + (1 - first) * (1 - second)))


def _swapped(first: float, second: FloatArray, kinds: tuple[str, ...]) -> FloatArray:
    """Return the best fidelity of a swap of pairs of these fidelities."""
    wrong = (1 - first) * (1 - second)
    return np.asarray(first * second + (wrong if set(kinds) - {"bbpssw"} else wrong / 3))


def end_links(network: Network, source: int, target: int) -> dict[int, tuple[int, ...]]:
    """Return the links at source and target that lead to the other one; empty if none does."""
    if not shortest_paths(network, source, target, 1):
        return {}
    return {
        node: _links_into(network, node, _reachable(network, other, node))
        for node, other in ((source, target), (target, source))
    }


def cut_sides(
    network: Network, source: int, target: int
) -> dict[int, tuple[tuple[int, ...], tuple[int, ...]]]:
    """Return the nodes that separate source and target, with their links towards each of them.

    The links of the second tuple are all that do not lead to the source's side.
    """
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return {}
    sides = {}
    for node in _inner_nodes(network, paths[0], source):
        side = _reachable(network, source, node)
        if target not in side:
            adjacency = neighbours(network)[node]
            before = tuple(link for other, link in adjacency if other in side)
            after = tuple(link for other, link in adjacency if other not in side)
            sides[node] = (before, after)
    return sides


def _inner_nodes(network: Network, path: tuple[int, ...], source: int) -> list[int]:
    """Return the nodes between the ends of a path; every separating node is among them."""
    nodes, node = [], source
    for link in path[:-1]:
        node = sum(network.ends[link].tolist()) - node
        nodes.append(node)
    return nodes


def _links_into(network: Network, node: int, others: set[int]) -> tuple[int, ...]:
    return tuple(link for other, link in neighbours(network)[node] if other in others)


def _reachable(network: Network, start: int, without: int) -> set[int]:
    """Return the nodes that are connected to `start` when one node is removed."""
    adjacency = neighbours(network)
    reached, queue = {start}, [start]
    while queue:
        for other, _ in adjacency[queue.pop()]:
            if other != without and other not in reached:
                reached.add(other)
                queue.append(other)
    return reached
