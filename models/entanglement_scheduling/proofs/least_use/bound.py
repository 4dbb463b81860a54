"""Lower bound on the communication-qubit time of any protocol at end nodes and cut vertices.

A protocol makes an entangled pair between a source and a target by generations on links, swaps and
distillations. A generation occupies a communication qubit at both its nodes for some time slots,
and a higher fidelity takes slower settings or more pairs. Whatever its route, a protocol needs the
source, the target, and each cut vertex: a node whose removal separates them. For each such node v,
a dynamic program computes the best quality that u slots of its communication qubits can give. The
bound is the least u that reaches the required fidelity.

Quality is measured by the height of a pair, the largest of its four Bell probabilities. The height
is at least the fidelity. `end_heights` is the dynamic program for an end node, and `cut_heights`
the one for a cut vertex. Pairs up to the height `SEPARABLE` are not entangled.
"""

from functools import lru_cache

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.input.link_settings import LinkSetting
from planner.models.entanglement_scheduling.proofs.least_use.cut_vertices import (
    cut_sides,
    end_links,
)
from planner.models.entanglement_scheduling.proofs.least_use.heights import (
    SEPARABLE,
    FreshPairs,
    cut_heights,
    end_heights,
)
from planner.models.entanglement_scheduling.protocols import physics
from planner.models.entanglement_scheduling.protocols.physics import ROUNDING

MAX_SLOTS = 4096
"""Size of the dynamic program; larger requirements are truncated, which keeps the bound valid."""
FIRST_SIZE = 64
"""Size with which the program of a cut vertex begins, since its time is quadratic in the size."""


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
    # Only the links that lead to the other end count, here and on each side of a cut vertex.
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

    Each pair is a tuple (slots, fidelity), and comes from a *setting*, an operating point of a
    link. Extreme-photon-loss (EPL) distillation takes two fresh single-click pairs, and waiting
    only lowers its result. It thus counts as one generation with the slots of both.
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
    fidelity = state[0]  # The first of the four Bell probabilities.
    return first.slots + second.slots, fidelity


@lru_cache(maxsize=4096)
def _slots_at_end(pairs: FreshPairs, schemes: tuple[str, ...], min_height: float) -> int:
    """Return the fewest slots of an end node that can give `min_height`."""
    if min_height <= SEPARABLE:  # Any protocol needs at least one generation.
        return min((slots for slots, _ in pairs), default=MAX_SLOTS)
    return _first_reach(end_heights(pairs, schemes, min_height, MAX_SLOTS), min_height)


@lru_cache(maxsize=4096)
def _slots_at_cut(
    left: FreshPairs, right: FreshPairs, schemes: tuple[str, ...], min_height: float, size: int
) -> int:
    """Return the fewest slots of a cut vertex that can give `min_height`, trying `size` first."""
    if min_height <= SEPARABLE:  # Any protocol needs at least one generation on each side.
        return _slots_at_end(left, schemes, min_height) + _slots_at_end(right, schemes, min_height)

    # The table covers up to `size` slots. If it misses the height, `slots` is `MAX_SLOTS`, and a
    # larger table is tried. The recursion thus ends when `size` reaches `MAX_SLOTS`.
    slots = _first_reach(cut_heights(left, right, schemes, min_height, size), min_height)
    if slots <= size:
        return slots
    return _slots_at_cut(left, right, schemes, min_height, 4 * size)


def _first_reach(height: FloatArray, min_height: float) -> int:
    """Return the least u with height[u] >= min_height, or `MAX_SLOTS` if there is none."""
    reached = np.flatnonzero(height >= min_height)
    return int(reached[0]) if reached.size else MAX_SLOTS
