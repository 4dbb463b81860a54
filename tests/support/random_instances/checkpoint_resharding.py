"""Small random instances for tests that run over every problem."""

import itertools
from typing import Any

import numpy as np

TENSORS = [
    {"name": "embedding", "shape": [7, 4], "split": "vocabulary", "place": "first"},
    {"name": "up", "shape": [8, 4], "split": "column", "parts": 2},
    {"name": "down", "shape": [4, 8], "split": "row"},
    {"name": "norm", "shape": [4]},
    {"name": "head", "shape": [7, 4], "split": "vocabulary", "place": "last"},
]
DEGREES = [(1, 1, 2), (2, 1, 1), (2, 2, 1), (1, 3, 1), (2, 1, 2), (4, 1, 1)]
"""The degrees of tensor, pipeline and data parallelism to draw from."""


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return the data of a random instance with at most six devices; some have too few."""
    layers = int(rng.integers(1, 4))
    has_tensors = rng.random() < 0.4
    parameters = int(rng.integers(1, 40))

    # A parallel layout needs a state with tensors; explicit ranges are drawn for `parameters`.
    layout = {}
    for side in ("old", "new"):
        if has_tensors:
            kind = "parallel" if rng.random() < 0.7 else "flat"
        else:
            kind = "ranges" if rng.random() < 0.5 else "flat"
        layout[side] = _draw_layout(rng, kind, parameters)

    # Either side may have a spare device, and the new side sometimes has one too few.
    old_devices = _count_shards(layout["old"]) + int(rng.integers(0, 2))
    min_spare = -1 if rng.random() < 0.2 else 0
    new_devices = max(1, _count_shards(layout["new"]) + int(rng.integers(min_spare, 2)))

    state: dict[str, Any] = {"parameters": parameters}
    if has_tensors:
        state = {"layers": layers, "tensors": TENSORS}
    return {
        "problem": "checkpoint_resharding",
        "schema_version": 1,
        "name": "sample",
        "state": {**state, "bytes_per_parameter": float(rng.choice([12.0, 16.0, 1.0]))},
        "layout": layout,
        "devices": _draw_devices(rng, old_devices, new_devices),
        "rates": {"device_bandwidth": "10 GB/s", "storage_bandwidth": "2 GB/s"},
    }


def _draw_layout(rng: np.random.Generator, kind: str, parameters: int) -> dict[str, Any]:
    """Return a layout of at most six shards, including replicas."""
    if kind == "parallel":
        tensor, pipeline, data = DEGREES[rng.integers(len(DEGREES))]
        zero = bool(rng.random() < 0.5)
        return {"kind": kind, "tensor": tensor, "pipeline": pipeline, "data": data, "zero": zero}

    if kind == "flat":
        shards = int(rng.integers(1, 6))
        return {"kind": kind, "shards": shards, "replicas": 2 if shards < 3 else 1}

    # Cut the state at random points, and give each range to a random shard.
    shards = int(rng.integers(1, 5))
    cuts = rng.integers(0, parameters + 1, size=5).tolist()
    edges = np.unique([0, parameters, *cuts]).tolist()
    ranges = [
        {"shard": int(rng.integers(shards)), "start": start, "stop": stop}
        for start, stop in itertools.pairwise(edges)
    ]
    return {"kind": kind, "ranges": ranges}


def _count_shards(layout: dict[str, Any]) -> int:
    if layout["kind"] == "parallel":
        return int(layout["tensor"] * layout["pipeline"] * layout["data"])
    if layout["kind"] == "flat":
        return int(layout["shards"] * layout["replicas"])
    return 1 + max(int(entry["shard"]) for entry in layout["ranges"])


def _draw_devices(rng: np.random.Generator, old_count: int, new_count: int) -> dict[str, Any]:
    """Return the devices as counts, or as names of which some are in both lists."""
    if rng.random() < 0.5:
        return {"old": old_count, "new": new_count, "per_node": int(rng.integers(1, 3))}

    names = [f"gpu{number}" for number in range(old_count + new_count)]
    new_names = [str(name) for name in rng.permutation(names)[:new_count]]
    return {"old": names[:old_count], "new": new_names}
