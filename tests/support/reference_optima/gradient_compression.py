"""The optimum of gradient compression, by brute force."""

import numpy as np

from planner.models.gradient_compression.instance import GradientCompression


def optimum(instance: GradientCompression) -> float | None:
    """Return the minimum objective, or `None` if no plan is within the error budget."""
    view = instance.view

    # The total error and the finish time of every plan for the layers so far. If the objective is
    # the size, costs are bytes and release times are zero, so the finish time is the total size.
    error = np.zeros(1)
    finish = np.zeros(1)
    for errors, costs, release in zip(view.error, view.cost, view.release, strict=True):
        error = np.add.outer(error, errors).ravel()
        finish = np.add.outer(np.maximum(finish, release), costs).ravel()

    return min(finish[error <= instance.error_limit].tolist(), default=None)
