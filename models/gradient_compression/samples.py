"""Small random instances of gradient compression, and their optimum by brute force, for tests."""

from typing import Any

import numpy as np

from planner.models.gradient_compression.instance import GradientCompression


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return up to seven layers of up to four choices, with many ties."""
    ready = rng.integers(0, 60, rng.integers(1, 8))
    rows = []
    for layer, time in enumerate(ready):
        # A higher rank tends to be larger and more exact.
        for rank in range(1, rng.integers(2, 6)):
            row = {
                "layer": f"w{layer}",
                "choice": f"rank{rank}",
                "ready": f"{time} ms",
                "size": f"{rng.integers(9 * rank)} kB",
                "error": int(rng.integers(30 // rank)) / 10,
            }
            rows.append(row)

    return {
        "problem": "gradient_compression",
        "schema_version": 1,
        "name": "random",
        "choices": rows,
        "budget": int(rng.integers(6, 13)) * len(ready) / 10,
        "objective": str(rng.choice(["size", "finish_time"])),
        "link": {"bandwidth": "1 MB/s", "latency": f"{rng.integers(3)} ms"},
    }


def optimum(instance: GradientCompression) -> float | None:
    """Return the minimum objective, or `None` if no plan is within the error budget."""
    view = instance.view

    # The total error and the finish time of every plan for the layers so far. If the objective is
    # the size, costs are bytes and release times are zero, so the finish time is the total size.
    error = np.zeros(1)
    finish = np.zeros(1)
    for errors, costs, release in zip(view.error, view.cost, view.release, strict=True):
        error = np.add.outer(error, errors).ravel()
        finish = np.add.outer(np.maximum(finish, release), costs).ravel()

    return min(finish[error <= instance.error_limit].tolist(), default=None)
