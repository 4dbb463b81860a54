"""Shorter pipelines: by doubling the replicas, by backward elimination of clusters, and in ties.

Where slow links set the pace, further clusters add no speed. The lower bounds still favour long
pipelines, so that the shortlist may hold no configuration with few stages.
"""

from collections.abc import Iterator, Sequence

from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.costs.network import Place, clusters_of
from planner.models.heterogeneous_training.search_space.checks import not_offered
from planner.models.heterogeneous_training.search_space.pipeline import Candidate
from planner.models.heterogeneous_training.search_space.placements import (
    is_contiguous_placement,
    used_nodes,
)
from planner.models.heterogeneous_training.view import View
from planner.solvers.heterogeneous_training.search.layouts import parameters
from planner.solvers.heterogeneous_training.search.layouts.arrangement import (
    allows_stage_count,
    arrangement_of,
)
from planner.solvers.heterogeneous_training.search.layouts.hill_climbing import climb
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch, by_time


def double_replicas(search: LayoutSearch) -> None:
    """Try the best plan's configuration with twice the replicas and about half the stages."""
    if search.cluster_count == 1 or search.is_closed or not search.simulated:
        return

    best = min(search.simulated.values(), key=by_time)
    start = min(_with_twice_the_replicas(search, best.pipeline.degrees), key=by_time, default=None)
    if start is None or start.time > parameters.PROMISING_RATIO * search.objective:
        return

    search.improve_and_submit(start, margin=parameters.CLIMB_MARGIN)
    steps = parameters.DOUBLING_CLIMB_SHARE * search.budget.hill_climbing
    climb(search, start, steps, search.run.rng("doubled replicas"))


def _with_twice_the_replicas(search: LayoutSearch, degrees: Degrees) -> Iterator[Candidate]:
    view = search.view
    doubled = degrees._replace(data=2 * degrees.data)
    if doubled.data not in view.datas or any(not_offered(view, doubled)):
        return

    for change in parameters.DOUBLING_STAGE_CHANGES:
        stages = degrees.stages // 2 + change
        if allows_stage_count(view, doubled, stages):
            yield from search.candidates(doubled._replace(stages=stages), search.objective)


def eliminate_clusters(search: LayoutSearch) -> None:
    """Drop the least useful cluster from the best plan, for as long as it stays promising."""
    if search.is_closed or not search.simulated:
        return

    current = min(search.simulated.values(), key=by_time)
    while len(clusters_of(current.pipeline.places)) > parameters.MAX_PERMUTED_CLUSTERS:
        smaller = min(_without_one_cluster(search, current), key=by_time, default=None)
        if smaller is None or smaller.time > parameters.PROMISING_RATIO * search.objective:
            return
        search.improve_and_submit(smaller, margin=parameters.FEWER_GPUS_MARGIN)
        current = smaller


def _without_one_cluster(search: LayoutSearch, start: Candidate) -> Iterator[Candidate]:
    """Yield the candidates that lack all stages of one cluster."""
    degrees = start.pipeline.degrees
    stages = arrangement_of(start.pipeline.places)
    clusters = clusters_of(start.pipeline.places)
    # The remaining stages hold more layers, which may fit only with a smaller micro-batch.
    micro_batches = [size for size in search.view.micro_batches if size <= degrees.micro_batch]

    for micro_batch in micro_batches:
        arranger = search.arranger(degrees._replace(micro_batch=micro_batch))
        for dropped in sorted(clusters, reverse=True):  # Of equal ones, the last goes.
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

    def gpu_seconds(candidate: Candidate) -> float:
        return candidate.time * _reserved_gpus(search.view, candidate.pipeline.places)

    cheapest = min(close, key=gpu_seconds)
    present_gpus = _reserved_gpus(search.view, search.view.places(search.solution))
    if gpu_seconds(cheapest) < search.objective * present_gpus:
        search.solution = cheapest.plan()
        search.objective = cheapest.time


def _reserved_gpus(view: View, places: Sequence[Place]) -> int:
    """Return all GPUs of the nodes that some stages use: an idle one there saves nothing."""
    used = used_nodes(view, places).items()
    return sum(view.clusters[cluster].gpus_per_node * len(nodes) for cluster, nodes in used)
