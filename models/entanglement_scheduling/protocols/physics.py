"""Entanglement swapping, distillation and depolarising noise on Bell-diagonal states.

A state is the vector (a, b, c, d) of the probabilities of Phi+, Phi-, Psi+ and Psi-. Its fidelity
is F = a. The two bits of an index are the bit flip and the phase flip that separate its Bell state
from Phi+. Werner states are the vectors (F, e, e, e) with e = (1 - F) / 3, and have the Werner
parameter w = (4 F - 1) / 3.

Single-click generation gives pairs that are not Bell-diagonal: with the probability `bright`, both
qubits are in the bright state |1>. EPL distillation removes this error, so its inputs have their
own form, `BrightPair`.

Waiting times are in units of the depolarising time T of the qubit's memory: after the time t, the
qubit is intact with probability exp(-t), and otherwise fully mixed.
"""

import math
from collections.abc import Callable

Bell = tuple[float, float, float, float]
"""Probabilities of Phi+, Phi-, Psi+ and Psi-; their sum is 1."""
BrightPair = tuple[float, float, float, float, float]
"""A single-click pair: the populations of |00>, |01>, |10> and |11>, and the real coherence between
|01> and |10>."""
ROUNDING = 1e-12
"""Tolerance for rounding errors in a fidelity."""


def werner(fidelity: float) -> Bell:
    """Return the Werner state of a fidelity in [0, 1]."""
    rest = (1.0 - fidelity) / 3.0
    return (fidelity, rest, rest, rest)


def werner_parameter(fidelity: float) -> float:
    """Return the Werner parameter w = (4 F - 1) / 3, in [-1/3, 1]."""
    return (4.0 * fidelity - 1.0) / 3.0


def fidelity(parameter: float) -> float:
    """Return F = (1 + 3 w) / 4 of a Werner parameter in [-1/3, 1]."""
    return (1.0 + 3.0 * parameter) / 4.0


def swap(x: Bell, y: Bell) -> Bell:
    """Return the state after a swap, in which the Pauli errors of both pairs compose.

    Entry k is the sum of x[i] y[j] over all i XOR j = k. For Werner states, w = w_x w_y.
    """
    a1, b1, c1, d1 = x
    a2, b2, c2, d2 = y
    return (
        a1 * a2 + b1 * b2 + c1 * c2 + d1 * d2,
        a1 * b2 + b1 * a2 + c1 * d2 + d1 * c2,
        a1 * c2 + c1 * a2 + b1 * d2 + d1 * b2,
        a1 * d2 + d1 * a2 + b1 * c2 + c1 * b2,
    )


def bbpssw(x: Bell, y: Bell) -> tuple[Bell, float]:
    """Return the state and the success probability of BBPSSW distillation of two pairs.

    Both inputs and the result are twirled to Werner states of the same fidelity (Bennett et al.,
    Phys. Rev. Lett. 76, 722, 1996).
    """
    f1, f2 = x[0], y[0]
    e1, e2 = (1.0 - f1) / 3.0, (1.0 - f2) / 3.0
    # It succeeds if neither pair has a bit flip, (f1 + e1)(f2 + e2), or both have one, 4 e1 e2.
    success = f1 * f2 + f1 * e2 + f2 * e1 + 5.0 * e1 * e2
    return werner((f1 * f2 + e1 * e2) / success), success


def dejmps(x: Bell, y: Bell) -> tuple[Bell, float]:
    """Return the state and the success probability of DEJMPS distillation, which needs no twirl.

    It succeeds if both pairs are in {Phi+, Psi-}, or both in {Phi-, Psi+} (Deutsch et al., Phys.
    Rev. Lett. 77, 2818, 1996). If they never are, success probability and fidelity are zero.
    """
    a1, b1, c1, d1 = x
    a2, b2, c2, d2 = y
    success = (a1 + d1) * (a2 + d2) + (b1 + c1) * (b2 + c2)
    if success <= 0.0:
        return werner(0.0), 0.0

    state = (
        (a1 * a2 + d1 * d2) / success,
        (a1 * d2 + d1 * a2) / success,
        (b1 * b2 + c1 * c2) / success,
        (b1 * c2 + c1 * b2) / success,
    )
    return state, success


def bright_pair(fidelity: float, bright: float) -> BrightPair:
    """Return a fresh single-click pair of bright-state population `bright` in [0, 1).

    The state mixes a dephased Psi+, of weight 1 - bright, with |11>. Any infidelity that the bright
    state does not explain is attributed to dephasing.
    """
    dark = 1.0 - bright
    # F = dark / 2 + coherence, and a valid state has |coherence| <= dark / 2.
    coherence = min(max(2.0 * fidelity - dark, -dark), dark) / 2.0
    return (0.0, dark / 2.0, dark / 2.0, bright, coherence)


def wait_bright(pair: BrightPair, first: float, second: float) -> BrightPair:
    """Return a single-click pair after its first and second half have waited for these times."""
    p00, p01, p10, p11, coherence = pair

    # If the first half depolarises, it is 0 or 1 with equal probability, whatever the second is.
    first_intact = math.exp(-first)
    mixed = (1.0 - first_intact) / 2.0
    second_is_0, second_is_1 = p00 + p10, p01 + p11
    p00 = first_intact * p00 + mixed * second_is_0
    p10 = first_intact * p10 + mixed * second_is_0
    p01 = first_intact * p01 + mixed * second_is_1
    p11 = first_intact * p11 + mixed * second_is_1

    # The same holds for the second half.
    second_intact = math.exp(-second)
    mixed = (1.0 - second_intact) / 2.0
    first_is_0, first_is_1 = p00 + p01, p10 + p11
    p00 = second_intact * p00 + mixed * first_is_0
    p01 = second_intact * p01 + mixed * first_is_0
    p10 = second_intact * p10 + mixed * first_is_1
    p11 = second_intact * p11 + mixed * first_is_1

    return (p00, p01, p10, p11, first_intact * second_intact * coherence)


def epl(x: BrightPair, y: BrightPair) -> tuple[Bell, float]:
    """Return the state and the success probability of extreme-photon-loss (EPL) distillation.

    Both nodes apply a controlled NOT from the first pair to the second, measure the second, and
    keep the first if both read 1 (Campbell and Benjamin, Phys. Rev. Lett. 101, 130502, 2008). Two
    fresh ideal pairs give a perfect one with probability (1 - bright)^2 / 2. Phase flips with
    probability f on both leave the fidelity (1 - f)^2 + f^2. The result is Bell-diagonal; its Psi+
    is relabelled as Phi+.
    """
    x00, x01, x10, x11, x_coherence = x
    y00, y01, y10, y11, y_coherence = y

    # Both nodes read 1 if the second pair's bits are the opposite of the first pair's.
    p00, p11 = x00 * y11, x11 * y00
    p01, p10 = x01 * y10, x10 * y01
    success = p00 + p11 + p01 + p10
    if success <= 0.0:
        return werner(0.0), 0.0

    # |01> and |10> make up Psi+ and Psi-, which have no bit flip relative to the ideal Psi+. The
    # coherence moves weight between these two. |00> and |11> give the other two states equally.
    unflipped = (p01 + p10) / 2.0
    flipped = (p00 + p11) / 2.0
    coherence = 2.0 * x_coherence * y_coherence  # The weight of Psi+ minus that of Psi-.
    state = (
        (unflipped + coherence / 2.0) / success,
        (unflipped - coherence / 2.0) / success,
        flipped / success,
        flipped / success,
    )
    return state, success


def depolarise(state: Bell, time: float) -> Bell:
    """Return a state after one of its halves has waited for `time` >= 0, in units of T."""
    intact = math.exp(-time)
    mixed = (1.0 - intact) / 4.0
    a, b, c, d = state
    return (intact * a + mixed, intact * b + mixed, intact * c + mixed, intact * d + mixed)


def herald_loss(rate: float, duration: float, decay: float) -> float:
    """Return the effective wait, in units of T, of a pair that arrives before its generation ends.

    A link of `rate` pairs per second has `duration` seconds to generate one pair. The pair is
    *heralded* (reported as made) at an exponentially distributed time t. For the rest of the
    duration, it decays at `decay` per second. The result is -ln E[exp(-decay (duration - t))].

    Let g(x) = (1 - exp(-x)) / x. Given that a pair arrives in time, t has the density
    exp(-rate t) / (duration g(rate duration)). Integrating from 0 to `duration` gives the mean

        exp(-min(rate, decay) duration) g(|rate - decay| duration) / g(rate duration).
    """

    def log_g(x: float) -> float:
        return math.log(-math.expm1(-x) / x) if x > 0 else 0.0

    slower = min(rate, decay) * duration
    difference = abs(rate - decay) * duration
    return max(0.0, slower - log_g(difference) + log_g(rate * duration))


def heralded_bright(
    pair: BrightPair, loss: Callable[[float], float], decays: tuple[float, float]
) -> BrightPair:
    """Return the mean state of a single-click pair at the end of its generation.

    `decays` are the decay rates of its two halves, and `loss` gives the effective wait at a decay
    rate. Both halves wait for the same random time, so they do not depolarise independently.
    """
    # These are probabilities. Both halves stay intact at the sum of their decay rates.
    first_intact, second_intact, both_intact = (
        math.exp(-loss(decay)) for decay in (*decays, sum(decays))
    )

    # Average over which halves have depolarised: none, the second, the first, or both. An infinite
    # wait depolarises a half completely.
    cases = (
        (both_intact, pair),
        (first_intact - both_intact, wait_bright(pair, 0.0, math.inf)),
        (second_intact - both_intact, wait_bright(pair, math.inf, 0.0)),
        (1 - first_intact - second_intact + both_intact, wait_bright(pair, math.inf, math.inf)),
    )
    p00, p01, p10, p11, coherence = (
        sum(probability * state[entry] for probability, state in cases) for entry in range(5)
    )
    return (p00, p01, p10, p11, coherence)


def reaches(fidelity: float, target: float) -> bool:
    """Return whether a fidelity reaches a target, up to rounding error."""
    return fidelity >= target - ROUNDING
