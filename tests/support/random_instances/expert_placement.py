"""Random instances for tests, small enough to solve by enumeration."""

import math
from typing import Any

import numpy as np

OPTION_PROBABILITY = 0.3
"""Probability that a drawn instance uses each optional feature, such as GPU speeds or pins."""


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return a tiny instance with a random objective, as the data of an input file."""
    objective = str(
        rng.choice(["load", "step_load", "affinity", "max_link", "fan_out", "distance"])
    )
    gpus, experts = [(2, 4), (2, 3), (3, 3)][rng.integers(3)]
    is_load = objective in ("load", "step_load")
    layers = 1 if is_load else 2

    # Each of 12 tokens goes to its 2 experts of lowest score, which favours the low expert ids.
    scores = rng.random((12, layers, experts)) * np.arange(1, experts + 1)
    trace = scores.argsort(axis=2)[:, :, :2]  # [tokens, layers, 2]

    topology: dict[str, Any] = {"gpus": gpus}
    if rng.random() < OPTION_PROBABILITY:
        topology["speeds"] = rng.choice([0.5, 1.0], gpus).tolist()
    if rng.random() < OPTION_PROBABILITY:
        off_diagonal = 1 - np.eye(gpus)
        topology["distance"] = (rng.integers(1, 5, (gpus, gpus)) * off_diagonal).tolist()

    # Each objective gets only limits that it supports.
    limits: dict[str, Any] = {}
    if is_load:
        limits["slots_per_gpu"] = math.ceil(experts / gpus) + int(rng.integers(2))
        limits["distinct_gpus"] = bool(rng.integers(2))
    elif objective != "distance" and rng.random() < OPTION_PROBABILITY:
        limits["peak_to_average"] = 1.3

    # With `by_rank`, each sending GPU uses one fixed replica; this is supported only if the
    # replicas are on distinct GPUs.
    splits = ["even", "nearest"]
    if limits.get("distinct_gpus"):
        splits.append("by_rank")
    split = str(rng.choice(splits))

    # A pin ties an expert to a GPU, in all layers or in one.
    pin = {}
    if rng.random() < OPTION_PROBABILITY:
        pin = {f"expert_{experts - 1}": "gpu_0", "layer_0_expert_0": f"gpu_{rng.integers(gpus)}"}

    return {
        "problem": "expert_placement",
        "schema_version": 1,
        "name": "sample",
        "model": {"experts": experts},
        "topology": topology,
        "workload": {"trace": trace.tolist(), "batch_tokens": 4},
        "objective": objective,
        "limits": limits,
        "split": split,
        "pin": pin,
    }
