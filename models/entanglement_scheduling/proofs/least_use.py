"""Lower bound on the communication-qubit time of any protocol at end nodes and cut vertices.

A protocol makes an entangled pair between a source and a target by generations on links, swaps and
distillations. A generation occupies a communication qubit at both its nodes for some time slots,
and a higher fidelity takes slower settings or more pairs. Whatever its route, a protocol needs the
source, the target, and each cut vertex: a node whose removal separates them. For each such node v,
a dynamic program computes the best quality that u slots of its communication qubits can give. The
bound is the least u that reaches the required fidelity.

Quality is measured by the height of a pair, the largest of its four Bell probabilities. The height
is at least the fidelity, and equals it for fresh pairs, which are Werner states. BBPSSW, DEJMPS and
EPL are the three schemes of distillation.

End nodes
---------
Let B(u) be the greatest height of a pair with one end at v that took at most u slots of v. Such a
pair results from one of four steps:

- A generation on a link at v takes at least the slots of its setting.
- A swap at another node saves v no slots. Each probability of the result is an average of those of
  either input, so the height does not rise.
- Waiting mixes the four probabilities, and lowers the height.
- A distillation of two pairs that took u1 and u2 slots takes u1 + u2, and may raise the height.

Hence B is the closure of the generations under distillation.

Cut vertices
------------
Let X(u) be the greatest height of a pair that joins the two sides of v and took at most u slots of
v. As above, only two steps matter: a swap at v of one pair from each side, and a distillation of
two joining pairs. So X is the closure under distillation of the swaps of B(u1) on one side and
B(u2) on the other, with u = u1 + u2. A swap of Werner states multiplies their Werner parameters. Of
other states with the heights M1 and M2, it gives at most M1 M2 + (1 - M1)(1 - M2).

Bounds on a distillation
------------------------
- If BBPSSW is the only scheme, all states are Werner states, and its own formula is used. It grows
  with both fidelities above 1/2.
- EPL takes two fresh single-click pairs, and waiting only lowers its result. It thus counts as one
  generation with the slots of both.
- DEJMPS gives at most M1 M2 / (M1 M2 + (1 - M1)(1 - M2)) for heights of 1/2 or more.

The bound on DEJMPS follows in four steps:

1. DEJMPS groups the four Bell states into two parities, and succeeds if those of its inputs agree.
   Take one parity, and let p >= q be an input's probabilities of its two states. The success
   probability is then N = (p1 + q1)(p2 + q2) + (1 - p1 - q1)(1 - p2 - q2).
2. The larger of the two output probabilities that come from this parity is (p1 p2 + q1 q2) / N.
3. Numerator and denominator are linear in each q. The quotient is therefore monotone in each q,
   and greatest at an end of its range: q = 0 or q = 1 - p.
4. With E = p1 p2 + (1 - p1)(1 - p2), the four cases give p1 p2 / E, p1, p2 and E. For p1 and p2
   from 1/2 on, the first is the largest. It grows with both, and they are at most M1 and M2.

By the same quotient, a pair of height 1/2 or less improves no other pair, and two of them give no
height above 1/2. They are therefore ignored for a target above 1/2. For a target up to 1/2, the
bound is one generation of the shortest setting on each side.
"""

from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING
from planner.models.entanglement_scheduling.protocols.routes import neighbours, shortest_paths

MAX_SLOTS = 4096
"""Size of the dynamic program; larger requirements are truncated, which keeps the bound valid."""
FIRST_SIZE = 64
"""Size with which the program of a cut vertex begins, since its time is quadratic in the size."""

FreshPairs = tuple[tuple[int, float], ...]
"""(slots, fidelity) of the elementary pairs on one side of a node."""


class Sides(NamedTuple):
    """The links at a cut vertex."""

    towards_source: tuple[int, ...]
    towards_target: tuple[int, ...]
    """All links that do not lead to the source's side."""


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
        Slots by node, for both ends and every cut vertex; empty if the ends are not connected. An
        entry is `MAX_SLOTS` if the fidelity takes more slots than that, or cannot be reached.

    """
    target_fidelity = min_fidelity - ROUNDING
    schemes = tuple(sorted(schemes))  # They are part of the caches' keys.

    slots: dict[int, int] = {}
    for node, links in end_links(network, source, target).items():
        pairs = _fresh_pairs(network, links, schemes)
        slots[node] = _slots_at_end(pairs, schemes, target_fidelity)

    for node, sides in cut_sides(network, source, target).items():
        left = _fresh_pairs(network, sides.towards_source, schemes)
        right = _fresh_pairs(network, sides.towards_target, schemes)
        slots[node] = _slots_at_cut(left, right, schemes, target_fidelity, FIRST_SIZE)
    return slots


def _fresh_pairs(network: Network, links: tuple[int, ...], schemes: tuple[str, ...]) -> FreshPairs:
    """Return the pairs that some links generate, and the EPL distillations of two such pairs."""
    settings = [setting for link in links for setting in network.settings[link]]
    pairs = {(setting.slots, setting.fidelity) for setting in settings}
    if "epl" in schemes:
        # Only single-click settings have a bright-state population, `bright`.
        single_click = {setting for setting in settings if setting.bright is not None}
        pairs |= {_epl(first, second) for first in single_click for second in single_click}
    return tuple(sorted(pairs))


def _epl(first: LinkSetting, second: LinkSetting) -> tuple[int, float]:
    """Return the slots and the fidelity of an EPL distillation of two fresh pairs."""
    state, _ = physics.epl(
        physics.bright_pair(first.fidelity, first.bright or 0.0),
        physics.bright_pair(second.fidelity, second.bright or 0.0),
    )
    return first.slots + second.slots, state[0]


@lru_cache(maxsize=4096)
def _slots_at_end(pairs: FreshPairs, schemes: tuple[str, ...], target: float) -> int:
    """Return the least u with B(u) >= target."""
    if target <= 0.5:
        return min((slots for slots, _ in pairs), default=MAX_SLOTS)
    return _first_reach(_end_heights(pairs, schemes, target, MAX_SLOTS), target)


@lru_cache(maxsize=4096)
def _slots_at_cut(
    left: FreshPairs, right: FreshPairs, schemes: tuple[str, ...], target: float, size: int
) -> int:
    """Return the least u with X(u) >= target, enlarging the table of `size` slots as needed."""
    if target <= 0.5:
        return _slots_at_end(left, schemes, target) + _slots_at_end(right, schemes, target)

    # The swap lowers the height, so the tables of both sides must go beyond `target`.
    left_height = _end_heights(left, schemes, target=1.0, size=size)
    right_height = _end_heights(right, schemes, target=1.0, size=size)
    useful_right = _useful_slots(right_height)

    # swapped[u] is the greatest height of one swap at the node, of pairs that take u slots in all.
    swapped = np.zeros(size + 1)
    for left_slots in _useful_slots(left_height).tolist():
        right_slots = useful_right[useful_right + left_slots <= size]
        heights = _swap_bound(float(left_height[left_slots]), right_height[right_slots], schemes)
        np.maximum.at(swapped, right_slots + left_slots, heights)

    # A table that misses the target gives `MAX_SLOTS`, so the recursion ends at that size.
    slots = _first_reach(_close_under_distillation(swapped, schemes, target), target)
    if slots <= size:
        return slots
    return _slots_at_cut(left, right, schemes, target, 4 * size)


def _useful_slots(height: FloatArray) -> IntArray:
    """Return the u at which a table of heights rises to a value above 1/2."""
    return np.flatnonzero((np.diff(height, prepend=0.0) > 0) & (height > 0.5))


def _first_reach(height: FloatArray, target: float) -> int:
    """Return the least u with height[u] >= target, or `MAX_SLOTS` if there is none."""
    reached = np.flatnonzero(height >= target)
    return int(reached[0]) if reached.size else MAX_SLOTS


@lru_cache(maxsize=4096)
def _end_heights(
    pairs: FreshPairs, schemes: tuple[str, ...], target: float, size: int
) -> FloatArray:
    """Return B(u) for u up to `size`; it is exact until it reaches `target`."""
    fresh = np.zeros(size + 1)
    for slots, fidelity in pairs:
        if slots <= size:
            fresh[slots] = max(fresh[slots], fidelity)

    height = _close_under_distillation(fresh, schemes, target)
    height.setflags(write=False)  # The cache shares it between callers.
    return height


def _close_under_distillation(
    undistilled: FloatArray, schemes: tuple[str, ...], target: float
) -> FloatArray:
    """Return for each u the greatest height that distillation reaches within u slots.

    `undistilled[u]` is the height of an input pair that takes u slots, or 0 if there is none. The
    computation stops once it reaches `target`.
    """
    # The formula of BBPSSW needs Werner states, which the other two schemes do not produce.
    distil = _dejmps_bound if "dejmps" in schemes or "epl" in schemes else _bbpssw
    height = np.maximum.accumulate(undistilled)
    entangled = np.flatnonzero(height > 0.5)
    if not entangled.size:
        return height

    # `cheapest` is the least u with a height above 1/2, and so the least that an input takes.
    # `last_rise` is the greatest u known so far at which the height rises.
    cheapest = int(entangled[0])
    last_rise = int(np.flatnonzero(np.diff(height, prepend=0.0)).max())
    for slots in range(2 * cheapest, len(height)):
        height[slots] = max(height[slots], height[slots - 1])

        # Try every split slots = u1 + u2 with cheapest <= u1 <= u2. `smaller` has the heights at
        # rising u1, and `larger` those at the matching, falling u2.
        smaller = height[cheapest : slots // 2 + 1]
        larger = height[slots - cheapest : slots - slots // 2 - 1 : -1]
        distilled = float(distil(smaller, larger).max())
        if distilled > height[slots] + ROUNDING:
            height[slots] = distilled
            last_rise = slots

        # No input gains from more than `last_rise` slots. Beyond twice that number, every useful
        # pair of inputs has therefore been tried.
        if height[slots] >= target or slots > 2 * last_rise:
            height[slots:] = np.maximum(height[slots:], height[slots])
            break
    return height


def _bbpssw(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return the fidelities after BBPSSW distillation of Werner states with these fidelities."""
    # b and c are the probabilities of each of the three wrong Bell states, in the two inputs.
    # The denominator is the success probability, (first + b)(second + c) + (2 b)(2 c), expanded.
    b, c = (1 - first) / 3, (1 - second) / 3
    return np.asarray(
        (first * second + b * c) / (first * second + first * c + second * b + 5 * b * c)
    )


def _dejmps_bound(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return upper bounds on the heights after DEJMPS distillation of pairs with these heights."""
    both = first * second
    return np.asarray(both / (both + (1 - first) * (1 - second)))


def _swap_bound(first: float, second: FloatArray, schemes: tuple[str, ...]) -> FloatArray:
    """Return upper bounds on the heights after swaps of pairs with these heights."""
    # Two errors cancel if they are equal, which for Werner states has the probability 1/3.
    both_wrong = (1 - first) * (1 - second)
    are_werner_states = set(schemes) <= {"bbpssw"}
    cancelling = both_wrong / 3 if are_werner_states else both_wrong
    return np.asarray(first * second + cancelling)


def end_links(network: Network, source: int, target: int) -> dict[int, tuple[int, ...]]:
    """Return the links at source and target that lead to the other one; empty if none does."""
    if not shortest_paths(network, source, target, 1):
        return {}
    return {
        node: _links_into(network, node, _reachable(network, other, without=node))
        for node, other in ((source, target), (target, source))
    }


def cut_sides(network: Network, source: int, target: int) -> dict[int, Sides]:
    """Return the nodes that separate source and target, with their links towards each of them."""
    paths = shortest_paths(network, source, target, 1)
    if not paths:
        return {}

    # A cut vertex lies on every path, so it suffices to test the inner nodes of one.
    sides = {}
    for node in nodes_on(network, list(paths[0]), source)[1:-1]:
        source_side = _reachable(network, source, without=node)
        if target not in source_side:
            adjacency = neighbours(network)[node]
            sides[node] = Sides(
                towards_source=_links_into(network, node, source_side),
                towards_target=tuple(link for other, link in adjacency if other not in source_side),
            )
    return sides


def _links_into(network: Network, node: int, others: set[int]) -> tuple[int, ...]:
    return tuple(link for other, link in neighbours(network)[node] if other in others)


def _reachable(network: Network, start: int, without: int) -> set[int]:
    """Return the nodes that are connected to `start` when one node is removed."""
    adjacency = neighbours(network)
    reached = {start}
    stack = [start]
    while stack:
        for other, _ in adjacency[stack.pop()]:
            if other != without and other not in reached:
                reached.add(other)
                stack.append(other)
    return reached
