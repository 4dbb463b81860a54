"""Synthetic expert loads from a log-normal factor model.

The tokens of an expert in a step are proportional to exp(skew x popularity + drift x change).
The popularity is fixed for each expert. The change varies from step to step, partly through a few
*topics* that affect many experts together. Both have mean 0 and variance about 1.

Results store only `skew` and `drift`, so the counts must never change. The random numbers therefore
come from SHAKE-128 of a stream's name; numpy's distributions may differ between versions.
"""

import hashlib
import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.input.array_checks import InvalidFieldError
from planner.models.expert_placement.input.fields import Model, Synthetic

MAX_EXPERTS = 500_000
"""Limit on layers x experts, which bounds the size of the generated arrays."""
STEPS = 20
TOKENS_PER_STEP = 16_384
TOPICS = 4
"""Factors that raise or lower the loads of many experts together."""
TOPIC_SHARE = 0.7
"""Share of the variance between steps that the topics explain; the rest is independent noise."""


def synthetic_loads(spread: Synthetic, model: Model) -> FloatArray:
    """Return integer token counts [steps, layers, experts]; raises `InvalidFieldError`."""
    layers = model.layers
    experts = model.experts
    if not layers or not experts or layers * experts > MAX_EXPERTS:
        message = f"this needs the model's shape, with at most {MAX_EXPERTS:,} experts in all"
        fix = "Name a model with `model.base`, or give `model.layers` and `model.experts`."
        raise InvalidFieldError("routing-shape", "workload.synthetic", message, fix)

    topic_strength = normal("mix", STEPS, TOPICS)
    topic_change = np.tensordot(topic_strength, normal("topic", TOPICS, layers, experts), 1)
    noise = normal("noise", STEPS, layers, experts)
    change = math.sqrt(TOPIC_SHARE / TOPICS) * topic_change + math.sqrt(1 - TOPIC_SHARE) * noise

    popularity = normal("popularity", layers, experts)
    weight = np.exp(spread.skew * popularity + spread.drift * change)
    routed_per_step = TOKENS_PER_STEP * (model.experts_per_token or 1)
    return np.asarray(np.rint(routed_per_step * weight / weight.sum(axis=2, keepdims=True)))


def normal(stream: str, *shape: int) -> FloatArray:
    """Return nearly standard normal numbers, each the sum of 12 uniform bytes (Irwin-Hall)."""
    data = hashlib.shake_128(stream.encode()).digest(12 * math.prod(shape))
    sums = np.frombuffer(data, dtype=np.uint8).reshape(*shape, 12).sum(axis=-1)
    return np.asarray(sums / 255 - 6)


def uniform(stream: str, *shape: int) -> FloatArray:
    """Return uniform numbers from 0 to below 1."""
    data = hashlib.shake_128(stream.encode()).digest(4 * math.prod(shape))
    return np.asarray(np.frombuffer(data, dtype="<u4").reshape(shape) / 2.0**32)
