"""SplitMix64, a hash function and counter-based generator of random bits.

Any part of its sequence can be computed by itself. Stored results are verified with these bits, so
they must never change.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray


def mixed(values: NDArray[Any]) -> NDArray[np.uint64]:
    """Return a hash of each value: the finaliser of SplitMix64 (Steele, Lea and Flood 2014)."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB)):
        values = (values ^ (values >> np.uint64(shift))) * np.uint64(factor)
    return np.asarray(values ^ (values >> np.uint64(31)), dtype=np.uint64)


def random_bits(first: int, count: int) -> IntArray:
    """Return the top 62 bits of `count` outputs of SplitMix64, after skipping the `first` ones.

    NumPy's generators are not used, because their streams may change between releases.
    """
    counter = np.arange(first + 1, first + count + 1, dtype=np.uint64)
    return (mixed(counter * np.uint64(0x9E3779B97F4A7C15)) >> np.uint64(2)).view(np.int64)
