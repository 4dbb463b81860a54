"""Small random instances."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return a graph of up to seven layers, listed in any order."""
    names = ["input", *"abcdefg"[: rng.integers(1, 8)]]

    # A layer reads one or two of the nodes before it in `names`, so the graph has no cycle.
    layers = []
    for node in rng.permutation(len(names) - 1) + 1:
        layer = {
            "layer": names[node],
            "after": rng.choice(names[:node], rng.integers(1, 3)).tolist(),
            "device": f"{rng.integers(40)} ms",
            "cloud": f"{rng.integers(12)} ms",
            "output": f"{rng.integers(30)} kB",
        }
        layers.append(layer)

    data = {
        "problem": "network_split",
        "schema_version": 1,
        "name": "random",
        "layers": layers,
        "input": f"{rng.integers(120)} kB",
        "uplink": {"bandwidth": f"{rng.integers(10) * 3} Mbit/s", "latency": "5 ms"},
        "objective": str(rng.choice(["latency", "throughput"])),
        "on_device": [name for name in names[1:] if rng.random() < 0.1],
    }
    if rng.random() < 0.5:
        data["downlink"] = {"bandwidth": f"{rng.integers(1, 30)} Mbit/s"}
    return data
