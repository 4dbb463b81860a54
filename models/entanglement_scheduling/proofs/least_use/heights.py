"""Dynamic programs for the best entangled pair that u slots of one node's qubits can give.

A protocol makes a pair by generations on links, swaps and distillations. A generation occupies a
communication qubit at both its nodes for some time slots. The tables here count only the slots at
one node, and bound the quality that any protocol can reach with them.

Quality is measured by the height of a pair, the largest of its four Bell probabilities. The height
is at least the fidelity, and equals it for fresh pairs, which are Werner states.

`end_heights` is for a node at an end of the pair. `cut_heights` is for a cut vertex, which every
route between the ends passes. `schemes` names the allowed distillations: `bbpssw`, `dejmps`, `epl`.
"""

from functools import lru_cache

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING

SEPARABLE = 0.5
"""A pair up to this height is not entangled, and improves no other pair in a distillation."""

FreshPairs = tuple[tuple[int, float], ...]
"""(slots, fidelity) of the elementary pairs on one side of a node."""


@lru_cache(maxsize=4096)
def end_heights(
    pairs: FreshPairs, schemes: tuple[str, ...], stop_at: float, size: int
) -> FloatArray:
    """Return for u = 0 ... `size` the greatest height of a pair at a node, within u of its slots.

    The pair results from four kinds of step:

    1. A generation on a link at the node takes at least the slots of its setting.
    2. A distillation of two pairs takes the slots of both, and may raise the height.
    3. A swap at another node saves no slots. Each probability of the result is an average of those
       of either input, so the height does not rise.
    4. Waiting mixes the four probabilities, and lowers the height.

    So only generations and distillations count. Once the table reaches the height `stop_at`, no
    further distillations are tried, so its later entries may be too low.
    """
    fresh = np.zeros(size + 1)
    for slots, fidelity in pairs:
        if slots <= size:
            fresh[slots] = max(fresh[slots], fidelity)

    height = _close_under_distillation(fresh, schemes, stop_at)
    height.setflags(write=False)  # The cache shares it between callers.
    return height


def cut_heights(
    left: FreshPairs, right: FreshPairs, schemes: tuple[str, ...], stop_at: float, size: int
) -> FloatArray:
    """Return for u = 0 ... `size` the greatest height of a pair across a cut vertex, in u slots.

    As at an end node, waiting and swaps at other nodes gain nothing. That leaves three steps:

    1. The vertex makes a pair with each of its two sides, as an end node would.
    2. It swaps the two, which gives a pair across it and takes the slots of both.
    3. Such pairs are distilled.

    As in `end_heights`, the entries after the first that reaches `stop_at` may be too low.
    """
    # Step 1. The swap lowers the height, so these tables must not stop early.
    left_height = end_heights(left, schemes, stop_at=1.0, size=size)
    right_height = end_heights(right, schemes, stop_at=1.0, size=size)

    # Step 2. `swapped[u]` is the best height over all divisions of u slots between the two sides.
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
        # `cheaper` has the heights at 3 and 4 slots, and `costlier` those at 6 and 5.
        half = slots // 2
        cheaper = height[min_input_slots : half + 1]
        costlier = height[slots - min_input_slots : slots - half - 1 : -1]
        distilled = float(distil(cheaper, costlier).max())
        if distilled > height[slots] + ROUNDING:
            height[slots] = distilled
            last_rise = slots

        # The table is flat after `last_rise`, so the best two inputs take 2 * last_rise slots.
        # Beyond that, every distillation has been tried.
        has_tried_all_inputs = slots > 2 * last_rise
        if height[slots] >= stop_at or has_tried_all_inputs:
            later_heights, reached = height[slots:], height[slots]
            height[slots:] = np.maximum(later_heights, reached)
            break
    return height


def _bbpssw(first: FloatArray, second: FloatArray) -> FloatArray:
    """Return the fidelities after BBPSSW distillation of Werner states with these fidelities.

    The result grows with both fidelities above 1/2, so the best inputs give the best output.
    """
    # Each of the three wrong Bell states has the probability b in `first`, and c in `second`.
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
