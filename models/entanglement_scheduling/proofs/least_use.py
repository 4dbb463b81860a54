"""Lower bound on the communication-qubit time of any protocol at end nodes and cut vertices.

A protocol makes an entangled pair between a source and a target by generations on links, swaps and
distillations. A generation occupies a communication qubit at both its nodes for some time slots,
and a higher fidelity takes slower settings or more pairs. Whatever its route, a protocol needs the
source, the target, and each cut vertex: a node whose removal separates them. For each such node v,
a dynamic program computes the best quality that u slots of its communication qubits can give. The
bound is the least u that reaches the required fidelity.

Quality is measured by the height of a pair, the largest of its four Bell probabilities. The height
is at least the fidelity, and equals it for fresh pairs, which are Werner states. `_end_heights` is
the dynamic program for an end node, and `_cut_heights` the one for a cut vertex.
"""

from functools import lru_cache
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.chain import nodes_on
from planner.models.entanglement_scheduling.protocols.paths import neighbours, shortest_paths
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING

MAX_SLOTS = 4096
"""Size of the dynamic program; larger requirements are truncated, which keeps the bound valid."""
FIRST_SIZE = 64
"""Size with which the program of a cut vertex begins, since its time is quadratic in the size."""
SEPARABLE = 0.5
"""A pair up to this height is not entangled, and improves no other pair in a distillation."""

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
        Distillation schemes that protocols may use, among `bbpssw`, `dejmps` and `epl`.

    Returns
    -------
    dict
        Slots by node, for both ends and every cut vertex; empty if the ends are not connected. An
        entry is `MAX_SLOTS` if the fidelity takes more slots than that, or cannot be reached.

    """
    min_height = min_fidelity - ROUNDING
    schemes = tuple(sorted(schemes))  # They are part of the caches' keys.

    slots: dict[int, int] = {}
    for node, links in end_links(network, source, target).items():
        pairs = _fresh_pairs(network, links, schemes)
        slots[node] = _slots_at_end(pairs, schemes, min_height)

    for node, sides in cut_sides(network, source, target).items():
        left = _fresh_pairs(network, sides.towards_source, schemes)
        right = _fresh_pairs(network, sides.towards_target, schemes)
        slots[node] = _slots_at_cut(left, right, schemes, min_height, FIRST_SIZE)
    return slots


def _fresh_pairs(network: Network, links: tuple[int, ...], schemes: tuple[str, ...]) -> FreshPairs:
    """Return the pairs that some links generate, and the EPL distillations of two such pairs.

    EPL takes two fresh single-click pairs, and waiting only lowers its result. It thus counts as
    one generation with the slots of both.
    """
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
def _slots_at_end(pairs: FreshPairs, schemes: tuple[str, ...], min_height: float) -> int:
    """Return the fewest slots of an end node that can give `min_height`."""
    if min_height <= SEPARABLE:  # Any protocol needs at least one generation.
        return min((slots for slots, _ in pairs), default=MAX_SLOTS)
    return _first_reach(_end_heights(pairs, schemes, min_height, MAX_SLOTS), min_height)


@lru_cache(maxsize=4096)
def _slots_at_cut(
    left: FreshPairs, right: FreshPairs, schemes: tuple[str, ...], min_height: float, size: int
) -> int:
    """Return the fewest slots of a cut vertex that can give `min_height`, trying `size` first."""
    if min_height <= SEPARABLE:  # Any protocol needs at least one generation on each side.
        return _slots_at_end(left, schemes, min_height) + _slots_at_end(right, schemes, min_height)

    # A table that misses the height gives `MAX_SLOTS`, so the recursion ends at that size.
    slots = _first_reach(_cut_heights(left, right, schemes, min_height, size), min_height)
    if slots <= size:
        return slots
    return _slots_at_cut(left, right, schemes, min_height, 4 * size)


def _first_reach(height: FloatArray, min_height: float) -> int:
    """Return the least u with height[u] >= min_height, or `MAX_SLOTS` if there is none."""
    reached = np.flatnonzero(height >= min_height)
    return int(reached[0]) if reached.size else MAX_SLOTS


@lru_cache(maxsize=4096)
def _end_heights(
    pairs: FreshPairs, schemes: tuple[str, ...], stop_at: float, size: int
) -> FloatArray:
    """Return for u = 0 ... `size` the greatest height of a pair at a node, within u of its slots.

    The pair results from four kinds of step:

    1. A generation on a link at the node takes at least the slots of its setting.
    2. A distillation of two pairs takes the slots of both, and may raise the height.
    3. A swap at another node saves no slots. Each probability of the result is an average of those
       of either input, so the height does not rise.
    4. Waiting mixes the four probabilities, and lowers the height.

    So only generations and distillations count. The table is exact until it reaches `stop_at`.
    """
    fresh = np.zeros(size + 1)
    for slots, fidelity in pairs:
        if slots <= size:
            fresh[slots] = max(fresh[slots], fidelity)

    height = _close_under_distillation(fresh, schemes, stop_at)
    height.setflags(write=False)  # The cache shares it between callers.
    return height


def _cut_heights(
    left: FreshPairs, right: FreshPairs, schemes: tuple[str, ...], stop_at: float, size: int
) -> FloatArray:
    """Return for u = 0 ... `size` the greatest height of a pair across a cut vertex, in u slots.

    As at an end node, waiting and swaps at other nodes gain nothing. That leaves three steps:

    1. The vertex makes a pair with each of its two sides, as an end node would.
    2. It swaps the two, which gives a pair across it and takes the slots of both.
    3. Such pairs are distilled.

    The table is exact until it reaches `stop_at`.
    """
    # Step 1. The swap lowers the height, so these tables must not stop early.
    left_height = _end_heights(left, schemes, stop_at=1.0, size=size)
    right_height = _end_heights(right, schemes, stop_at=1.0, size=size)

    # Step 2.
    swapped = np.zeros(size + 1)
    useful_right = _useful_slots(right_height)
    for left_slots in _useful_slots(left_height).tolist():
        right_slots = useful_right[useful_right + left_slots <= size]
        heights = _swap_bound(float(left_height[left_slots]), right_height[right_slots], schemes)
        np.maximum.at(swapped, right_slots + left_slots, heights)

    # Step 3.
    return _close_under_distillation(swapped, schemes, stop_at)


def _useful_slots(height: FloatArray) -> IntArray:
    """Return the u at which a table of heights rises to a value above `SEPARABLE`."""
    return np.flatnonzero((np.diff(height, prepend=0.0) > 0) & (height > SEPARABLE))


def _close_under_distillation(
    undistilled: FloatArray, schemes: tuple[str, ...], stop_at: float
) -> FloatArray:
    """Return for each u the greatest height that distillation reaches within u slots.

    `undistilled[u]` is the height of an input pair that takes u slots, or 0 if there is none. The
    computation ends once it reaches the height `stop_at`.
    """
    # The formula of BBPSSW needs Werner states, which the other two schemes do not produce.
    distil = _dejmps_bound if "dejmps" in schemes or "epl" in schemes else _bbpssw
    height = np.maximum.accumulate(undistilled)
    entangled = np.flatnonzero(height > SEPARABLE)
    if not entangled.size:
        return height

    min_input_slots = int(entangled[0])
    last_rise = int(np.flatnonzero(np.diff(height, prepend=0.0)).max())  # The last u that gains.
    for slots in range(2 * min_input_slots, len(height)):
        height[slots] = max(height[slots], height[slots - 1])

        # Try every division of the slots between two inputs. For 9 slots and inputs of at least 3,
        # `cheaper` has the heights at 3 and 4 slots, and `dearer` those at 6 and 5.
        half = slots // 2
        cheaper = height[min_input_slots : half + 1]
        dearer = height[slots - min_input_slots : slots - half - 1 : -1]
        distilled = float(distil(cheaper, dearer).max())
        if distilled > height[slots] + ROUNDING:
            height[slots] = distilled
            last_rise = slots

        # No input gains from more than `last_rise` slots, so no two gain from more than twice that.
        has_tried_all_inputs = slots > 2 * last_rise
        if height[slots] >= stop_at or has_tried_all_inputs:
            height[slots:] = np.maximum(height[slots:], height[slots])
            break
    return height


def _bbpssw(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return the fidelities after BBPSSW distillation of Werner states with these fidelities.

    The result grows with both fidelities above 1/2, so the best inputs give the best output.
    """
    # b and c are the probabilities of each of the three wrong Bell states, in the two inputs.
    # The denominator is the success probability, (first + b)(second + c) + (2 b)(2 c), expanded.
    b, c = (1 - first) / 3, (1 - second) / 3
    return np.asarray(
        (first * second + b * c) / (first * second + first * c + second * b + 5 * b * c)
    )


def _dejmps_bound(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return upper bounds on the heights after DEJMPS distillation of pairs with these heights.

    The bound is f(x, y) = x y / (x y + (1 - x)(1 - y)). For example, f(0.8, 0.8) = 0.64 / 0.68.

    1. DEJMPS divides the four Bell states into two groups of two, and succeeds if both inputs are
       in the same group. Take one group, and let p >= q be an input's probabilities of its states.
    2. The success probability is N = (p1 + q1)(p2 + q2) + (1 - p1 - q1)(1 - p2 - q2).
    3. The larger of the two output probabilities from this group is (p1 p2 + q1 q2) / N.
    4. Numerator and denominator are linear in each q. The quotient is therefore greatest at an end
       of the range of each, q = 0 or q = 1 - p, which leaves four cases:

           q1 = 0,      q2 = 0:       f(p1, p2)
           q1 = 0,      q2 = 1 - p2:  p2
           q1 = 1 - p1, q2 = 0:       p1
           q1 = 1 - p1, q2 = 1 - p2:  p1 p2 + (1 - p1)(1 - p2)

    5. For p1 and p2 from 1/2 on, the first case is the largest. It grows with p1 and p2, which are
       at most the heights of the inputs.
    """
    both = first * second
    return np.asarray(both / (both + (1 - first) * (1 - second)))


def _swap_bound(first: float, second: FloatArray, schemes: tuple[str, ...]) -> FloatArray:
    """Return upper bounds on the heights after swaps of pairs with these heights."""
    # The result is right if both inputs are, or if both have the same error. Werner states have
    # three equally likely errors; in other states the errors may always be the same.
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
