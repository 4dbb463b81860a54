"""Stochastic hill climbing on the GPUs and the order of pipeline stages, with successive halving.

A move reorders, adds, drops or replaces stages. The layers are then partitioned again, and the move
is accepted unless the estimated iteration time rises. Several climbs share the effort by successive
halving (Karnin et al. 2013); they start from different families, that is, configurations that
differ in more than their number of stages. At the default effort, the climbs end after their first
round if none gains fast enough to overtake the best plan.
"""

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.solvers.heterogeneous_training.common.proof import TIE
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.arrangement import (
    allows_stage_count,
    arrangement_of,
)
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch, by_time


def climb_placements(search: LayoutSearch) -> None:
    """Climb from the best plans of several families; the better half survives each round."""
    if search.cluster_count == 1 or search.is_closed:
        return
    is_brief = search.run.budget.is_default_effort
    if is_brief and search.objective <= search.bound * (1 + parameters.OUT_OF_SCOPE_MARGIN):
        return  # Only contiguous plans would be accepted, and the next stage enumerates those.
    rng = search.run.rng("arrangements")
    best_of_family: dict[Degrees, Candidate] = {}
    for candidate in sorted(search.simulated.values(), key=by_time):
        best_of_family.setdefault(candidate.pipeline.degrees._replace(stages=0), candidate)
    starts = list(best_of_family.values())[: parameters.CLIMB_STARTS]
    survivors = [x for x in starts if x.time <= parameters.CLIMB_START_RATIO * starts[0].time]
    rounds = len(survivors).bit_length()
    for round_index in range(rounds):
        steps = search.budget.hill_climbing / rounds / len(survivors)
        climbed = [min(start, climb(search, start, steps, rng), key=by_time) for start in survivors]
        # The best time if every climb repeated its gain.
        forecast = min(
            end.time**2 / start.time for start, end in zip(survivors, climbed, strict=True)
        )
        if is_brief and round_index == 0 and forecast >= search.objective * (1 - TIE):
            return
        survivors = sorted(climbed, key=by_time)[: max(len(climbed) // 2, 1)]


def climb(
    search: LayoutSearch, start: Candidate, effort: float, rng: "np.random.Generator"
) -> Candidate:
    """Climb from `start`, and return the best simulated plan of the configuration reached."""
    degrees, step_limit = start.pipeline.degrees, search.steps + effort
    arranger = search.arranger(degrees)
    current = arrangement_of(start.pipeline.places)
    best = search.candidate_on(arranger, current) or start
    seen, failed_moves = {current}, 0
    while search.steps < step_limit and failed_moves < parameters.MAX_FAILED_MOVES:
        neighbour = arranger.random_neighbour(current, rng)
        if neighbour and rng.random() < parameters.SECOND_MOVE_PROBABILITY:
            neighbour = arranger.random_neighbour(neighbour, rng)
        search.spend(60)
        failed_moves += 1
        if neighbour not in seen and allows_stage_count(search.view, degrees, len(neighbour)):
            seen.add(neighbour)
            if candidate := search.candidate_on(arranger, neighbour):
                failed_moves = 0
                if candidate.time <= best.time:
                    current, best = neighbour, candidate
    if best.pipeline.places != start.pipeline.places:
        search.improve_and_submit(best, margin=parameters.CLIMB_MARGIN)
    return search.simulated.get(best.pipeline.degrees, start)
