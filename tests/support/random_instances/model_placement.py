"""Small random instances of model placement that use every limit, for tests."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return up to five models on one or two different nodes."""
    node_count = int(rng.integers(1, 3))
    models = [_draw_model(rng, f"m{index}", node_count) for index in range(rng.integers(3, 6))]
    nodes = [_draw_node(rng, f"n{index}") for index in range(node_count)]

    pin = {}
    for model in ("m0", "m1"):
        if rng.random() < 0.2:
            pin[model] = f"n{rng.integers(node_count)}"

    for server in models[::2]:
        server["cache"] = f"{rng.integers(3)} GB"

    return {
        "problem": "model_placement",
        "schema_version": 1,
        "name": "random",
        "models": models,
        "nodes": nodes,
        "pin": pin,
    }


def _draw_model(rng: np.random.Generator, name: str, node_count: int) -> dict[str, Any]:
    model = {
        "name": name,
        "size": f"{rng.integers(2, 16)} GB",
        "rate": f"{rng.integers(1, 9)} Hz",
        "run_time": f"{rng.choice([0, 10, 30, 60]) * node_count} ms",
    }
    replicas = int(rng.integers(1, node_count + 1))
    needs_replicas = rng.random() < 0.1
    return {**model, "replicas": replicas if needs_replicas else 0}


def _draw_node(rng: np.random.Generator, name: str) -> dict[str, Any]:
    return {
        "name": name,
        "memory": f"{rng.integers(8, 26)} GB",
        "slots": int(rng.integers(1, 5)),
        "load_bandwidth": f"{rng.choice([25, 64])} GB/s",
        "host_memory": f"{rng.choice([20, 512, 512])} GB",
    }
