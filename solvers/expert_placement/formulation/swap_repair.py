"""Local search on the MIP start of the load ILP: swaps of two replicas that satisfy its rows.

After a user has added constraints, the start is the feasible placement that is nearest to the
default plan, which ignores the loads. On a large model, branch and bound does not repair that.
The search keeps the replica counts, each replica's share of the tokens, and the user's own
variables.
"""

import itertools
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import CONTINUOUS
from planner.models.expert_placement.costs.loads import shares_of, slot_loads
from planner.models.expert_placement.costs.replicas import replicas_by_gpu
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.proofs.peaks.layers import step_weights
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run
from planner.solvers.engines.solutions import TOLERANCE
from planner.solvers.expert_placement.common.shares import best_shares
from planner.solvers.expert_placement.common.swap_ranges import swap_ranges
from planner.solvers.expert_placement.formulation.copies import Index
from planner.solvers.expert_placement.formulation.load_ilp import MOVE_CONSTRAINTS
from planner.solvers.expert_placement.formulation.scaled_program import ScaledProgram
from planner.solvers.libraries.pulp_library import PULP


def repair_by_swaps(
    view: View,
    program: ScaledProgram,
    placement: Callable[[FloatArray], IntArray],
    copies: Mapping[Index, Any],
    original: Placement,
    rows: Sequence[Any],
    run: Run,
) -> None:
    """Improve the solution in the PuLP variables `copies`, such that the `rows` still hold.

    `placement` reads it from them. Layers that equal the `original` plan stay as they are.
    """
    # Every swap keeps the counts of slots and replicas. The rows on moves have variables that a
    # swap does not update, so moves are counted directly.
    skipped = program.row_names(("slots", "given_count", *MOVE_CONSTRAINTS))
    checked_rows = [row for row in rows if row.name not in skipped]
    balance_by_swaps(view, placement(np.empty(0)), original, copies, checked_rows, run)


def balance_by_swaps(
    view: View,
    placed: IntArray,
    original: Placement,
    variables: Mapping[Index, Any],
    rows: Sequence[Any],
    run: Run,
    most: IntArray | None = None,
) -> IntArray:
    """Improve and return the layers of `placed` [L, G, c] that differ from the `original` plan.

    The PuLP `variables` are kept equal to the replica counts, and the `rows` on them keep holding.
    `most` [L, G, E] limits the counts, if not all of them have a variable.
    """
    search = _SwapSearch(view, placed, variables, rows, most, run)

    # The layers take turns, so that a time limit leaves none of them unbalanced.
    is_changed = search.counts != replicas_by_gpu(original.by_gpu(view), view.experts)
    layers = np.flatnonzero(is_changed.any(axis=(1, 2))).tolist()
    while layers:
        layers = [layer for layer in layers if search.sweep(layer, run)]
    return search.placed


class _Swap(NamedTuple):
    """An exchange of the replicas in two slots of a layer."""

    gpus: tuple[int, int]
    slots: tuple[int, int]


class _SwapSearch:
    """A placement [L, G, c] with its slots' shares; the variables are kept equal to it."""

    def __init__(
        self,
        view: View,
        placed: IntArray,
        variables: Mapping[Index, Any],
        rows: Sequence[Any],
        most: IntArray | None,
        run: Run,
    ) -> None:
        self.view = view
        self.placed = placed
        self.variables = variables
        self.most = most

        planned = best_shares(view, placed, run) if view.fields.split == "uneven" else None
        one_token = np.ones((view.layers, view.experts))
        self.shares = slot_loads(one_token, placed, shares_of(view, placed, planned))
        self.counts = replicas_by_gpu(placed, view.experts)  # [L, G, E]
        self.steps = step_weights(view, view.profile.step_count)  # [step, L, E]

        # Short rows come first, since they reject a swap most cheaply.
        self.rows_of: dict[int, list[Any]] = defaultdict(list)
        for row in sorted(rows, key=len):
            for variable in row:
                self.rows_of[variable.id].append(row)

    def sweep(self, layer: int, run: Run) -> bool:
        """Make each GPU's best feasible swap, the busiest GPU first; return whether any gained."""
        has_gained = False
        busy_time = self._tokens(layer).sum(axis=(1, 2)) / self.view.speed
        for gpu in np.argsort(-busy_time, kind="stable").tolist():
            if run.stopping():
                return False
            for swap in self._gaining_swaps(layer, gpu):
                experts = self.placed[layer, swap.gpus, swap.slots].tolist()
                self._apply(layer, swap)
                if self._is_feasible(layer, swap.gpus, experts):
                    has_gained = True
                    break
                self._apply(layer, swap)  # Undo it.
        return has_gained

    def _tokens(self, layer: int) -> FloatArray:
        """Return the load of each slot, as [G, c, step]."""
        of_experts = self.steps[:, layer].T[self.placed[layer]]
        return np.asarray(of_experts * self.shares[layer, ..., None])

    def _gaining_swaps(self, layer: int, gpu: int) -> Iterator[_Swap]:
        """Yield the swaps with one of a GPU's replicas that lower the objective, the best first."""
        view = self.view
        tokens = self._tokens(layer)
        times = tokens.sum(axis=1) / view.speed[:, None]  # [G, step]
        is_ever_busiest = gpu in times.argmax(axis=0)
        if view.gpus == 1 or not (is_ever_busiest or view.move_price):
            return

        # [partner, step]: the peak of the GPUs that take no part in the swap.
        others = times.copy()
        others[gpu] = 0
        runner_up, busiest = np.sort(others, axis=0)[-2:]
        other_peak = np.asarray(np.where(others == busiest, runner_up, busiest))

        # The axes are [own slot, partner, partner's slot, step].
        shift = tokens[gpu][:, None, None] - tokens
        own_time = times[gpu] - shift / view.speed[gpu]
        partner_time = times[:, None] + shift / view.speed[:, None, None]
        pair_peak = np.maximum(own_time, partner_time)
        peak_of_others = other_peak[:, None]
        cost = np.maximum(pair_peak, peak_of_others).sum(axis=3)
        cost[:, gpu] = np.inf

        placed = self.placed[layer]
        partners = np.arange(view.gpus)[:, None]
        own_experts = placed[gpu][:, None, None]
        if view.counts_moves:
            # [partner, E]: the further moves if a replica goes from this GPU to the partner.
            extra_moves = view.held_now[layer, gpu].astype(int) - view.held_now[layer]
            outgoing = extra_moves[partners, own_experts]
            cost += view.move_price * (outgoing - extra_moves[partners, placed])

        if view.planning_rule is not None:
            # Shares change if a replica leaves its range, or joins another of its expert.
            (ranges,) = swap_ranges(view.planning_rule, placed[None], None)
            lowest, highest = ranges[..., 0], ranges[..., 1]
            own_lowest, own_highest = ranges[gpu].T[..., None, None]
            cannot_leave = (partners < own_lowest) | (partners > own_highest)
            cannot_come = (gpu < lowest) | (gpu > highest)
            counts = self.counts[layer]
            joins = (counts[partners, own_experts] > 0) | (counts[gpu, placed] > 0)
            cost[cannot_leave | cannot_come | joins] = np.inf

        gaining = np.argwhere(cost < times.max(axis=0).sum() * (1 - CONTINUOUS))
        order = np.argsort(cost[tuple(gaining.T)], kind="stable")
        for slot, partner, partner_slot in gaining[order].tolist():
            yield _Swap(gpus=(gpu, partner), slots=(slot, partner_slot))

    def _apply(self, layer: int, swap: _Swap) -> None:
        """Exchange the two replicas, with their shares."""
        where = layer, swap.gpus, swap.slots
        experts = self.placed[where].tolist()
        for expert, source, target in zip(experts, swap.gpus, reversed(swap.gpus), strict=True):
            for gpu, change in ((source, -1), (target, 1)):
                self.counts[layer, gpu, expert] += change
                if (layer, gpu, expert) in self.variables:
                    self.variables[layer, gpu, expert].varValue += change
        self.placed[where] = experts[::-1]
        self.shares[where] = self.shares[where][::-1]

    def _is_feasible(self, layer: int, gpus: tuple[int, int], experts: list[int]) -> bool:
        """Return whether the solution is within all limits after a swap."""
        for gpu, expert in itertools.product(gpus, experts):
            index = layer, gpu, expert
            if self.most is not None and self.counts[index] > self.most[index]:
                return False
            variable = self.variables.get(index)
            if variable is None:
                continue
            if not variable.valid(TOLERANCE):
                return False
            if any(map(PULP.violation, self.rows_of[variable.id])):
                return False
        if not self.view.counts_moves:
            return True

        limits = self.view.fields.limits
        moves = ((self.counts > 0) & ~self.view.held_now).sum(axis=2)  # [L, G]
        if limits.moves is not None and moves.sum() > limits.moves:
            return False
        return limits.moves_per_gpu is None or bool(moves.max() <= limits.moves_per_gpu)
