"""Small random instances of batch overlap."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return three or four operations, some on branches, as a user would write them."""
    operations = []
    for index in range(rng.integers(3, 5)):
        times = {str(size): f"{rng.integers(1, 30) * size + 5} us" for size in (1, 2, 3, 4)}
        after = None
        if index > 0 and rng.random() < 0.3:
            after = [f"op{rng.integers(index)}"]
        resource = "network" if index % 2 else "compute"
        operations.append(
            {"name": f"op{index}", "resource": resource, "times": times, "after": after}
        )

    return {
        "problem": "batch_overlap",
        "schema_version": 1,
        "name": "sample",
        "batch": [2, 4],
        "operations": operations,
        "slowdown": {"network": rng.uniform(1, 1.3)},
    }
