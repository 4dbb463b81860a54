"""Denoising of transition counts by singular-value shrinkage.

The count [i, j] is the number of recorded tokens that went from expert i of one layer to expert j
of the next. A placement that fits the sampling noise in these counts does worse on unseen tokens.

If the two choices were independent, the counts' standardised residuals would be noise of variance
1, whose singular values end at about 2 sqrt(E) for E experts. Singular values up to that *noise
edge* are dropped, and a larger one, s, is shrunk to sqrt(s^2 - edge^2) (Gavish and Donoho, Optimal
Shrinkage of Singular Values, 2017).
"""

import numpy as np

from planner.models.base.arrays import FloatArray

# The result mixes the denoised and the recorded counts.
DENOISED_WEIGHT = 0.9
RECORDED_WEIGHT = 0.1


def denoise_transitions(counts: FloatArray) -> FloatArray:
    """Return the transition `counts` [E, E] between two layers with less sampling noise."""
    expected = np.outer(counts.sum(axis=1), counts.sum(axis=0)) / (counts.sum() or 1.0)
    deviation = np.sqrt(expected)
    residuals = (counts - expected) / np.maximum(deviation, 1e-100)

    # The eigenvalues of R R^T are the squared singular values of the residuals R. Experts without
    # tokens add no noise, so they do not count towards the edge.
    squared_values, left_vectors = np.linalg.eigh(residuals @ residuals.T)
    noise_edge = np.sqrt(counts.any(axis=0).sum()) + np.sqrt(counts.any(axis=1).sum())
    is_signal = squared_values > noise_edge**2

    signal_vectors = left_vectors[:, is_signal]
    shrinkage = np.sqrt(1 - noise_edge**2 / squared_values[is_signal])
    signal = (signal_vectors * shrinkage) @ (signal_vectors.T @ residuals)

    denoised = np.maximum(expected + deviation * signal, 0)
    return np.asarray(DENOISED_WEIGHT * denoised + RECORDED_WEIGHT * counts)
