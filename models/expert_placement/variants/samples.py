"""Random instances: tiny ones for comparisons with enumeration, and traces like real ones."""

from typing import Any

import numpy as np
from numpy.typing import NDArray


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return a tiny instance of any objective as a user would write it."""
    objective = str(
        rng.choice(["load", "step_load", "affinity", "max_link", "fan_out", "distance"])
    )
    gpus, experts = [(2, 4), (2, 3), (3, 3)][rng.integers(3)]
    is_load = objective in ("load", "step_load")
    layers = 1 if is_load else 2
    trace = rng.random((12, layers, experts)) * np.arange(1, experts + 1)
    topology: dict[str, Any] = {"gpus": gpus}
    limits: dict[str, Any] = {}
    if rng.random() < 0.3:
        topology["speeds"] = rng.choice([0.5, 1.0], gpus).tolist()
    if rng.random() < 0.3:
        topology["distance"] = (rng.integers(1, 5, (gpus, gpus)) * (1 - np.eye(gpus))).tolist()
    if is_load:
        limits["slots_per_gpu"] = -(-experts // gpus) + int(rng.integers(2))
        limits["distinct_gpus"] = bool(rng.integers(2))
    elif objective != "distance" and rng.random() < 0.3:
        limits["peak_to_average"] = 1.3
    splits = ["even", "nearest", *(["by_rank"] if limits.get("distinct_gpus") else [])]
    split = str(rng.choice(splits))
    pin = {}
    if rng.random() < 0.3:
        pin = {f"expert_{experts - 1}": "gpu_0", "layer_0_expert_0": f"gpu_{rng.integers(gpus)}"}
    return {
        "problem": "expert_placement",
        "schema_version": 1,
        "name": "sample",
        "model": {"experts": experts},
        "topology": topology,
        "workload": {"trace": trace.argsort(axis=2)[:, :, :2].tolist(), "batch_tokens": 4},
        "objective": objective,
        "limits": limits,
        "split": split,
        "pin": pin,
    }


def synthetic_trace(
    rng: np.random.Generator,
    shape: tuple[int, int, int],
    experts: int,
    *,
    skew: float = 0.7,
    affinity: float = 1.5,
    rank: int = 4,
) -> NDArray[np.int16]:
    """Return a trace of the shape [tokens, layers, k].

    Experts have log-normal popularities (sigma `skew`) and random vectors of length `rank`. Primary
    experts are a Markov chain with the kernel exp(`affinity` <x, y> / sqrt(`rank`)), scaled to the
    popularities; the others are drawn by their similarity to the primary one.
    """
    tokens, layers, chosen = shape
    popularity = rng.lognormal(0.0, skew, (layers, experts))
    popularity /= popularity.sum(axis=1, keepdims=True)
    vectors = rng.normal(size=(layers, experts, rank)) * np.sqrt(affinity / np.sqrt(rank))
    trace = np.empty(shape, dtype=np.int16)
    primary = rng.choice(experts, tokens, p=popularity[0])
    for layer in range(layers):
        if layer:
            joint = np.exp(vectors[layer - 1] @ vectors[layer].T)
            # Sinkhorn scaling makes the transitions reproduce the popularities.
            for _ in range(20):
                joint *= popularity[layer] / (popularity[layer - 1] @ joint)
                joint /= joint.sum(axis=1, keepdims=True)
            primary = (joint.cumsum(axis=1)[primary, :-1] < rng.random((tokens, 1))).sum(axis=1)
        trace[:, layer, 0] = primary
        if chosen > 1:
            logits = np.log(popularity[layer]) + vectors[layer] @ vectors[layer].T
            np.fill_diagonal(logits, -np.inf)
            # Gumbel noise and a sort sample the other experts without replacement.
            scores = logits[primary] + rng.gumbel(size=(tokens, experts))
            trace[:, layer, 1:] = np.argsort(-scores, axis=1)[:, : chosen - 1]
    return trace
