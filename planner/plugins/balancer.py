"""`rebalance` over a sliding history of load windows, with the error handling of a server."""

import logging
import time
from dataclasses import dataclass, field

import numpy as np

from planner.solvers.rebalancing import FloatArray, IntArray
from planner.solvers.rebalancing.policy import move_counts, peak_sums, rebalance

STEPS_PER_WINDOW = 32
GOLDEN_RATIO = 1.618033988749895  # Unlike equal strides, its multiples avoid periodic patterns.


@dataclass
class Balancer:
    """The state of one rank. Ranks return equal maps as long as they have had equal calls."""

    log: logging.Logger
    max_moves: int | None = None
    max_moves_per_gpu: int | None = None
    spread_groups: bool = False
    windows: int = 16
    decay: float = 0.7  # The weight of a window relative to the next.
    # Latest first. vLLM does not name the model, so a draft model is known by its shape.
    history: dict[tuple[int, ...], list[FloatArray]] = field(default_factory=dict)

    def place(self, loads: IntArray, old: IntArray, gpus: int, nodes: int, groups: int) -> IntArray:
        """Return the next map for `loads` [steps, layers, experts]; `old` after an error."""
        if not loads.any():  # A profile run, or an idle server.
            return old
        try:
            start = time.perf_counter()
            earlier = self.history.get(loads.shape[1:], [])[: self.windows - 1]
            windows = [_sample(loads), *(self.decay * window for window in earlier)]
            steps = np.concatenate(windows)
            if self.spread_groups or groups % nodes:
                nodes = 1
            new = rebalance(steps, old, gpus, nodes, groups, self.max_moves, self.max_moves_per_gpu)
            self.history[loads.shape[1:]] = windows
            maps = np.reshape([old, new], (2, len(old), gpus, -1))
            before, after = (peak_sums(steps, np.arange(len(old)), each).sum() for each in maps)
            mean, moves = steps.sum() / gpus, move_counts(*maps).sum()
            self.log.info(
                f"topoplan: max/mean {before / mean:.3f} -> {after / mean:.3f} on {len(windows)} "
                f"window(s), {moves} moves, {time.perf_counter() - start:.2f} s"
            )
            return new
        except Exception:
            self.log.exception("topoplan: rebalancing failed, so the experts stay where they are")
            return old


def _sample(loads: IntArray) -> FloatArray:
    """Draw steps in proportion to their tokens. Sums of steps would hide how steps differ."""
    tokens = loads.sum(axis=(1, 2))
    if np.count_nonzero(tokens) <= STEPS_PER_WINDOW:
        return np.asarray(loads[tokens != 0], dtype=float)
    quantiles = np.arange(1, STEPS_PER_WINDOW + 1) * GOLDEN_RATIO % 1
    drawn = np.searchsorted(tokens.cumsum(), quantiles * tokens.sum())
    return np.asarray(loads[drawn] * (tokens.sum() / len(drawn) / tokens[drawn, None, None]))
