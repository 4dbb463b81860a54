"""Balanced assignment of n experts to G GPUs: exact, soft (Sinkhorn), and rounded greedily.

An assignment is *balanced* if each GPU gets n / G experts. `costs` [n, G] are those of each expert
on each GPU, and `allowed` [n, G], if given, says which GPUs each expert may use. A *soft*
assignment [n, G] gives each expert a probability for each GPU. Graduated assignment (Gold and
Rangarajan, 1996) repeats it with rising sharpness, and rounds the result.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.view import BoolArray
from planner.solvers.expert_placement.common.symmetry import linear_assignment

COST_NOISE = 0.3
"""Amplitude of the uniform noise on the scaled costs of a soft assignment."""
SINKHORN_ITERATIONS = 6
"""Row and column scalings that balance a soft assignment."""
MIN_EXPONENT = -25
"""Lower limit on the exponents of the softmin, so that no column's sum underflows to zero."""


def balanced_assignment(costs: FloatArray, allowed: BoolArray | None = None) -> IntArray:
    """Return the GPU [n] of each expert in a balanced assignment of minimum total cost."""
    slots_per_gpu = len(costs) // costs.shape[1]
    costs = costs - costs.mean(axis=0)  # A constant per GPU changes no balanced optimum.
    if allowed is not None:
        costs[~allowed] = np.inf

    slot_of_expert = linear_assignment(costs.repeat(slots_per_gpu, axis=1))
    return np.asarray(slot_of_expert // slots_per_gpu)


def soft_assignment(
    costs: FloatArray, sharpness: float, rng: np.random.Generator, allowed: BoolArray | None = None
) -> FloatArray:
    """Return a nearly balanced soft assignment [n, G]: a noisy softmin, then Sinkhorn scaling.

    `sharpness` is the inverse temperature, in standard deviations of an expert's costs.
    """
    # Centre the rows and columns, and scale each row to the standard deviation `sharpness`.
    costs = costs - costs.mean(axis=1, keepdims=True)
    costs -= costs.mean(axis=0)
    variance = (costs * costs).mean(axis=1, keepdims=True)
    costs *= sharpness / (np.sqrt(variance) + 1e-20)
    costs += COST_NOISE * rng.random(costs.shape, dtype=np.float32)
    if allowed is not None:
        costs[~allowed] = np.inf
    kernel = np.exp(np.maximum(costs.min(axis=1, keepdims=True) - costs, MIN_EXPONENT))

    # Alternately scale the rows to a sum of 1, and the columns to a sum of n / G.
    experts, gpus = kernel.shape
    column_scale = np.ones(gpus, dtype=kernel.dtype)
    for _ in range(SINKHORN_ITERATIONS):
        row_scale = 1 / (kernel @ column_scale)
        column_scale = experts / gpus / (row_scale @ kernel)
    return np.asarray(kernel * column_scale / (kernel @ column_scale)[:, None])


def round_greedily(soft: FloatArray) -> IntArray:
    """Return the GPUs [L, n] of a balanced assignment near the `soft` ones [L, n, G] of L layers.

    The most decided expert goes first, each to its likeliest GPU that still has a free slot.
    """
    layers, experts, gpus = soft.shape
    rows = np.arange(layers)
    free_slots = np.full((layers, gpus), experts // gpus)
    gpu_of = np.empty((layers, experts), dtype=np.int64)

    for expert in np.argsort(-soft.max(axis=2), axis=1).T:
        gpu = np.where(free_slots > 0, soft[rows, expert], -1).argmax(axis=1)
        gpu_of[rows, expert] = gpu
        free_slots[rows, gpu] -= 1
    return gpu_of
