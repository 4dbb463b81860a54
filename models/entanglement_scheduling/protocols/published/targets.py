"""Fidelity targets for swapping, entanglement pumping and nested BBPSSW distillation.

Pumping distils a pair with one fresh pair after another; each distillation is a round. Nesting
distils two equal pairs, then two such results, and so on; each doubling is a level. Neither helps
pairs of fidelity 1/2 or less.

A state is a tuple of the weights of the four Bell states, and entry 0 is its fidelity. All states
are Werner states, so the fidelity determines them. `physics.bbpssw` distils two states, and returns
the new state and the probability of success. The formulas follow arXiv 2111.13124 and its code.
"""

import math
from functools import lru_cache

from planner.models.entanglement_scheduling.protocols import physics

TARGET_PRECISION = 1e-5
"""Tolerance of the bisection for a fidelity target."""


@lru_cache(maxsize=65536)
def pump_rounds(fidelity: float, target: float) -> int | None:
    """Return the rounds of pumping that take pairs of a fidelity to a target; `None` if none do."""
    if fidelity <= 0.5:
        return None

    fresh = pumped = physics.werner(fidelity)
    reached = fidelity
    rounds = 0
    while reached < target:
        pumped, _ = physics.bbpssw(pumped, fresh)
        if pumped[0] <= reached:  # Pumping has reached its fixed point, below the target.
            return None
        reached = pumped[0]
        rounds += 1
    return rounds


@lru_cache(maxsize=65536)
def target_before(rounds: int, target: float) -> float | None:
    """Return a fidelity from which exactly `rounds` pumpings reach the target, `None` if none."""
    if rounds == 0:
        return target

    # Bisection: a higher fidelity needs fewer rounds. From `low`, pumping only approaches the
    # target, and from `high` it needs no round.
    low, high = _pumped_from(target), target
    while abs(high - low) > TARGET_PRECISION:
        middle = (high + low) / 2
        needed = pump_rounds(middle, target)
        if needed == rounds:
            return middle
        if needed is not None and needed < rounds:
            high = middle
        else:
            low = middle
    return None


def nest_levels(fidelity: float, target: float, max_levels: int) -> int | None:
    """Return the levels of nested distillation that reach a target; `None` above the limit."""
    if fidelity <= 0.5:
        return None

    state = physics.werner(fidelity)
    for levels in range(max_levels + 1):
        if state[0] >= target:
            return levels
        state, _ = physics.bbpssw(state, state)
    return None


def generation_rounds(pairs: int, parallel: int, qubits: int) -> int:
    """Return how many batches of generation it takes to make `pairs` fresh pairs for nesting.

    In a batch, up to `parallel` communication qubits generate one pair each.

    Two pairs of the same level are distilled at once, like a carry in a binary counter. After k
    generations, popcount(k) of the node's `qubits` therefore hold pairs that wait for a partner,
    and only the others can generate.
    """
    batches = generated = 0
    while generated < pairs:
        generated += max(1, min(parallel, qubits - generated.bit_count()))
        batches += 1
    return batches


# The next two functions keep the floating-point order of the published code, so that the same
# protocols are chosen. A protocol ties in exact arithmetic with its mirror image, which runs from
# the other end of the chain, so the last bit of the computed fidelity decides between them.


def fidelity_after_swap(first: float, second: float) -> float:
    """Return the fidelity of a swap of Werner states."""
    return (4 / 3) * first * second - (1 / 3) * first - (1 / 3) * second + (1 / 3)


def fidelity_before_swap(target: float) -> float:
    """Return the fidelity that two equal pairs need to give `target` when swapped."""
    # The larger root of a F^2 + b F + c = 0, which is `fidelity_after_swap(F, F) = target`.
    a, b, c = 4 / 3, -2 / 3, (1 / 3) - target
    return (-b + math.sqrt(max(0.0, b**2 - 4 * a * c))) / (2 * a)


def _pumped_from(target: float) -> float:
    """Return the fidelity of fresh pairs for which `target` is the fixed point of pumping."""
    # BBPSSW turns the fidelities T and F into (10 T F - T - F + 1) / (8 T F - 2 T - 2 F + 5).
    # Setting this equal to T gives an equation that is linear in F.
    return (2 * target * target - 6 * target + 1) / (8 * target * target - 12 * target + 1)
