"""Local search for the expected per-step peak load of an expert placement, on plain arrays.

- A placement [L, G, c] holds one of E experts in each of c slots of G GPUs in L layers.
- An expert's replicas share its load equally. `models.expert_placement` defines the other terms.

Read `forecast` (the load model), `replicas` (their counts), `chernoff` (the surrogate objective),
`neighbourhood`, `scoring` and `search` (the descent), `rows` (linear limits on it), `groups`,
`limited_search` (all phases under limits on moves), and then `policy` (the entry point), with its
`arguments`.

Serving engines import this package, so it may import numpy only. Their ranks must agree bit for
bit: sorts are stable, operands of BLAS and `einsum` lie on a binary grid, and LAPACK is not used.
"""

import numpy as np
from numpy.typing import NDArray

FloatArray = NDArray[np.float64]
IntArray = NDArray[np.int64]
BoolArray = NDArray[np.bool_]
Float32Array = NDArray[np.float32]
