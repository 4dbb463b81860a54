"""The method `packing`: local search, then exact search and the ILP for layers with a gap.

The method minimises the sum of the layers' peaks. There are three phases:

1. The local search of `balance` finds a placement.
2. Exhaustive searches try to prove each layer optimal. Their bounds go into the certificate, since
   they can be verified without a solver.
3. Each layer whose cost still exceeds its lower bound goes to the integer program of
   `formulation/load_ilp.py`. The solver's bound is reported separately.

Moves may have a price, which is added to the objective (`view.move_price` per move), or a limit.
"""

import math
import time
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.loads import split_peaks
from planner.models.expert_placement.costs.objectives import layer_costs, moves
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.packings import is_lower_bound
from planner.models.expert_placement.proofs.peaks.layers import load_bound
from planner.models.expert_placement.proofs.step_packings import placements_below
from planner.models.expert_placement.view import BoolArray, View
from planner.solvers.conflict import Conflict, conflict_reason, deletion_filter
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Status
from planner.solvers.expert_placement.common.answers import NO_GROUP_ASSIGNMENT, method
from planner.solvers.expert_placement.common.pins import GroupAssignmentError
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.formulation.decoding import load_placement
from planner.solvers.expert_placement.formulation.layer_rules import (
    add_rule_rows,
    has_integer_factors,
)
from planner.solvers.expert_placement.formulation.load_ilp import build_load_ilp
from planner.solvers.expert_placement.formulation.scaled_program import has_integer_loads
from planner.solvers.expert_placement.search.load import balance
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate
from planner.solvers.expert_placement.search.load.stages.finishing import finish_answer, with_shares
from planner.solvers.expert_placement.search.load.stages.quick_start import quick_placement
from planner.solvers.rebalancing.policy import preserve_slots

DEFAULT_SECONDS = 60.0
"""Seconds for all programs together if there is no time limit."""
DEFAULT_SECONDS_WITH_RULES = 3.0
"""The same under `constraints`, where most layers need a program."""
MAX_TIME_SHARE = 0.9
"""Largest share of the remaining time that one program gets."""
_SOLVER_TOLERANCE = 1e-9
"""Relative error that is allowed for in the objective and the bound of a program."""
_ROUNDING = 1e-12
"""Relative difference up to which a layer's cost counts as equal to its bound."""


@method
def solve(view: View, run: Run) -> Answer:
    """Run the local search, then solve the program for each layer that still has a gap."""
    bounds = _LayerBounds(view, run)
    heuristic_answer = _solve_heuristically(view, bounds.certificate(), bounds, run)
    ilp_run = run.part(seconds=DEFAULT_SECONDS) if run.remaining() is None else run
    return _close_gaps(view, (), heuristic_answer, bounds, ilp_run)


def within_rules(view: View, rules: Sequence[Rule], heuristic_answer: Answer, run: Run) -> Answer:
    """Run phases 2 and 3 with the user's rules, which the plan of the given answer meets."""
    bounds = _LayerBounds(view, run)
    if isinstance(heuristic_answer.plan, Placement):
        bounds.try_to_prove(heuristic_answer.plan.by_gpu(view), list(range(view.layers)))
    ilp_run = run.part(seconds=DEFAULT_SECONDS_WITH_RULES) if run.remaining() is None else run
    answer = _close_gaps(view, rules, heuristic_answer, bounds, ilp_run)
    if not answer.infeasible:
        return answer

    # The limit on moves couples the layers, so a conflict may need all of them.
    layers = list(range(view.layers))

    def are_in_conflict(owners: list[int]) -> bool:
        program, variables = build_load_ilp(view, layers, bounds.lower, is_integral=False)
        add_rule_rows(program, view, [rules[owner] for owner in owners], layers, variables)
        return program.solve(ilp_run).status is Status.INFEASIBLE

    needed = deletion_filter(range(len(rules)), are_in_conflict)
    labels = [rules[owner].name for owner in needed]
    if view.fields.limits.moves is not None:  # The repair has met the rules with more moves.
        labels.append("limits.moves")

    stopped_by = ilp_run.stopping()
    conflict = Conflict(tuple(labels), not stopped_by, stopped_by)
    return replace(answer, reasons=(conflict_reason(conflict, field="constraints"),))


def _close_gaps(
    view: View,
    rules: Sequence[Rule],
    heuristic_answer: Answer,
    bounds: "_LayerBounds",
    ilp_run: Run,
) -> Answer:
    """Run phase 3, within the time of `ilp_run`."""
    run = bounds.run

    # Without a plan to continue from, a layer costs infinity until a program places it.
    heuristic_plan = heuristic_answer.plan
    placed = contiguous(view)
    costs = np.full(view.layers, np.inf)
    if isinstance(heuristic_plan, Placement):
        placed = heuristic_plan.by_gpu(view).copy()
        costs = _costs_by_layer(view, placed, heuristic_plan.shares)
    is_placed = np.full(view.layers, heuristic_plan is not None)

    # A block is a list of the layers that are solved in one program.
    blocks = _unsolved_blocks(view, has_gap=costs > bounds.lower * (1 + run.budget.gap))
    solver_bound = float(bounds.lower.sum())
    outcomes = []
    for index, layers in enumerate(blocks):
        if ilp_run.stopping():
            break

        is_integral = has_integer_loads(view, layers) and has_integer_factors(rules)
        program, variables = build_load_ilp(view, layers, bounds.lower, is_integral=is_integral)
        add_rule_rows(program, view, rules, layers, variables)
        outcome = program.solve(ilp_run.part(_time_share(blocks_left=len(blocks) - index)))
        outcomes.append(outcome)
        if outcome.status is Status.INFEASIBLE and heuristic_plan is None:
            return Answer(infeasible=True, solver=outcome.backend, notes=heuristic_answer.notes)

        # The program's objective is the cost of its layers times `scale`.
        block_cost = math.inf if outcome.objective is None else outcome.objective / program.scale
        block_bound = (outcome.bound or 0.0) / program.scale

        # The total has the verifiable bounds of these layers already, so add only the improvement.
        solver_bound += max(block_bound - bounds.lower[layers].sum(), 0.0)

        if block_cost < costs[layers].sum() * (1 - _SOLVER_TOLERANCE):
            placed[layers] = load_placement(program, variables, outcome.values)
            is_placed[layers] = True
            bounds.try_to_prove(placed, layers)

    if not is_placed.all():
        return heuristic_answer

    # `relabelled` renumbers interchangeable GPUs to save moves. `with_shares` builds the answer,
    # and optimises how tokens are divided among replicas if the instance allows uneven shares.
    if not rules:  # They may tell such GPUs apart.
        placed = relabelled(view, placed)
    elif view.current is not None:
        placed = preserve_slots(placed, view.current)
    answer = with_shares(view, placed, bounds.certificate(), run)

    # `run.better` keeps a plan that was reported earlier if its objective is closer to the bound.
    best_answer = run.better(answer, bounds.initial_proof.bound)
    if not outcomes:
        return best_answer

    stop_reasons = (outcome.stopped_by for outcome in outcomes if outcome.stopped_by)
    return replace(
        best_answer,
        solver_bound=min(solver_bound * (1 - _SOLVER_TOLERANCE), answer.objective or 0.0),
        solver=outcomes[0].backend,
        backends=outcomes[0].backends,
        stopped_by=next(stop_reasons, ilp_run.stopping()),
        deterministic=False,
    )


def _time_share(blocks_left: int) -> float:
    """Return the share of the remaining time for the next program, at most twice an equal share.

    With 9 blocks left it is 1/5, and with 3 it is 1/2.
    """
    return min(MAX_TIME_SHARE, 2 / (blocks_left + 1))


def _costs_by_layer(view: View, placed: IntArray, shares: FloatArray | None) -> FloatArray:
    """Return the objective [L] of each layer, including the price of its moves.

    `shares` is each slot's share of its expert's tokens, or `None` if the plan chooses none.
    """
    costs = layer_costs(view, view.profile, placed, shares)
    if view.move_price:
        costs += view.move_price * moves(view, placed).sum(axis=1)  # Summed over the GPUs.
    return costs


def _unsolved_blocks(view: View, has_gap: BoolArray) -> list[list[int]]:
    """Return the layers of each program that is to be solved, given the layers with a gap [L]."""
    if has_gap.any() and view.fields.limits.moves is not None:
        return [list(range(view.layers))]  # The limit on the total moves couples all layers.
    return [[layer] for layer in np.flatnonzero(has_gap).tolist()]


def _solve_heuristically(
    view: View, proof: PeakCertificate, bounds: "_LayerBounds", run: Run
) -> Answer:
    """Run phases 1 and 2, which raise `bounds`; return an answer with `proof`.

    The answer has no plan if none was found within the pins (experts that the user has fixed to
    GPUs) and the limits on moves.
    """
    try:
        initial = quick_placement(view, run)
        placed = balance.improve_placement(view, initial, balance.ITERATIONS, run)
    except GroupAssignmentError:  # The expert groups could not be assigned to nodes.
        return Answer(certificate=proof, notes=(NO_GROUP_ASSIGNMENT,))
    answer = finish_answer(view, placed, proof, run)
    run.report("search", answer=answer, bound=proof.bound)

    # Under the objective `step_load`, a layer costs the sum of its peaks in the recorded steps. The
    # exact search for that objective cannot account for moves.
    if view.sums_steps and not view.counts_moves:
        placed = bounds.optimise_step_load(placed.copy())
        answer = finish_answer(view, placed, proof, run)
    bounds.try_to_prove(placed, list(range(view.layers)))
    return answer


class _LayerBounds:
    """A lower bound on each layer's cost that can be verified without a solver.

    Attributes
    ----------
    initial_proof
        The certificate of the bounds that need no enumeration.
    lower
        [L] the best bound so far; at first the one that needs no enumeration.
    exhausted
        [L] the bound from an exhaustive search, or 0 where there is none.
    """

    def __init__(self, view: View, run: Run) -> None:
        self.view = view
        self.run = run
        self.initial_proof, self.lower = peak_certificate(view, run)
        self.exhausted = np.zeros(view.layers)

    def optimise_step_load(self, placed: IntArray) -> IntArray:
        """Make the layers of a placement optimal for `step_load`, in place, and return it.

        The first layer that is too large for branch and bound ends the attempt.
        """
        view = self.view
        for layer, cost in enumerate(layer_costs(view, view.profile, placed)):
            begun = time.monotonic()
            if self.run.stopping():
                break
            cheaper_placements = placements_below(view, layer, cost)
            if cheaper_placements is None:  # The layer is too large.
                break

            if len(cheaper_placements):
                placed[layer] = cheaper_placements[0]  # They are sorted by cost.
            optimum = layer_costs(view, view.profile, placed)[layer]
            if self._exceeds_bound(layer, optimum):
                self._record_optimum(layer, optimum, begun)
        return placed

    def try_to_prove(self, placed: IntArray, layers: list[int]) -> None:
        """Try to prove by exhaustive search that these layers of a placement are optimal."""
        # A layer's bound rises to its peak if no placement has a lower one. The peaks [L] here are
        # those of the experts' total loads, and exclude the price of moves.
        peaks = split_peaks(self.view, self.view.profile.weights, placed)
        for layer in layers:
            begun = time.monotonic()
            peak = float(peaks[layer])
            if not self._exceeds_bound(layer, peak) or self.run.stopping():
                continue
            if is_lower_bound(self.view, layer, peak):
                self._record_optimum(layer, peak, begun)

    def certificate(self) -> PeakCertificate:
        """Return the certificate of the bounds so far."""
        return PeakCertificate(
            bound=load_bound(self.view, self.lower),
            exhausted=self.exhausted if self.exhausted.any() else None,
            multipliers=self.initial_proof.multipliers,
        )

    def _exceeds_bound(self, layer: int, cost: float) -> bool:
        """Return whether a cost is above the layer's bound by more than a rounding error."""
        return bool(cost > self.lower[layer] * (1 + _ROUNDING))

    def _record_optimum(self, layer: int, optimum: float, begun: float) -> None:
        """Raise a layer's bound to an optimum whose exhaustive search started at `begun`."""
        self.lower[layer] = optimum
        self.exhausted[layer] = optimum
        # Verification repeats the search, so the same time is reserved for it within the time
        # limit.
        self.run.reserve += time.monotonic() - begun
