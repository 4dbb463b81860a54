"""Small random instances with every limit."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return up to five models on one or two unlike nodes."""
    count = int(rng.integers(1, 3))
    models = [
        {"name": f"m{at}", "size": f"{rng.integers(2, 16)} GB", "rate": f"{rng.integers(1, 9)} Hz"}
        | {"run_time": f"{rng.choice([0, 10, 30, 60]) * count} ms"}
        | {"replicas": int(rng.integers(1, count + 1) * (rng.random() < 0.1))}
        for at in range(rng.integers(3, 6))
    ]
    nodes = [
        {"name": f"n{at}", "memory": f"{rng.integers(8, 26)} GB", "slots": int(rng.integers(1, 5))}
        | {"load_bandwidth": f"{rng.choice([25, 64])} GB/s"}
        | {"host_memory": f"{rng.choice([20, 512, 512])} GB"}
        for at in range(count)
    ]
    head = {"problem": "model_placement", "schema_version": 1, "name": "random"}
    pin = {f"m{at}": f"n{rng.integers(count)}" for at in range(2) if rng.random() < 0.2}
    return {**head, "models": models, "nodes": nodes, "pin": pin}
