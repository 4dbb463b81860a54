"""Local search on the MIP start of the load ILP: swaps of two replicas that satisfy its rows.

After a user has added constraints, the start is the feasible placement that is nearest to the
default plan, which ignores the loads. On a large model, branch and bound does not repair that.
The search needs even shares. It keeps the replica counts, and the user's own variables.
"""

import itertools
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import CONTINUOUS
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.solutions import TOLERANCE
from planner.solvers.expert_placement.formulation.load_ilp import MOVE_CONSTRAINTS, Copies
from planner.solvers.expert_placement.formulation.scaled_program import ScaledProgram


def repair_by_swaps(
    view: View,
    program: ScaledProgram,
    copies: list[Copies],
    original: Placement,
    rows: Sequence[Any],
    run: Run,
) -> None:
    """Improve the solution in the PuLP variables `copies`, such that the `rows` still hold.

    Layers that equal the `original` plan stay as they are.
    """
    # The rows on moves have variables that a swap does not update, so moves are counted directly.
    move_rows = program.row_names(MOVE_CONSTRAINTS)
    search = _SwapSearch(view, copies, [row for row in rows if row.name not in move_rows])

    steps = step_weights(view, view.profile.step_count)  # [step, L, E]
    for layer, counts in enumerate(search.counts):
        holds = original.by_gpu(view)[layer, :, :, None] == np.arange(view.experts)  # [G, c, E]
        if (counts != holds.sum(axis=1)).any():
            search.descend(layer, (steps[:, layer] / counts.sum(axis=0)).T, run)


class _SwapSearch:
    """The replica `counts` [L, G, E] of a solution, which are kept equal to its variables."""

    def __init__(self, view: View, copies: list[Copies], rows: Sequence[Any]) -> None:
        self.view = view
        self.copies = copies
        self.counts = np.zeros((view.layers, view.gpus, view.experts), np.int64)
        for layer, gpu in np.ndindex(view.layers, view.gpus):
            self.counts[layer, gpu] = [round(variable.varValue) for variable in copies[layer][gpu]]

        # Short rows come first, since they reject a swap most cheaply.
        self.rows_of: dict[int, list[Any]] = defaultdict(list)
        for row in sorted(rows, key=len):
            for variable in row:
                self.rows_of[id(variable)].append(row)

    def descend(self, layer: int, tokens: FloatArray, run: Run) -> None:
        """Make the best feasible swap between each pair of GPUs in turn, until none gains.

        `tokens` [E, step] is the load of one replica of each expert.
        """
        has_gained = True
        while has_gained and not run.stopping():
            has_gained = False
            for gpus in itertools.combinations(range(self.view.gpus), 2):
                for experts in self._gaining_swaps(layer, gpus, tokens):
                    self._swap(layer, gpus, experts, 1)
                    if self._is_feasible(layer, gpus, experts):
                        has_gained = True
                        break
                    self._swap(layer, gpus, experts, -1)

    def _gaining_swaps(
        self, layer: int, gpus: tuple[int, int], tokens: FloatArray
    ) -> list[tuple[int, int]]:
        """Return the experts of two GPUs whose swap lowers the objective, the best pair first."""
        view = self.view
        first, second = gpus
        counts = self.counts[layer]
        on_first = np.flatnonzero(counts[first])[:, None]
        on_second = np.flatnonzero(counts[second])

        times = counts @ tokens / view.speed[:, None]  # [G, step]
        shift = tokens[on_first] - tokens[on_second]  # [expert of first, expert of second, step]
        pair_peak = np.maximum(
            times[first] - shift / view.speed[first], times[second] + shift / view.speed[second]
        )
        other_peak = np.delete(times, gpus, axis=0).max(axis=0, initial=0)
        cost = np.maximum(pair_peak, other_peak).sum(axis=2)

        if view.counts_moves:
            # [E]: the further moves if a replica goes from the first GPU to the second.
            extra_moves = view.held_now[layer, first].astype(int) - view.held_now[layer, second]
            cost += view.move_price * (extra_moves[on_first] - extra_moves[on_second])

        i, j = np.nonzero(cost < times.max(axis=0).sum() * (1 - CONTINUOUS))
        order = np.argsort(cost[i, j], kind="stable")
        return list(zip(on_first[i[order], 0].tolist(), on_second[j[order]].tolist(), strict=True))

    def _swap(self, layer: int, gpus: tuple[int, int], experts: tuple[int, int], sign: int) -> None:
        """Send each GPU's expert to the other GPU; a `sign` of -1 undoes that."""
        for expert, source, target in zip(experts, gpus, reversed(gpus), strict=True):
            for gpu, change in ((source, -sign), (target, sign)):
                self.counts[layer, gpu, expert] += change
                self.copies[layer][gpu][expert].varValue += change

    def _is_feasible(self, layer: int, gpus: tuple[int, int], experts: tuple[int, int]) -> bool:
        """Return whether the solution is within all limits after a swap."""
        for gpu, expert in itertools.product(gpus, experts):
            variable = self.copies[layer][gpu][expert]
            if not variable.valid(TOLERANCE):
                return False
            if not all(row.valid(TOLERANCE) for row in self.rows_of[id(variable)]):
                return False
        if not self.view.counts_moves:
            return True

        limits = self.view.fields.limits
        moves = ((self.counts > 0) & ~self.view.held_now).sum(axis=2)  # [L, G]
        if limits.moves is not None and moves.sum() > limits.moves:
            return False
        return limits.moves_per_gpu is None or bool(moves.max() <= limits.moves_per_gpu)
