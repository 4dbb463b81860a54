"""Fits a large placement to rows that `constraints` cannot state: an ILP, and then swaps.

The user's model has only the added rows. Each solve extends it to an ILP over some *free* counts
n[l, g, e], the replicas of an expert on a GPU, while the others keep the plan's values m. It has
no loads. Each expert keeps its number of replicas, and each expert group its node:

    maximise    sum w n over the plan's replicas, where w rises a little with the replica's load
    subject to  sum_g (n - m) = 0 for each expert, and sum_e (n - m) = 0 for each GPU,
                the limits on moves, and the user's rows

At first only the swaps of *suspect* replicas are free, whose moves may satisfy a violated row:
within their nodes, and then between all GPUs. Next come their whole layers, and at last all layers
that the rows mention. The masks and counts are arrays [L, G, E].
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.costs.replicas import replicas_by_gpu
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.engines.pulp_arrays import columns_of, values_of
from planner.solvers.engines.pulp_model import Problem, pulp, substituted, weighted_sum
from planner.solvers.expert_placement.formulation.copies import Index, LazyCopies, counts_of_plan
from planner.solvers.expert_placement.formulation.swap_repair import balance_by_swaps
from planner.solvers.libraries.pulp_library import PULP

_ILP_SHARE = 0.75
"""Share of the remaining time for an ILP; the swaps need the rest."""


class FewestMoves:
    """A user's model around a `plan`, whose replicas score `weights` if they stay."""

    def __init__(self, view: View, plan: Placement, weights: Mapping[Index, int]) -> None:
        self.view = view
        self.plan = plan
        self.weights = weights
        self.copies = LazyCopies(view, Problem("placement"))
        self.counts = replicas_by_gpu(plan.by_gpu(view), view.experts)
        self._placed = plan.by_gpu(view)  # The result of the last solve.
        self.most = self._most_around(self.counts)

    def _most_around(self, counts: IntArray) -> IntArray:
        """Return the highest counts within the pins, if each group keeps its node of `counts`."""
        is_allowed = np.ones(counts.shape, bool)
        if self.view.pin_mask is not None:
            is_allowed &= self.view.pin_mask
        if self.view.confined_groups:
            is_allowed &= self._in_same_node(counts > 0)
        return np.where(is_allowed, self.copies.most, 0)

    def placement(self, _: FloatArray) -> IntArray:
        """Return the experts [L, G, c] of the last solve, if the variables still agree with it."""
        counts = replicas_by_gpu(self._placed, self.view.experts)
        for index, variable in self.copies.created.items():
            if round(variable.varValue) != counts[index]:
                raise CapabilityError("this model has only your constraints; use its `solve`")
        return self._placed

    def solve(self, engine: Callable[[Any, Run], Outcome], model: Any, run: Run) -> Outcome:
        """Solve a model on the `copies`, in the first neighbourhood that has a solution."""
        for is_free in self._neighbourhoods(model):
            program, free = self._program(model, is_free & (self.most > 0))
            outcome = replace(engine(program, run.part(_ILP_SHARE)), bound=None)
            if outcome.status is not Status.INFEASIBLE:
                break
        if not outcome.has_solution:
            return outcome

        counts = self.counts.copy()
        for index, variable in free.items():
            counts[index] = round(variable.varValue)
        experts = np.broadcast_to(np.arange(self.view.experts), counts.shape)
        placed = experts.ravel().repeat(counts.ravel()).reshape(self._placed.shape)
        return self.balanced(model, placed, outcome, run)

    def balanced(self, model: Any, placed: IntArray, outcome: Outcome, run: Run) -> Outcome:
        """Return `outcome` with the solution that swaps reach from the experts `placed`."""
        counts = replicas_by_gpu(placed, self.view.experts)
        for index, variable in self.copies.created.items():
            variable.varValue = counts[index]

        rows = model.constraints()
        if model.objective is not None:  # The swaps must keep the value of the user's objective.
            rows = [*rows, model.sense * (model.objective - model.objective.value()) <= 0]
        swap_run = run.part()
        most = self._most_around(counts)
        self._placed = balance_by_swaps(
            self.view, placed.copy(), self.plan, self.copies.created, rows, swap_run, most
        )
        stopped_by = outcome.stopped_by or swap_run.ended_by
        return replace(outcome, values=values_of(columns_of(model)), stopped_by=stopped_by)

    def _neighbourhoods(self, model: Any) -> Iterator[BoolArray]:
        """Yield ever larger masks of free counts; the last excludes no feasible solution."""
        if model.objective is None:
            is_held = self.counts > 0
            is_suspect = self._suspects(model)
            on_suspect_gpu = np.asarray(is_suspect.any(axis=2, keepdims=True))
            in_layer = is_suspect.any(axis=(1, 2), keepdims=True)

            # A suspect goes to a partner GPU, and any replica from there takes its slot.
            for is_partner in (self._in_same_node(on_suspect_gpu), in_layer):
                is_displaced = is_held & is_partner
                is_target = is_suspect.any(axis=1, keepdims=True) & is_partner
                is_refill = is_displaced.any(axis=1, keepdims=True) & on_suspect_gpu
                yield is_displaced | is_target | is_refill
            yield np.broadcast_to(in_layer, is_held.shape)

        # Other layers matter only if they can give up moves.
        is_relevant = np.full(self.counts.shape, self.view.fields.limits.moves is not None)
        is_relevant[list({layer for layer, _, _ in self.copies.created})] = True
        yield is_relevant

    def _suspects(self, model: Any) -> BoolArray:
        """Return the plan's replicas whose move may satisfy a violated row or bound."""
        too_high: set[int] = set()  # The `id` of variables, as in the next set.
        too_low: set[int] = set()
        values = counts_of_plan(self.view, self.copies.created, self.plan)
        for row in PULP.unmet_rows(model.constraints(), values):
            # PuLP's sense is -1 for `<=`, 1 for `>=`, and 0 for an equation.
            direction = row.sense or -(row.value() or 0)
            too_high |= {term.id for term, factor in row.items() if direction * factor <= 0}
            too_low |= {term.id for term, factor in row.items() if direction * factor >= 0}

        is_suspect = np.zeros(self.counts.shape, bool)
        for (layer, gpu, expert), variable in self.copies.created.items():
            is_out_of_bounds = not variable.valid(0)
            if variable.id in too_low or is_out_of_bounds:
                is_suspect[layer, :, expert] = True
            elif variable.id in too_high:
                is_suspect[layer, gpu, expert] = True
        return np.asarray(is_suspect & (self.counts > 0))

    def _in_same_node(self, mask: BoolArray) -> BoolArray:
        """Return a mask [L, G, ...] extended from each GPU to its whole node."""
        node_of_gpu = self.view.node_of_gpu
        in_node = np.zeros_like(mask)
        for node in np.unique(node_of_gpu):
            gpus = node_of_gpu == node
            in_node[:, gpus] = mask[:, gpus].any(axis=1, keepdims=True)
        return in_node

    def _program(self, model: Any, is_free: BoolArray) -> tuple[Any, dict[Index, Any]]:
        """Return the ILP of a neighbourhood, and its free counts."""
        created = self.copies.created
        fixed = [(created[at], int(self.counts[at])) for at in created if not is_free[at]]
        program = substituted(model, fixed)

        free: dict[Index, Any] = {}
        sums = defaultdict(list)  # The free counts of each expert, and of each GPU.
        for layer, gpu, expert in np.argwhere(is_free).tolist():
            index = layer, gpu, expert
            if index in created:
                variable = program.copy_variable(created[index])
            else:
                variable = program.add_variable(f"free{len(free)}", 0, self.copies.most, "Integer")
            free[index] = variable
            sums[layer, "expert", expert].append(index)
            sums[layer, "gpu", gpu].append(index)

        for indices in sums.values():
            total = weighted_sum((free[index], 1) for index in indices)
            program.add(total == int(self.counts[tuple(zip(*indices, strict=True))].sum()))
        self._add_move_limits(program, free, is_free)

        if model.objective is None:
            staying = free.keys() & self.weights.keys()
            lost = [(free[index], -self.weights[index]) for index in sorted(staying)]
            program.setObjective(program.objective + weighted_sum(lost))
        return program, free

    def _add_move_limits(self, program: Any, free: dict[Index, Any], is_free: BoolArray) -> None:
        """Limit the experts that the GPUs fetch, since they do not hold them now."""
        view = self.view
        limits = view.fields.limits
        if limits.moves is None and limits.moves_per_gpu is None:
            return

        fixed_moves = ((self.counts > 0) & ~view.held_now & ~is_free).sum(axis=2)  # [L, G]
        fetched = defaultdict(list)  # By layer and GPU.
        for (layer, gpu, expert), count in free.items():
            if not view.held_now[layer, gpu, expert]:
                is_fetched = program.add_variable(f"fetched({layer},{expert},{gpu})", cat="Binary")
                program.add(count <= self.copies.most * is_fetched)
                fetched[layer, gpu].append(is_fetched)

        if limits.moves is not None:
            program.add(pulp.lpSum(fetched.values()) <= limits.moves - int(fixed_moves.sum()))
        if limits.moves_per_gpu is not None:
            for place, binaries in fetched.items():
                program.add(pulp.lpSum(binaries) <= limits.moves_per_gpu - int(fixed_moves[place]))
