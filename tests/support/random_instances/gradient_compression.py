"""Small random instances of gradient compression."""

from typing import Any

import numpy as np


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
