"""How many GPUs a job needs that does not fit on those that were given."""

import math
from collections.abc import Callable
from dataclasses import replace

from planner.api.training.question import Question
from planner.api.training.summary.records import Enough
from planner.loading.changes.written import for_change
from planner.loading.shared.gpus import read_gpus
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError, StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.method import quick_search
from planner.solvers.heterogeneous_training.search.layouts.narrowing import varied

MOST_GPUS = 32_768
"""Larger pools are not tried."""
DOUBLINGS = 6
"""Of the least pool that holds the model's state, before the search gives up."""


def enough(question: Question, instance: HeterogeneousTraining, run: Run) -> Enough | None:
    """Return the fewest GPUs with which a plan was found, or `None`.

    The pool with the most memory per GPU grows: by single GPUs up to one node if it was given as
    `gpus`, and by whole nodes beyond. GPUs may idle, so more of them never fit less.
    """
    view = instance.view
    at = max(range(len(view.clusters)), key=lambda at: (view.memory[at], view.clusters[at].gpus))
    pool = view.clusters[at]
    kinds = list(question.gpus) if question.has_usual_nodes else []
    grown = next((x for x in kinds if x.name == pool.gpu.name), None)
    per_node, has = (grown.per_node, grown.number) if grown else (pool.gpus_per_node, pool.gpus)

    def resized(gpus: int) -> Question:
        return question.on([x._replace(number=gpus) if x is grown else x for x in kinds])

    def fits(gpus: int) -> bool:
        if grown:
            with without_notes():
                larger = resized(gpus).instance()
        else:
            pools = list(instance.clusters)
            pools[at] = pool.model_copy(update={"nodes": gpus // per_node, "hosts": ()})
            larger = varied(instance, clusters=tuple(pools)).corrected()
        return quick_search(larger, run, steps=0).solution is not None

    training = view.training
    state_bytes = training.parameter_bytes + training.gradient_bytes + training.optimizer_bytes
    memory = sum(each.gpus * limit for each, limit in zip(view.clusters, view.memory, strict=True))
    # Frozen or offloaded state takes less; the search then starts at the given GPUs.
    state = 0 if training.fine_tuning_options else view.transformer.parameters * state_bytes
    lacking = max(state - memory, 0)
    least = max(has + 1, math.ceil(has + lacking / view.memory[at]))
    gpus = _first(fits, least, per_node - 1) if grown else None
    if gpus is None:
        least_nodes = math.ceil(least / per_node)
        most_nodes = min(least_nodes << DOUBLINGS, MOST_GPUS // per_node)
        nodes = _first(lambda nodes: fits(nodes * per_node), least_nodes, most_nodes)
        if nodes is None:
            return None
        gpus = nodes * per_node
    return Enough(
        gpus=view.gpus - has + gpus,
        pool=pool.name,
        nodes=math.ceil(gpus / per_node),
        argument=",".join(map(str, resized(gpus).gpus)) if grown else None,
    )


def enlarged(question: Question, instance: HeterogeneousTraining, enough: Enough) -> Question:
    """Return the question on the GPUs that are enough."""
    if enough.argument is not None:
        return question.on(read_gpus(enough.argument))
    cluster = for_change(instance)["cluster"]
    selects_nodes = isinstance(cluster, str) or "nodes" in cluster
    path = "cluster.nodes" if selects_nodes else f"cluster.pools[{enough.pool}].nodes"
    return replace(question, overrides=[*question.changes, (path, enough.nodes)])


def _first(fits: Callable[[int], bool], least: int, most: int) -> int | None:
    """Return the lowest number in a range that fits, or the lowest one seen before a stop."""
    found, too_few, trial = None, least - 1, least
    try:
        while too_few < most and (found is None or found - too_few > 1):
            if fits(trial):
                found = trial
            else:
                too_few = trial
            trial = min(2 * trial, most) if found is None else (too_few + found) // 2
    except (StoppedError, InputError):  # The latter: a pool beyond the limits of an instance.
        pass
    return found
