"""How many GPUs a job needs that does not fit on those that were given."""

import logging
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from planner.api.training.question import Question
from planner.api.training.summary import Enough
from planner.models.base.errors import InputError, StoppedError
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.layouts.advice import quick_plan, varied

MOST_GPUS = 32_768
"""Larger pools are not tried."""
DOUBLINGS = 6
"""Of the least pool that holds the model's state, before the search gives up."""


def enough(question: Question, instance: HeterogeneousTraining, run: Run) -> Enough | None:
    """Return the fewest whole nodes with which a plan was found, or `None`.

    The pool with the most memory per GPU grows. GPUs may idle, so more nodes never fit less.
    """
    view = instance.view
    at = max(range(len(view.clusters)), key=lambda at: (view.memory[at], view.clusters[at].gpus))
    pool = view.clusters[at]
    kinds = list(question.gpus) if question.has_usual_nodes else []
    grown = next((x for x in kinds if x.name == pool.gpu.name), None)
    per_node, has = (grown.per_node, grown.number) if grown else (pool.gpus_per_node, pool.gpus)

    def resized(nodes: int) -> Question:
        return question.on(
            [x._replace(number=nodes * per_node) if x is grown else x for x in kinds]
        )

    def fits(nodes: int) -> bool:
        if grown:
            with _without_notes():
                return quick_plan(resized(nodes).instance(), run) is not None
        pools = list(instance.clusters)
        pools[at] = pool.model_copy(update={"nodes": nodes, "hosts": ()})
        return quick_plan(varied(instance, clusters=tuple(pools)), run) is not None

    training = view.training
    state_bytes = training.parameter_bytes + training.gradient_bytes + training.optimizer_bytes
    memory = sum(each.gpus * room for each, room in zip(view.clusters, view.memory, strict=True))
    lacking = max(view.transformer.parameters * state_bytes - memory, 0)
    least = max(has // per_node + 1, math.ceil((has + lacking / view.memory[at]) / per_node))
    nodes = _first(fits, least, min(least << DOUBLINGS, MOST_GPUS // per_node))
    if nodes is None:
        return None
    return Enough(
        gpus=view.gpus - has + nodes * per_node,
        pool=pool.name,
        nodes=nodes,
        argument=",".join(map(str, resized(nodes).gpus)) if grown else None,
    )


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


@contextmanager
def _without_notes() -> Iterator[None]:
    """Keep the loader from repeating the notes of the question for every size."""
    from planner.loading.validation.records import log

    def silent(record: logging.LogRecord) -> bool:
        return False

    log.addFilter(silent)
    try:
        yield
    finally:
        log.removeFilter(silent)
