"""Swaps and distillations of many Bell-diagonal states at once, by the formulas of `physics`.

A state is a row of the probabilities of the Bell states Phi+, Phi-, Psi+ and Psi-. Its first entry
is the fidelity. In a Werner state, the other three entries are equal. Each operation combines row r
of its first argument with row r of its second.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.protocols.tree import Scheme

FIDELITY = 0
"""The column of a state that holds its fidelity."""
_FLIPS = np.array([[0, 1, 2, 3], [1, 0, 3, 2], [2, 3, 0, 1], [3, 2, 1, 0]])
"""Entry [k, i] is k XOR i: the Pauli error that turns Bell state i into k."""


def swap_states(x: FloatArray, y: FloatArray) -> FloatArray:
    """Return the swaps of rows of states, (n, 4): entry k is the sum of x[i] y[k XOR i] over i."""
    state: FloatArray = np.einsum("ni,nki->nk", x, y[:, _FLIPS])
    return state


def distil_states(x: FloatArray, y: FloatArray, scheme: Scheme) -> tuple[FloatArray, FloatArray]:
    """Return the states (n, 4) and success probabilities (n,) of distilling rows of states.

    `scheme` is `dejmps` or `bbpssw`. BBPSSW is computed as DEJMPS on Werner states, with the result
    twirled to a Werner state again.
    """
    if scheme == "bbpssw":
        x, y = _werner(x[:, FIDELITY]), _werner(y[:, FIDELITY])

    # DEJMPS succeeds if both pairs have the same parity. With a, b, c, d for the probabilities of
    # Phi+, Phi-, Psi+ and Psi-, a pair is even with a + d, and odd with b + c. The new state lists
    # the products of equal parity, divided by the success.
    a1, b1, c1, d1 = x.T
    a2, b2, c2, d2 = y.T
    even1, even2 = a1 + d1, a2 + d2
    success = even1 * even2 + (1 - even1) * (1 - even2)
    state = np.stack(
        [a1 * a2 + d1 * d2, a1 * d2 + d1 * a2, b1 * b2 + c1 * c2, b1 * c2 + c1 * b2], axis=1
    )
    state /= np.where(success > 0, success, 1.0)[:, None]
    if scheme == "bbpssw":
        state = _werner(state[:, FIDELITY])

    # A pair of fidelity 1/2 or less cannot improve another.
    are_entangled = (a1 > 0.5) & (a2 > 0.5)
    return state, np.where(are_entangled, success, 0.0)


def _werner(fidelity: FloatArray) -> FloatArray:
    """Return the Werner states (n, 4) of some fidelities."""
    rest = (1 - fidelity) / 3
    return np.stack([fidelity, rest, rest, rest], axis=1)
