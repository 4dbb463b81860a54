"""Stochastic hill climbing on the GPUs and the order of pipeline stages, with successive halving.

A climb changes an *arrangement*: the clusters that the stages use, in pipeline order. A move
reorders, adds, drops or replaces stages. The layers are then partitioned again, which gives a
*candidate* plan, and the move is accepted unless its estimated iteration time rises.

Several climbs share the effort by successive halving (Karnin et al. 2013). They start from
different *families*: choices of parallelism degrees that differ in more than their number of
stages. At the default effort, the climbs end after their first round if none gains fast enough to
overtake the best plan.

Two neighbourhoods of the best plan are also scanned in turn: other degrees on its GPUs, and other
orders of its clusters.
"""

from itertools import islice

import numpy as np

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.solvers.heterogeneous_training.common.proof import TIE
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.arrangements.arranger import (
    Arrangement,
    Arranger,
    allows_stage_count,
    arrangement_of,
)
from planner.solvers.heterogeneous_training.search.layouts.arrangements.greedy import other_orders
from planner.solvers.heterogeneous_training.search.layouts.arrangements.moves import (
    random_neighbour,
)
from planner.solvers.heterogeneous_training.search.layouts.candidates import by_time, candidate_on
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

_MOVE_STEPS = 60
"""The effort that is counted for drawing a move."""


def climb_placements(search: LayoutSearch) -> None:
    """Climb from the best plans of several families; the better half survives each round."""
    if search.cluster_count == 1 or search.is_closed:
        return

    # Plans whose stages are on contiguous GPUs are enumerated later, so climbing is needed mainly
    # for the others. These must beat the best plan by `OUT_OF_SCOPE_MARGIN`, which is impossible
    # if the lower bound is within that margin.
    is_brief = search.run.budget.is_default_effort
    if is_brief and search.objective <= search.bound * (1 + parameters.OUT_OF_SCOPE_MARGIN):
        return

    rng = search.run.rng("arrangements")
    survivors = _starting_plans(search)
    rounds = len(survivors).bit_length()  # The last round has a single survivor.
    for round_index in range(rounds):
        steps = search.budget.hill_climbing / rounds / len(survivors)
        climbed = [min(start, climb(search, start, steps, rng), key=by_time) for start in survivors]

        # The best time if every climb repeated its relative gain: end * (end / start).
        forecast = min(
            end.time**2 / start.time for start, end in zip(survivors, climbed, strict=True)
        )
        if is_brief and round_index == 0 and forecast >= search.objective * (1 - TIE):
            return

        survivors = sorted(climbed, key=by_time)[: max(len(climbed) // 2, 1)]


def try_sibling_degrees(search: LayoutSearch) -> None:
    """Keep the best plan's GPUs in each stage, and try the other degrees that fill them."""
    if search.cluster_count == 1 or search.is_closed or not search.simulated:
        return

    places = min(search.simulated.values(), key=by_time).pipeline.places
    stage_gpus = places[0].tensor * sum(part.replicas for part in places[0].parts)
    configs = search.shortlist.take(search.shortlist.bound < search.target)
    has_same_size = search.table.families.stage_gpus[configs.family] == stage_gpus
    siblings = configs.take(has_same_size & (configs.stages == len(places)))

    for degrees, _ in islice(search.by_bound(siblings), parameters.SIBLINGS):
        for may_spread in sorted({False, search.may_spread}):
            arranger = search.arranger(degrees)
            arranger.may_spread = may_spread
            _submit_if_promising(search, arranger, arranger.on_gpus_of(places))


def try_cluster_orders(search: LayoutSearch) -> None:
    """Try the stages of the best plan in the other orders of their clusters."""
    if search.cluster_count == 1 or search.is_closed or not search.simulated:
        return

    best = min(search.simulated.values(), key=by_time).pipeline
    arranger = search.arranger(best.degrees)
    for arrangement in other_orders(arrangement_of(best.places)):
        _submit_if_promising(search, arranger, arrangement)


def _submit_if_promising(search: LayoutSearch, arranger: Arranger, stages: Arrangement) -> None:
    candidate = candidate_on(search, arranger, stages)
    if candidate and candidate.time < parameters.DESCENT_RATIO * search.objective:
        search.improve_and_submit(candidate)


def _starting_plans(search: LayoutSearch) -> list[Candidate]:
    """Return the best simulated plan of each of the fastest families, the fastest first."""
    best_of_family: dict[Degrees, Candidate] = {}
    for candidate in sorted(search.simulated.values(), key=by_time):
        family = candidate.pipeline.degrees._replace(stages=0)  # The key ignores the stage count.
        best_of_family.setdefault(family, candidate)

    plans = list(best_of_family.values())[: parameters.CLIMB_STARTS]
    return [plan for plan in plans if plan.time <= parameters.CLIMB_START_RATIO * plans[0].time]


def climb(
    search: LayoutSearch, start: Candidate, effort: float, rng: "np.random.Generator"
) -> Candidate:
    """Climb from `start` for about `effort` steps, and submit the result to the search.

    Returns the best simulated plan with the degrees that the climb reached, or else `start`.
    """
    step_limit = search.steps + effort
    degrees = start.pipeline.degrees
    arranger = search.arranger(degrees)  # It builds the stages that these degrees allow.
    current = arrangement_of(start.pipeline.places)
    # Rebuild the start, so that its time is estimated in the same way as those of its neighbours.
    best = candidate_on(search, arranger, current) or start

    seen = {current}
    failed_moves = 0  # Consecutive moves that led to a known or an invalid arrangement.
    while search.steps < step_limit and failed_moves < parameters.MAX_FAILED_MOVES:
        neighbour = random_neighbour(arranger, current, rng)
        if neighbour and rng.random() < parameters.SECOND_MOVE_PROBABILITY:
            neighbour = random_neighbour(arranger, neighbour, rng)
        search.spend(_MOVE_STEPS)

        candidate = None
        if neighbour not in seen and allows_stage_count(search.view, degrees, len(neighbour)):
            seen.add(neighbour)
            candidate = candidate_on(search, arranger, neighbour)
        if candidate is None:
            failed_moves += 1
            continue

        failed_moves = 0
        if candidate.time <= best.time:
            current, best = neighbour, candidate

    if best.pipeline.places != start.pipeline.places:
        # Refine the partition of the layers. Plans that trail the best one by less than the margin
        # are simulated too.
        search.improve_and_submit(best, margin=parameters.CLIMB_MARGIN)
    return search.simulated.get(best.pipeline.degrees, start)
