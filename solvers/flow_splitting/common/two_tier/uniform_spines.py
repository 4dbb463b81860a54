"""Detects rank-one link rates: rate[leaf, spine] = speed of the leaf * speed of the spine.

Every leaf then sees the same spines up to a factor, which the closed-form constructions need. The
failure of a whole spine keeps this property, and that of a single link destroys it.
"""

from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.arrays import Fabric

RATE_TOLERANCE = 1e-12
"""Relative difference up to which two rates are equal."""


@dataclass(frozen=True, eq=False)
class UniformSpines:
    """Rates of the form up[i, k] = up_scale[i] rate[k] and down[k, j] = down_scale[j] rate[k].

    The form must hold for the leaves i that send and the leaves j that receive. A slot k is a spine
    with one of its parallel links (lanes), the same one up and down: k = spine * lanes + lane.
    """

    slot: IntArray
    """The slots whose links are up."""
    rate: FloatArray
    """Rate of each of these slots at the first leaf that sends."""
    up_scale: FloatArray
    """Speed[leaf] upwards relative to the first leaf; 1 for leaves that do not send."""
    down_scale: FloatArray
    """Speed[leaf] downwards relative to the first leaf; 1 for leaves that do not receive."""

    @property
    def has_one_speed(self) -> bool:
        """Whether all slots are equally fast."""
        return bool((np.abs(self.rate - self.rate[0]) <= RATE_TOLERANCE * self.rate[0]).all())

    @property
    def has_equal_leaves(self) -> bool:
        """Whether all leaves are equally fast, upwards and downwards."""
        scales = np.concatenate([self.up_scale, self.down_scale])
        return bool((np.abs(scales - 1) <= RATE_TOLERANCE).all())


def find_uniform_spines(
    fabric: Fabric, sends: NDArray[np.bool_], receives: NDArray[np.bool_]
) -> UniformSpines | None:
    """Return the factorisation of the rates, or `None` if there is none.

    `sends` and `receives` mark the leaves with traffic in each direction; neither is empty.
    """
    up, down = (rates.reshape(fabric.leaves, -1) for rates in (fabric.up, fabric.down))

    # The uplinks of the first sending leaf give the speed of each slot.
    reference = up[int(np.flatnonzero(sends)[0])]
    slot = np.flatnonzero(reference)
    if not len(slot):
        return None

    # One slot gives the speed of each leaf. All other slots must agree with it.
    scales = []
    for rates, is_active in ((up, sends), (down, receives)):
        relative_rate = rates[:, slot[0]] / reference[slot[0]]
        scale = np.where(is_active, relative_rate, 1.0)
        expected = scale[:, None] * reference
        differs = np.abs(rates - expected) > RATE_TOLERANCE * expected
        if (scale <= 0).any() or differs[is_active].any():
            return None
        scales.append(scale)

    up_scale, down_scale = scales
    return UniformSpines(slot=slot, rate=reference[slot], up_scale=up_scale, down_scale=down_scale)
