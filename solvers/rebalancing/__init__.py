"""Expert placement for the peak load of each step, on plain arrays.

Serving engines import this package into their own environment, so it may import numpy only.
"""

import numpy as np
from numpy.typing import NDArray

FloatArray = NDArray[np.float64]
IntArray = NDArray[np.int64]
BoolArray = NDArray[np.bool_]
Singles = NDArray[np.float32]
