"""Robust least squares with a Gaussian prior, by Levenberg-Marquardt steps.

The unknowns x_j (`logs`) are the logarithms of the factors to be fitted. They determine the
relative `errors` e_i of some predictions, which have the `weights` w_i. With the standard
deviations s_j (`spreads`), and with `_robust_loss` as the loss, the objective is

    sum_i 2 w_i loss(e_i)  +  sum_j (x_j / s_j)^2.

The second sum is the prior. It keeps an unknown at 0 unless the errors determine it.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray

NOISE = 0.03
"""Relative error up to which the loss is quadratic; beyond it, the loss is linear."""
OUTLIER = 0.2
"""Relative error beyond which the loss grows only logarithmically."""

_MAX_ITERATIONS = 25
_REWEIGHTINGS = 5  # Rounds of reweighted least squares in each iteration.
_CONVERGED = 3e-4  # Relative change of the objective at which the iterations end.


Linearisation = Callable[[FloatArray], tuple[FloatArray, FloatArray]]
"""Returns the errors [...] at some `logs`, and their derivatives or *slopes* [..., unknown]."""


def minimise(
    linearise: Linearisation, logs: FloatArray, weights: FloatArray, spreads: FloatArray
) -> FloatArray:
    """Return the unknowns that minimise the objective, by Levenberg-Marquardt steps from `logs`."""
    errors, slopes = linearise(logs)
    objective = _objective(logs, errors, weights, spreads)
    damping = 3.0
    for _ in range(_MAX_ITERATIONS):
        step = _damped_step(logs, errors, slopes, weights, spreads, damping)
        new_errors, new_slopes = linearise(logs + step)
        gain = objective - _objective(logs + step, new_errors, weights, spreads)
        predicted_errors = errors + slopes @ step
        predicted_gain = objective - _objective(logs + step, predicted_errors, weights, spreads)

        if gain > 0:
            logs = logs + step
            errors, slopes = new_errors, new_slopes
            objective -= gain

        # Take longer steps while the linear model predicts the gain well enough.
        if gain > max(predicted_gain, 0) / 4:
            damping *= 1 / 3
        else:
            damping *= 6

        # A small gain alone does not show convergence, since the step may have overshot the
        # minimum. So the predicted gain must be small too.
        if max(abs(gain), predicted_gain) <= _CONVERGED * objective:
            break
    return logs


def _objective(
    logs: FloatArray, errors: FloatArray, weights: FloatArray, spreads: FloatArray
) -> float:
    """Return the objective in the module's docstring."""
    data_loss = 2 * weights * _robust_loss(errors)
    return float(data_loss.sum() + ((logs / spreads) ** 2).sum())


def _damped_step(
    logs: FloatArray,
    errors: FloatArray,
    slopes: FloatArray,
    weights: FloatArray,
    spreads: FloatArray,
    damping: float,
) -> FloatArray:
    """Return the step for the linearised errors, by iteratively reweighted least squares.

    Let J be the Jacobian, and P = diag(1 / spreads^2) the prior's precision. Let the diagonal
    matrix W hold `weights` times the robust weights at the previous round's step. Each round solves

        (J^T W J + (1 + damping) P) step = -(J^T W errors + P logs).
    """
    precision = spreads**-2.0
    jacobian = slopes.reshape(-1, len(logs))
    step = np.zeros_like(logs)
    for _ in range(_REWEIGHTINGS):
        row_weights = (weights * _robust_weights(errors + slopes @ step)).ravel()
        curvature = (jacobian.T * row_weights) @ jacobian + np.diag((1 + damping) * precision)
        gradient = jacobian.T @ (row_weights * errors.ravel()) + precision * logs
        step = -np.asarray(np.linalg.solve(curvature, gradient), np.float64)
    return step


def _robust_loss(errors: FloatArray) -> FloatArray:
    """Return each error's loss: quadratic to `NOISE`, linear to `OUTLIER`, then logarithmic."""
    size = np.hypot(errors, NOISE)  # A smooth absolute value, which is `NOISE` at an error of 0.
    loss: FloatArray = OUTLIER / NOISE * np.log1p((size - NOISE) / OUTLIER)
    return loss


def _robust_weights(errors: FloatArray) -> FloatArray:
    """Return the weights for reweighted least squares, loss'(error) / error."""
    size = np.hypot(errors, NOISE)
    weights: FloatArray = 1 / (NOISE * size * (1 + (size - NOISE) / OUTLIER))
    return weights
