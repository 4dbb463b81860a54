"""Generator of small random instances, for comparing the searches with brute force."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator, layers: int = 4, clusters: int = 2) -> dict[str, Any]:
    """Return a pipeline-planning instance as a user would write it, in one of three forms.

    It has single devices that are scattered over regions, or clusters with a `model` whose costs
    are predicted, or clusters with measured `profiles` of the layers.
    """

    def pick(*values: Any) -> Any:
        """Return one of the values at random; a repeated one is more likely."""
        return values[rng.integers(len(values))]

    def log_uniform(low: float, high: float, unit: str) -> str:
        return f"{low * (high / low) ** rng.random():.3e} {unit}"

    instance: dict[str, Any] = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "sample",
    }

    if rng.random() < 0.15:  # Scattered devices in three regions.
        regions = [
            {
                "name": name,
                "devices": pick(1, 2, 2),
                # Both lists have one entry for the link to each region.
                "latency": [log_uniform(1, 200, "ms") for _ in "abc"],
                "bandwidth": [log_uniform(0.3, 5, "Gbit/s") for _ in "abc"],
            }
            for name in "abc"
        ]
        sizes = {"gradients": log_uniform(0.1, 2, "GB"), "activations": log_uniform(0.1, 2, "GB")}
        return instance | {
            "scattered": {
                "regions": regions,
                "stages": pick(1, 2, 3),
                "replicas": pick(1, 2),
                **sizes,
            }
        }

    # Small clusters with a fabric of their own each, joined by Ethernet.
    names = "abcdef"[:clusters]
    tensors = pick([1], [1], [1, 2])  # The tensor-parallel degrees to choose from.
    instance["clusters"] = [
        {
            "name": name,
            "nodes": pick(1, 1, 2),
            "gpus_per_node": pick(1, 2, 2, 3),
            "gpu": {
                "memory": log_uniform(1.2, 8, "GB"),
                "peak": log_uniform(20, 60, "TFLOP/s"),
                "memory_bandwidth": "1 TB/s",
            },
            "nics": [
                {"fabric": name, "profile": "EDR"},
                {"fabric": "eth", "protocol": "tcp", "bandwidth": log_uniform(0.5, 30, "GB/s")},
            ],
        }
        for name in names
    ]
    instance["links"] = [
        {
            "a": "a",
            "b": "b",
            "trunk": log_uniform(0.3, 50, "GB/s"),
            "latency": log_uniform(0.01, 10, "ms"),
        }
    ]

    instance["training"] = {
        "global_batch": pick(2, 6, 12, 24),
        "collectives": pick("flat", "best"),
        "overlap_gradients": pick(False, True),
        "flash_attention": pick(False, True),
    }
    instance["search"] = {
        "tensor": tensors,
        "micro_batch": [1],
        "pipeline": list(range(pick(1, 2), min(layers, 5))),
        "recompute": pick(["none"], ["none", "full"]),
        "sharded_optimizer": pick(False, True),
        "every_cluster": pick(False, False, True),
        "mixed_stages": pick(False, True, True),
        **pick({}, {"extra_warmup": pick(1, 2)}, {"per_stage": [pick("tensor", "recompute")]}),
    }

    # Half of the jobs have a model, and the others measured profiles.
    if rng.random() < 0.5:
        instance["search"]["interleave"] = pick([1], [1, 2], [2])
        return instance | {
            "model": {
                "layers": layers,
                "hidden": 2048,
                "heads": 16,
                "sequence": 2048,
                "vocabulary": pick(1024, 16384),
                "tied": pick(False, True),
            },
            "limits": {"reserved": pick(False, True)},
        }

    def layer() -> dict[str, Any]:
        times = {
            "forward": log_uniform(2, 10, "ms"),
            "backward": log_uniform(2, 20, "ms"),
            "update": log_uniform(1, 5, "ms"),
        }
        return times | {
            "parameters": pick(1e7, 4e7),
            "activations": log_uniform(50, 500, "MB"),
            "output": log_uniform(1, 20, "MB"),
        }

    return instance | {
        "profiles": [
            {"gpu": name, "tensor": tensor, "layers": [layer() for _ in range(layers)]}
            for name in names
            for tensor in tensors
        ]
    }
