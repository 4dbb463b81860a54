"""`rebalance` over a sliding history of load windows, with the error handling of a server."""

import logging
import time
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import FloatArray, IntArray
from planner.solvers.rebalancing.history import sampled, weighted_steps
from planner.solvers.rebalancing.policy import move_counts, next_map, peak_sums

SAME_MIX = 0.02
SAME_BALANCE = 0.003
"""Changes in the experts' shares (summed) and in max/mean that do not warrant another search."""


class _Situation(NamedTuple):
    """What a search started from."""

    placement: IntArray
    mix: FloatArray
    balance: float
    drift: float

    def resembles(self, earlier: "_Situation") -> bool:
        return bool(
            np.array_equal(self.placement, earlier.placement)
            and np.abs(self.mix - earlier.mix).sum() < SAME_MIX
            and self.balance < earlier.balance * (1 + SAME_BALANCE)
            and self.drift > earlier.drift / 2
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
    fruitless: dict[tuple[int, ...], _Situation] = field(default_factory=dict)

    def place(self, loads: IntArray, old: IntArray, gpus: int, nodes: int, groups: int) -> IntArray:
        """Return the next map for `loads` [steps, layers, experts]; `old` after an error."""
        try:
            start, model = time.perf_counter(), loads.shape[1:]
            earlier = self.history.get(model, [])[: self.windows - 1]
            windows = [sampled(window, age) for age, window in enumerate([loads, *earlier])]
            if not len(windows[0]):  # A profile run, or an idle server.
                return old
            steps, drift = weighted_steps(windows)
            if self.spread_groups or groups % nodes:
                nodes = 1
            new, placed, mix = old, old.reshape(len(old), gpus, -1).copy(), steps.sum(axis=0)
            now = _Situation(placed, mix / mix.sum(), _balance(steps, placed), drift)
            if not (earlier and model in self.fruitless and now.resembles(self.fruitless[model])):
                limits = self.max_moves, self.max_moves_per_gpu
                new = next_map(steps, old, gpus, nodes, groups, *limits, drift)
                if np.array_equal(new, old):
                    self.fruitless[model] = now
            self.history[model] = windows
            moves = move_counts(placed, new.reshape(placed.shape)).sum()
            after = _balance(steps, new.reshape(placed.shape)) if moves else now.balance
            self.log.info(
                f"topoplan: max/mean {now.balance:.3f} -> {after:.3f} on {len(windows)} "
                f"window(s), {moves} moves, {time.perf_counter() - start:.2f} s"
            )
            return new
        except Exception:
            self.log.exception("topoplan: rebalancing failed, so the experts stay where they are")
            return old


def _balance(steps: FloatArray, placed: IntArray) -> float:
    peaks = peak_sums(steps, np.arange(len(placed)), placed)
    return float(peaks.sum() * placed.shape[1] / steps.sum())
