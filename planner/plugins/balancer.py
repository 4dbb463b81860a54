"""`rebalance` over a sliding history of load windows, with the error handling of a server."""

import logging
import time
from dataclasses import dataclass, field

import numpy as np

from planner.solvers.rebalancing import FloatArray, IntArray
from planner.solvers.rebalancing.history import sampled, weighted_steps
from planner.solvers.rebalancing.policy import move_counts, next_map, peak_sums

SAME_MIX = 0.02
SAME_BALANCE = 0.003
"""Changes in the experts' shares (summed) and in max/mean that do not warrant another search."""


@dataclass
class _Finished:
    """A search that left nothing to do. Repeating it would only move experts to fit noise."""

    placed: IntArray
    mix: FloatArray
    drift: float
    calls_left: int  # It expires, because correlations can change while the mix does not.

    def covers(self, placed: IntArray, mix: FloatArray, drift: float) -> bool:
        self.calls_left -= 1
        return bool(
            self.calls_left > 0
            and drift > self.drift / 2
            and np.array_equal(placed, self.placed)
            and np.abs(mix - self.mix).sum() < SAME_MIX
            and _balance(mix, placed) < _balance(self.mix, placed) * (1 + SAME_BALANCE)
        )


@dataclass
class Balancer:
    """The state of one rank. Ranks return equal maps as long as they have had equal calls."""

    log: logging.Logger
    max_moves: int | None = None
    max_moves_per_gpu: int | None = None
    spread_groups: bool = False
    windows: int = 16
    # Latest first. vLLM does not name the model, so a draft model is known by its shape.
    history: dict[tuple[int, ...], list[FloatArray]] = field(default_factory=dict)
    finished: dict[tuple[int, ...], _Finished] = field(default_factory=dict)

    def place(self, loads: IntArray, old: IntArray, gpus: int, nodes: int, groups: int) -> IntArray:
        """Return the next map for `loads` [steps, layers, experts]; `old` after an error."""
        try:
            start, model = time.perf_counter(), loads.shape[1:]
            earlier = self.history.get(model, [])[: self.windows - 1]
            windows = [sampled(window, age) for age, window in enumerate([loads, *earlier])]
            if not len(windows[0]):  # A profile run, or an idle server.
                return old
            steps, drift, used = weighted_steps(windows)
            if self.spread_groups or groups % nodes:
                nodes = 1
            new = placed = old.reshape(len(old), gpus, -1)
            mix, moves = steps.sum(axis=0, keepdims=True) / steps.sum(), 0
            if not (model in self.finished and self.finished[model].covers(placed, mix, drift)):
                limits = self.max_moves, self.max_moves_per_gpu
                new = next_map(steps, old, gpus, nodes, groups, *limits, drift).reshape(new.shape)
                moves = move_counts(placed, new).sum()
                if not moves or limits == (None, None):
                    self.finished[model] = _Finished(new.copy(), mix, drift, self.windows)
            self.history[model] = windows
            before = _balance(steps, placed)
            after = _balance(steps, new) if moves else before
            self.log.info(
                f"topoplan: max/mean {before:.3f} -> {after:.3f} on {used} "
                f"window(s), {moves} moves, {time.perf_counter() - start:.2f} s"
            )
            return new.reshape(old.shape)
        except Exception:
            self.log.exception("topoplan: rebalancing failed, so the experts stay where they are")
            return old


def _balance(steps: FloatArray, placed: IntArray) -> float:
    peaks = peak_sums(steps, np.arange(len(placed)), placed)
    return float(peaks.sum() * placed.shape[1] / steps.sum())
