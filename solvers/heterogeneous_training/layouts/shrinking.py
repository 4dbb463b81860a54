"""Backward elimination of clusters, and the choice of fewer GPUs among nearly equal plans.

Where slow links set the pace, further clusters add no speed. The lower bounds still favour long
pipelines, so that the shortlist may hold no configuration with few stages.
"""

from collections.abc import Iterator

from planner.models.heterogeneous_training.layouts.pipeline import Candidate
from planner.models.heterogeneous_training.placements import is_contiguous_placement
from planner.solvers.heterogeneous_training.layouts import parameters
from planner.solvers.heterogeneous_training.layouts.arrangement import (
    allows_stage_count,
    arrangement_of,
)
from planner.solvers.heterogeneous_training.layouts.search import LayoutSearch, by_time


def eliminate_clusters(search: LayoutSearch) -> None:
    """Drop the least useful cluster from the best plan, for as long as it stays promising."""
    if search.is_closed or not search.simulated:
        return

    current = min(search.simulated.values(), key=by_time)
    while len(_clusters(current)) > parameters.MAX_PERMUTED_CLUSTERS:
        smaller = min(_without_one_cluster(search, current), key=by_time, default=None)
        if smaller is None or smaller.time > parameters.PROMISING_RATIO * search.objective:
            return
        search.improve_and_submit(smaller, margin=parameters.FEWER_GPUS_MARGIN)
        current = smaller


def _without_one_cluster(search: LayoutSearch, start: Candidate) -> Iterator[Candidate]:
    """Yield the candidates that lack all stages of one cluster."""
    degrees = start.pipeline.degrees
    stages = arrangement_of(start.pipeline.places)
    # The remaining stages hold more layers, which may fit only with a smaller micro-batch.
    micro_batches = [size for size in search.view.micro_batches if size <= degrees.micro_batch]

    for micro_batch in micro_batches:
        arranger = search.arranger(degrees._replace(micro_batch=micro_batch))
        for dropped in sorted(_clusters(start), reverse=True):  # Of equal ones, the last goes.
            kept = tuple(stage for stage in stages if dropped not in dict(stage.parts))
            if not allows_stage_count(search.view, arranger.degrees, len(kept)):
                continue
            if candidate := search.candidate_on(arranger, kept):
                yield candidate


def prefer_fewer_gpus(search: LayoutSearch) -> None:
    """Take the plan with the fewest GPU seconds among those that are nearly as fast as the best.

    A plan that is proved optimal stays, and so does one that was chosen by measurements.
    """
    if search.is_closed or search.measured or search.solution is None:
        return

    cutoff = search.objective * (1 + parameters.FEWER_GPUS_MARGIN)
    close = [candidate for candidate in search.simulated.values() if candidate.time <= cutoff]
    if search.best_in_scope:  # The bound may hold only for contiguous placements.
        close = [x for x in close if is_contiguous_placement(search.view, x.pipeline.places)]
    if not close:
        return

    cheapest = min(close, key=lambda candidate: candidate.time * candidate.plan().gpus)
    plan = cheapest.plan()
    if cheapest.time * plan.gpus < search.objective * search.solution.gpus:
        search.solution, search.objective = plan, cheapest.time


def _clusters(candidate: Candidate) -> set[int]:
    return {part.cluster for place in candidate.pipeline.places for part in place.parts}
