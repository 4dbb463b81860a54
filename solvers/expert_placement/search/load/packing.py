"""The method `packing`: local search, then exact search and the ILP for layers with a gap.

The program is in `formulation/load_ilp.py`.
"""

import math
import time
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement.costs.objectives import layer_costs, moves, split_peaks
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.packings import is_lower_bound
from planner.models.expert_placement.proofs.peaks import load_bound
from planner.models.expert_placement.proofs.step_packings import placements_below
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Status
from planner.solvers.expert_placement.common.answers import NO_GROUP_ASSIGNMENT, method
from planner.solvers.expert_placement.common.pins import GroupAssignmentError
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.formulation.decoding import load_placement
from planner.solvers.expert_placement.formulation.load_ilp import build_load_ilp
from planner.solvers.expert_placement.formulation.scaled_program import has_integer_loads
from planner.solvers.expert_placement.search.load import balance
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate

DEFAULT_SECONDS = 60.0
"""Seconds for all programs together if there is no time limit."""


@method
def solve(view: View, run: Run) -> Answer:
    """Run the local search, then solve the program for each layer that still has a gap."""
    bounds, values = _LayerBounds(view, run), np.full(view.layers, np.inf)
    counting = bounds.certificate()
    placed, heuristic = _solve_heuristically(view, counting, bounds, run)
    if isinstance(heuristic.plan, Placement):
        placed = heuristic.plan.by_gpu(view).copy()
        values = layer_costs(view, view.profile, placed, heuristic.plan.shares)
        if view.price:
            values += view.price * moves(view, placed).sum(axis=1)
    has_gap = values > bounds.lower * (1 + run.budget.gap)
    blocks = [[layer] for layer in np.flatnonzero(has_gap).tolist()]
    if blocks and view.fields.limits.moves is not None:
        # The budget of moves couples the layers.
        blocks = [list(range(view.layers))]
    solver_bound, outcomes = float(bounds.lower.sum()), []
    is_placed = np.full(view.layers, heuristic.plan is not None)
    ilp_run = run.part(seconds=DEFAULT_SECONDS) if run.remaining() is None else run
    for done, layers in enumerate(blocks):
        if ilp_run.stopping():
            break
        is_integral = has_integer_loads(view, layers)
        program, copies = build_load_ilp(view, layers, bounds.lower, is_integral=is_integral)
        known_bound = bounds.lower[layers].sum()
        time_share = min(0.9, 2 / (len(blocks) - done + 1))
        outcomes.append(outcome := program.solve(ilp_run.part(time_share)))
        if outcome.status is Status.INFEASIBLE and heuristic.plan is None:
            return Answer(infeasible=True, solver=outcome.backend, notes=heuristic.notes)
        solver_bound += max((outcome.bound or 0.0) / program.scale - known_bound, 0.0)
        objective = math.inf if outcome.objective is None else outcome.objective / program.scale
        if objective < values[layers].sum() * (1 - 1e-9):
            placed[layers] = load_placement(program, copies, outcome.values)
            is_placed[layers] = True
            bounds.extend(placed, layers)
    if not is_placed.all():
        return heuristic
    answer = balance.with_shares(view, relabelled(view, placed), bounds.certificate(), run)
    if not outcomes:
        return run.better(answer, counting.bound)
    return replace(
        run.better(answer, counting.bound),
        solver_bound=min(solver_bound * (1 - 1e-9), answer.objective or 0.0),
        solver=outcomes[0].backend,
        backends=outcomes[0].backends,
        stopped_by=next(
            (result.stopped_by for result in outcomes if result.stopped_by), ilp_run.stopping()
        ),
        deterministic=False,
    )


def _solve_heuristically(
    view: View, counting: PeakCertificate, bounds: "_LayerBounds", run: Run
) -> tuple[IntArray, Answer]:
    """Return the placement of the local search, and its answer, which may have no plan."""
    try:
        initial = balance.quick_placement(view, run)
        placed = balance.improve_placement(view, initial, balance.ITERATIONS, run)
    except GroupAssignmentError:
        return contiguous(view), Answer(certificate=counting, notes=(NO_GROUP_ASSIGNMENT,))
    answer = balance.finish_answer(view, placed, counting, run)
    run.report("search", answer=answer, bound=counting.bound)
    if view.sums_steps and not view.counts_moves:
        placed = bounds.branch_and_bound(placed.copy())
        answer = balance.finish_answer(view, placed, counting, run)
    bounds.extend(placed, list(range(view.layers)))
    return placed, answer


class _LayerBounds:
    """A lower bound on each layer's peak that can be verified without a solver."""

    def __init__(self, view: View, run: Run) -> None:
        self.view, self.run = view, run
        self.counting, self.lower = peak_certificate(view, run)
        self.exhausted = np.zeros(view.layers)

    def branch_and_bound(self, placed: IntArray) -> IntArray:
        """Make the tiny layers of a placement optimal for `step_load`, and return it."""
        view = self.view
        for layer, value in enumerate(layer_costs(view, view.profile, placed)):
            begun = time.monotonic()
            if self.run.stopping() or (better := placements_below(view, layer, value)) is None:
                break
            if len(better):
                placed[layer] = better[0]
            optimum = layer_costs(view, view.profile, placed)[layer]
            if optimum > self.lower[layer] * (1 + 1e-12):
                self.lower[layer] = self.exhausted[layer] = optimum
                self.run.reserve += time.monotonic() - begun
        return placed

    def extend(self, placed: IntArray, layers: list[int]) -> None:
        """Try to prove by exhaustive search that these layers of a placement are optimal."""
        peaks = split_peaks(self.view, self.view.profile.weights, placed)
        for layer in layers:
            begun, is_open = time.monotonic(), peaks[layer] > self.lower[layer] * (1 + 1e-12)
            if (
                is_open
                and not self.run.stopping()
                and is_lower_bound(self.view, layer, float(peaks[layer]))
            ):
                self.lower[layer] = self.exhausted[layer] = peaks[layer]
                # Verification repeats the search, so it needs the same time.
                self.run.reserve += time.monotonic() - begun

    def certificate(self) -> PeakCertificate:
        exhausted = self.exhausted if self.exhausted.any() else None
        bound, multipliers = load_bound(self.view, self.lower), self.counting.multipliers
        return PeakCertificate(bound=bound, exhausted=exhausted, multipliers=multipliers)
