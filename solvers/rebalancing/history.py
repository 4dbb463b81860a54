"""Exponential smoothing of recorded expert loads, with change detection.

A serving engine reports one *window* at each rebalancing: the tokens [steps, L, E] of E experts in
L layers. Lists of windows start with the latest. A window's *mix* is the fraction of its tokens
that each expert of each layer received, and the *change* between two windows is the L1 distance
between their mixes.

`sampled` thins a window out as it ages. `weighted_steps` predicts the next window: it drops the
windows before the latest jump in the mix, and weights the others by their age.
"""

from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import FloatArray
from planner.solvers.rebalancing.forecast import DRIFT

STEPS_PER_WINDOW = 32
"""Steps kept of the latest window. The number halves every second window, as the weight does."""
GOLDEN_RATIO = 1.618033988749895
"""Its multiples modulo 1 are evenly spread. Unlike equal strides, they avoid periodic patterns."""
DEFAULT_DECAY = 0.7
"""Weight of a window relative to the next newer one."""
DECAYS = (DEFAULT_DECAY, 0.3, 0.02)
"""The decays among which a backtest chooses; the smaller ones follow a trend more closely."""
JUMP = 5
"""A change this many times the usual one is a jump, which makes the earlier windows obsolete."""
MIN_DRIFT = 0.005
"""Lower limit on `Prediction.drift`, and on the change that a jump is compared with."""
MAX_TREND = 0.2
"""If the usual change is at least this, the default decay is kept without a backtest.

Such large changes are read as switches between kinds of traffic, which may return, not as a trend.
"""


class Prediction(NamedTuple):
    """The input from which the next window is forecast."""

    steps: FloatArray
    """[steps, L, E] tokens of the windows that count, multiplied by their weights."""
    drift: float
    """Standard deviation of the unforeseen change in an expert's load, relative to its mean."""
    windows_used: int


def sampled(window: np.ndarray, age: int) -> FloatArray:
    """Return a sample [steps, L, E] of a window's steps that preserves each expert's total.

    `age` is the number of newer windows. Steps without tokens are always left out.
    """
    halvings = (age + 1) // 2
    sample_size = max(STEPS_PER_WINDOW >> halvings, 1)
    tokens = window.sum(axis=(1, 2))
    if np.count_nonzero(tokens) <= sample_size:
        nonempty_steps = window[tokens != 0]
        return np.asarray(nonempty_steps, dtype=float)

    # Draw steps in proportion to their tokens, by inverting the cumulative distribution. Each drawn
    # step is divided by its tokens, since its chance of being drawn already accounts for them.
    quantiles = np.arange(1, sample_size + 1) * GOLDEN_RATIO % 1
    drawn = np.searchsorted(tokens.cumsum(), quantiles * tokens.sum())
    steps = window[drawn] / tokens[drawn, None, None]

    # Scale to each expert's total. An expert that the sample missed is spread over all steps.
    is_missed = ~steps.any(axis=0)  # [L, E]
    steps[:, is_missed] = 1
    steps *= window.sum(axis=0) / steps.sum(axis=0)
    return np.asarray(steps)


def weighted_steps(windows: list[FloatArray]) -> Prediction:
    """Return the prediction of the next window from the `windows` so far, latest first."""
    mixes = np.array([window.sum(axis=0).ravel() for window in windows])
    tokens = mixes.sum(axis=1)
    mixes /= tokens[:, None]  # [windows, L E]
    changes = np.abs(np.diff(mixes, axis=0)).sum(axis=1)  # Entry k is between windows k and k + 1.

    drift = DRIFT  # This is both the default and the upper limit of the estimate.
    decay = DEFAULT_DECAY
    if len(changes):
        # The median is robust to a jump. If the latest change is smaller, it counts instead, so
        # that the estimate falls as soon as the traffic settles.
        usual_change = min(changes[0], np.median(changes))
        # Half the L1 distance is the fraction of the tokens that went to other experts.
        drift = float(np.clip(usual_change / 2, MIN_DRIFT, DRIFT))

        # A window with few tokens differs by sampling error alone, which is no evidence of a jump.
        # For N tokens over k = L E experts, the L1 error of a mix is of the order of sqrt(k / N).
        later_tokens, earlier_tokens = tokens[:-1], tokens[1:]
        fewer_tokens = np.minimum(later_tokens, earlier_tokens)
        sampling_error = np.sqrt(mixes.shape[1] / fewer_tokens)
        expected_change = np.maximum(sampling_error, max(usual_change, MIN_DRIFT))
        jumps = np.flatnonzero(changes > JUMP * expected_change)
        if len(jumps):
            since_jump = slice(jumps[0] + 1)
            windows, mixes, tokens = windows[since_jump], mixes[since_jump], tokens[since_jump]

        if usual_change < MAX_TREND:
            # Follow a trend with the decay that would have predicted the past windows best.
            decay = min(DECAYS, key=lambda candidate: _backtest_error(mixes, tokens, candidate))

    steps = np.concatenate(windows)
    step_counts = [len(window) for window in windows]
    steps *= _window_weights(DEFAULT_DECAY, len(windows)).repeat(step_counts)[:, None, None]

    # A faster decay sets only the mean, since older windows still show how the traffic can vary.
    # So the steps keep their default weights, and each expert is rescaled to the total [L, E] that
    # it has under the faster decay.
    if decay != DEFAULT_DECAY:
        weights = _window_weights(decay, len(windows))
        totals = sum(
            weight * window.sum(axis=0) for weight, window in zip(weights, windows, strict=True)
        )
        steps *= totals / steps.sum(axis=0).clip(np.finfo(float).tiny)

    return Prediction(steps, drift, len(windows))


def _window_weights(decay: float, count: int) -> FloatArray:
    """Return the weights 1, decay, decay^2, ... of `count` windows."""
    return np.cumprod([1.0] + [decay] * (count - 1), dtype=np.float64)


def _backtest_error(mixes: FloatArray, tokens: FloatArray, decay: float) -> float:
    """Return the error of smoothing with `decay`, if each mix is predicted from the older ones.

    `mixes` [windows, L E] and `tokens` [windows] start with the latest window. An error counts in
    proportion to its window's tokens. It fades by `DEFAULT_DECAY` per window whatever the `decay`,
    so that all candidates are judged alike.
    """
    smoothed_mix = mixes[-1]
    smoothed_tokens = tokens[-1]
    error = 0.0
    for window in reversed(range(len(mixes) - 1)):
        residual = mixes[window] - smoothed_mix
        error = DEFAULT_DECAY * error + tokens[window] * np.abs(residual).sum()
        smoothed_tokens = decay * smoothed_tokens + tokens[window]
        smoothed_mix = smoothed_mix + residual * (tokens[window] / smoothed_tokens)
    return error
