"""First-improvement local search on a pipeline plan.

A move shifts one layer to a neighbouring stage, exchanges two clusters with the same GPU, or
reorders the stages. The evaluator times every neighbour, so placements need not be contiguous.
"""

from collections.abc import Iterator
from itertools import chain, combinations, pairwise

from planner.models.heterogeneous_training.input.pipeline_plan import Stage
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.heterogeneous_training.search.profiles.state import (
    ProfileSearch,
    evaluation_steps,
    iteration_time,
)

Stages = tuple[Stage, ...]
_MIN_GAIN = 1e-9
_STEPS = 1_000_000
_DEADLINE = 0.7
"""Share of the available time at which the last local search ends."""


def _renamed(stages: Stages, names: dict[str, str]) -> Stages:
    return tuple(
        stage.model_copy(
            update={
                "hosts": tuple(
                    host.model_copy(update={"cluster": names.get(host.cluster, host.cluster)})
                    for host in stage.hosts
                )
            }
        )
        for stage in stages
    )


def _cluster_swaps(instance: HeterogeneousTraining, stages: Stages) -> Iterator[Stages]:
    """Yield the stages with two clusters of the same GPU exchanged."""
    for one, other in combinations(instance.clusters, 2):
        if one.gpu == other.gpu:
            yield _renamed(stages, {one.name: other.name, other.name: one.name})


def _stage_reorderings(stages: Stages) -> Iterator[Stages]:
    """Yield the stages with one of them moved, or with the GPUs of two exchanged."""
    for source, stage in enumerate(stages):
        rest = stages[:source] + stages[source + 1 :]
        for target in range(len(stages)):
            passed = stages[min(source, target) : max(source, target) + 1]
            if len({(x.layers, x.tensor, *(host.cluster for host in x.hosts)) for x in passed}) > 1:
                yield (*rest[:target], stage, *rest[target:])
    for a, b in combinations(range(len(stages)), 2):
        if stages[a].layers != stages[b].layers:
            swapped = list(stages)
            swapped[a] = stages[b].model_copy(update={"layers": stages[a].layers})
            swapped[b] = stages[a].model_copy(update={"layers": stages[b].layers})
            yield tuple(swapped)


def _layer_shifts(stages: Stages) -> Iterator[Stages]:
    """Yield the stages with one layer given to a neighbour."""
    for pair in pairwise(range(len(stages))):
        for giver, taker in (pair, pair[::-1]):
            if stages[giver].layers > 1:
                change = {giver: -1, taker: 1}
                yield tuple(
                    stage.model_copy(update={"layers": stage.layers + change.get(index, 0)})
                    for index, stage in enumerate(stages)
                )


def _descend(search: ProfileSearch) -> None:
    """Move to the first faster neighbour, until there is none or the effort is spent.

    Stages keep their GPUs when they move, if their hosts have a `first_gpu`.
    """
    instance, plan = search.instance, search.solution
    if plan is None or search.is_closed:
        return
    evaluations_left, is_improved = _STEPS // evaluation_steps(search.view, plan), True
    while is_improved:
        is_improved = False
        current = plan.stages
        for stages in chain(
            _layer_shifts(current), _cluster_swaps(instance, current), _stage_reorderings(current)
        ):
            if (evaluations_left := evaluations_left - 1) < 0:
                return
            search.tick()
            neighbour = plan.model_copy(update={"stages": stages})
            if (time := iteration_time(instance, neighbour)) < search.objective * (1 - _MIN_GAIN):
                search.submit(neighbour, time)
                plan, is_improved = neighbour, True
                break


def improve_pooled_plan(search: ProfileSearch) -> None:
    """Adapt the best plan to the differences between clusters that pooling ignores."""
    if search.pooled_bounds:
        _descend(search)


def improve_contiguous_plan(search: ProfileSearch) -> None:
    """Improve the best contiguous plan by moves that may enter a cluster twice."""
    search.set_deadline(_DEADLINE)
    view = search.view
    if search.configs and search.is_contiguous and view.profiles and len(view.alive) > 1:
        _descend(search)
