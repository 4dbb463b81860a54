"""Dual multipliers for lower bounds on the tokens that change GPU or node between layers.

The layers are cut into windows, which are bounded independently at two levels: GPUs and nodes. A
window starts with the better of a sub-graph (b-matching) and a spectral bound, and is then
tightened by a semidefinite relaxation. Its *order* is the number of slots in all its layers.
`proofs.locality` turns the multipliers into the bound.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.certificate import Window, WindowCertificate
from planner.models.expert_placement.proofs.locality import Level, chain_bound, levels, window_bound
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.traffic.semidefinite import SdpRelaxation, has_low_rank

WORK = 3e8
"""Iterations x order^2 of all windows, where there is no time limit: about 20 seconds."""
MAX_ENTRIES = 2e7
"""Summed order^2 of a level's windows up to which they are relaxed by default; limits memory."""
ORDER = 192
"""Maximum order of a window, unless two layers already exceed it."""
LOW_RANK_SPEEDUP = 4
"""Iterations with tracked eigenvectors that take as long as one without."""
CONVERGED = 5e-4
"""Share of the bound that a round must gain for its level to get another one."""
DUAL_SWEEPS = 15
"""Sweeps of coordinate descent on the dual of the sub-graph bound."""


class _Span:
    """Some consecutive pairs of layers, with the windows that bound them best so far."""

    def __init__(self, counts: FloatArray, level: Level) -> None:
        """Take for each pair of layers the better of the sub-graph and the spectral bound."""
        self.counts = level.padded(counts)
        self.level = level
        self.relaxation = SdpRelaxation(self.counts, level)
        self.windows: list[Window] = []
        self.staying = 0.0
        """Upper bound, from these windows, on the tokens that stay on their GPU or node."""
        for pair in self.counts:
            options = Window(layers=2, prices=_matching_duals(pair, level.size)), Window(layers=2)
            bounds = [window_bound(pair[None], level, window) for window in options]
            self.windows.append(options[int(np.argmin(bounds))])
            self.staying += min(bounds)

    def tighten(self, iterations: int, run: Run) -> None:
        """Continue the relaxation, and take its window if that proves more."""
        window = self.relaxation.advance(iterations, run)
        staying = window_bound(self.counts, self.level, window)
        if staying < self.staying:
            self.windows = [window]
            self.staying = staying


class _LevelBound:
    """The spans of GPUs or of nodes. They are tightened in rounds that double the iterations."""

    def __init__(self, view: View, level: Level, run: Run) -> None:
        self.level = level
        pairs = max(ORDER // (level.parts * level.size), 2) - 1
        counts = view.profile.transitions
        firsts = range(0, len(counts), pairs) if level.cost and not view.fills_slots else ()
        self.spans = [
            _Span(counts[first : first + pairs], level) for first in firsts if not run.stopping()
        ]
        self.entries = sum(
            ((len(span.counts) + 1) * level.parts * level.size) ** 2 for span in self.spans
        )
        self.speedup = LOW_RANK_SPEEDUP if has_low_rank(level) else 1
        self.done = 0
        """Iterations of each span so far."""
        self.gain = math.inf
        """What the last round added to the bound."""
        self.rate = math.inf
        """That gain for each unit of work."""

    @property
    def iterations(self) -> int:
        """Iterations of the next round; many for small windows, where a few may gain nothing."""
        return self.done or max(6 * self.speedup, min(int(2e7 / self.entries), 60))

    @property
    def work(self) -> float:
        """The work of the next round, in the unit of `WORK`."""
        return self.entries * self.iterations / self.speedup

    @property
    def bound(self) -> float:
        """The part of the objective that this level proves."""
        leaving = sum(max(float(span.counts.sum()) - span.staying, 0.0) for span in self.spans)
        return self.level.cost * leaving

    def tighten(self, run: Run) -> None:
        """Run one round."""
        before = self.bound
        for span in self.spans:
            if not run.stopping():
                span.tighten(self.iterations, run)
        self.gain = self.bound - before
        self.rate = self.gain / self.work
        self.done += self.iterations


class WindowBounds:
    """The best windows so far, of GPUs and of nodes."""

    def __init__(self, view: View, run: Run) -> None:
        self.view = view
        self.levels = [_LevelBound(view, level, run) for level in levels(view)]

    def tighten(self, run: Run, *, at_any_size: bool) -> bool:
        """Spend each round on the level that gains most; return whether the bound has risen.

        Nodes begin: with skewed loads the other bounds prove next to nothing about a few parts.
        """
        before = sum(state.bound for state in self.levels)
        work_left = WORK if run.remaining() is None else math.inf
        waiting = [
            state
            for state in reversed(self.levels)
            if state.spans
            and state.level.size > 1
            and (at_any_size or state.entries <= MAX_ENTRIES)
        ]
        while waiting and not run.stopping():
            chosen = max(waiting, key=lambda state: state.rate)
            is_due = at_any_size and not chosen.done
            is_converged = chosen.gain <= CONVERGED * sum(state.bound for state in self.levels)
            if is_converged or (chosen.work > work_left and not is_due):
                waiting.remove(chosen)
            else:
                work_left -= chosen.work
                chosen.tighten(run)
        return sum(state.bound for state in self.levels) > before

    def certificate(self) -> WindowCertificate:
        """Return the windows with their bound."""
        gpus, nodes = (
            tuple(window for span in state.spans for window in span.windows)
            for state in self.levels
        )
        return WindowCertificate(bound=chain_bound(self.view, gpus, nodes), gpus=gpus, nodes=nodes)


def column_duals(counts: FloatArray, chosen: BoolArray) -> FloatArray:
    """Return the column duals of an optimal sub-graph `chosen` [n, n], by Bellman-Ford."""
    inside, outside = np.where(chosen, counts, np.inf), np.where(chosen, -np.inf, counts)
    duals = np.zeros(len(counts))
    for _ in counts:
        required = (outside - (inside - duals).min(axis=1, keepdims=True)).max(axis=0)
        if (required <= duals).all():
            break
        duals = np.maximum(duals, required)
    return duals


def _matching_duals(counts: FloatArray, size: int) -> FloatArray:
    """Return column duals of the b-matching with b = `size`, by block-coordinate descent."""
    duals = np.zeros(len(counts))
    for table in (counts, np.ascontiguousarray(counts.T)) * DUAL_SWEEPS:
        duals = np.sort(table - duals, axis=1)[:, -size - 1 :][:, :2].mean(axis=1)
    return duals
