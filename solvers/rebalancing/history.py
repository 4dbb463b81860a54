"""Exponential smoothing of load windows [steps, L, E], latest first, with change detection."""

import numpy as np

from planner.solvers.rebalancing import FloatArray
from planner.solvers.rebalancing.forecast import DRIFT

STEPS_PER_WINDOW = 32
"""Steps kept of the latest window. The number halves every second window, as the weight does."""
GOLDEN_RATIO = 1.618033988749895  # Unlike equal strides, its multiples avoid periodic patterns.
DECAYS = 0.7, 0.3, 0.02
"""Weight of a window relative to the next: the first, unless steady traffic allows a backtest."""
JUMP = 5
"""A change between windows this many times the usual one makes the earlier windows obsolete."""
MIN_DRIFT = 0.005
MAX_TREND = 0.2
"""Larger usual changes in the summed shares are taken for kinds of traffic that may return."""


def sampled(window: np.ndarray, age: int) -> FloatArray:
    """Draw steps in proportion to their tokens, and scale them to each expert's total."""
    count, tokens = max(STEPS_PER_WINDOW >> (age + 1) // 2, 1), window.sum(axis=(1, 2))
    if np.count_nonzero(tokens) <= count:
        return np.asarray(window[tokens != 0], dtype=float)
    quantiles = np.arange(1, count + 1) * GOLDEN_RATIO % 1
    drawn = np.searchsorted(tokens.cumsum(), quantiles * tokens.sum())
    steps = window[drawn] / tokens[drawn, None, None]
    steps += ~steps.any(axis=0)  # An expert that the sample missed is spread over all steps.
    steps *= window.sum(axis=0) / steps.sum(axis=0)
    return np.asarray(steps)


def weighted_steps(windows: list[FloatArray]) -> tuple[FloatArray, float, int]:
    """Return the weighted steps that predict the next window, its drift, and the windows used."""
    mixes = np.array([window.sum(axis=0).ravel() for window in windows])
    tokens = mixes.sum(axis=1)
    mixes /= tokens[:, None]
    changes, drift, decay = np.abs(np.diff(mixes, axis=0)).sum(axis=1), DRIFT, DECAYS[0]
    if len(changes):
        usual = min(changes[0], np.median(changes))
        # The mix of a lull differs by sampling error alone, which is no evidence of a jump.
        noise = np.sqrt(mixes.shape[1] / np.minimum(tokens[:-1], tokens[1:]))
        count = 1 + np.append(changes > JUMP * noise.clip(max(usual, MIN_DRIFT)), True).argmax()
        windows, drift = windows[:count], float(np.clip(usual / 2, MIN_DRIFT, DRIFT))
        if usual < MAX_TREND:
            decay = min(DECAYS, key=lambda decay: _backtest(mixes[:count], tokens[:count], decay))
    # The backtest sets only the mean: older windows still show how the traffic can vary.
    slow, tested = (np.cumprod([1] + [x] * (len(windows) - 1)) for x in (DECAYS[0], decay))
    steps = np.concatenate(windows)
    steps *= slow.repeat([len(window) for window in windows])[:, None, None]
    if decay != DECAYS[0]:
        mean = sum(x * window.sum(axis=0) for x, window in zip(tested, windows, strict=True))
        steps *= mean / steps.sum(axis=0).clip(np.finfo(float).tiny)
    return steps, drift, len(windows)


def _backtest(mixes: FloatArray, tokens: FloatArray, decay: float) -> float:
    """Return the discounted error of predicting each of `mixes` from those before it."""
    level, weight, error = mixes[-1], tokens[-1], 0.0
    for mix, size in zip(mixes[-2::-1], tokens[-2::-1], strict=True):
        error = DECAYS[0] * error + size * np.abs(mix - level).sum()
        weight = decay * weight + size
        level = level + (mix - level) * (size / weight)
    return error
