"""Short searches around a plan: its runners-up, and a batch that would use its idle GPUs.

Each raises `StoppedError` when its run is over.
"""

from typing import Any, NamedTuple

from planner.models.costs.layout import FSDP
from planner.models.heterogeneous_training.hints import idle_gpus, idle_words
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.layouts.ranges import Degrees
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.layouts.search import LayoutSearch, alternatives

RUNNERS_UP = 3
RUNNER_UP_MARGIN = 0.25
"""Share by which a runner-up may be slower."""
NEARBY = 0.15
"""Share by which a suggested batch may differ from the given one."""
WORTHWHILE = 0.02
"""The least gain in samples per second for which another batch is suggested."""
_BATCHES_TRIED = 2
_ALONE_STEPS = 300_000
"""Effort of improving the first plan on the fastest GPUs alone."""


class Timed(NamedTuple):
    """A plan that fits, and the seconds of its iteration."""

    time: float
    plan: PipelinePlan


def varied(instance: HeterogeneousTraining, **fields: Any) -> HeterogeneousTraining:
    """Return an instance with other fields, which are not validated."""
    other = instance.model_copy(update=fields)
    vars(other).pop("view", None)
    return other


def _first_search(instance: HeterogeneousTraining, run: Run) -> LayoutSearch:
    search = LayoutSearch(instance, run.part())
    search.tick()
    search.start()
    search.first_plan()
    return search


def quick_plan(instance: HeterogeneousTraining, run: Run) -> Timed | None:
    """Return the first plan that the search finds, or `None` if it finds none."""
    search = _first_search(instance, run)
    return Timed(search.time, search.plan) if search.plan else None


def _kind(degrees: Degrees) -> tuple[object, ...]:
    """Return what makes layouts differ in kind, rather than in tuning."""
    is_fsdp = degrees.sharding in FSDP and degrees.data * degrees.context > 1
    return degrees.tensors, degrees.stages, degrees.expert, is_fsdp


def runners_up(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run
) -> list[Timed]:
    """Return the best plans found of other kinds than a plan, the fastest first."""
    best: dict[tuple[object, ...], Timed] = {}
    for degrees, found in alternatives(instance, seconds * (1 + RUNNER_UP_MARGIN), run).items():
        best.setdefault(_kind(degrees), Timed(*found))
    best.pop(_kind(Degrees.of(plan)), None)
    return list(best.values())[:RUNNERS_UP]


def alone_words(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run
) -> str | None:
    """Return what the slower GPUs of a plan gain over the fastest kind alone; `None` if unmixed."""
    view = instance.view
    idle = idle_gpus(instance, plan)
    pools = [view.clusters[at] for at in view.alive]
    used = {pool.gpu.name for pool in pools if idle.get(pool.name, 0) < pool.gpus}
    if len(used) < 2 or not view.has_layouts:
        return None
    fastest = max((pool.gpu for pool in pools), key=lambda gpu: (gpu.peak or 0, gpu.memory)).name
    clusters = tuple(
        pool if pool.gpu.name == fastest else pool.model_copy(update={"nodes": 0, "hosts": ()})
        for pool in instance.clusters
    )
    choices = instance.search.model_copy(update={"every_cluster": False})
    other = varied(instance, clusters=clusters, search=choices)
    search = _first_search(other, run)
    gpus = f"{other.view.gpus:,} {fastest} alone"
    if search.plan is None:
        return f"No plan was found on the {gpus}."
    search.rank()
    search.explore(search.settings, _ALONE_STEPS)
    gain = search.time / seconds - 1
    if gain < 0:
        return f"The {gpus} give {100 * (seconds / search.time - 1):.0f} % more throughput."
    return f"{100 * gain:.0f} % more throughput than the best plan found on the {gpus}."


def _nearby_batches(batch: int, gpus: int) -> list[int]:
    """Return batches near one that the GPUs divide evenly, in replicas of 1, 2, 4, ... GPUs."""
    found = []
    replicas = gpus
    while True:
        other = max(round(batch / replicas), 1) * replicas
        if other != batch and abs(other - batch) <= NEARBY * batch:
            found.append(other)
        if replicas % 2:
            return list(dict.fromkeys(found))[:_BATCHES_TRIED]
        replicas //= 2


def idle_advice(
    instance: HeterogeneousTraining, plan: PipelinePlan, seconds: float, run: Run, *, field: str
) -> str | None:
    """Return which GPUs a plan leaves out, and a nearby batch that makes use of them.

    `field` is what stands before the batch, such as `training.global_batch=`.
    """
    words = idle_words(instance, plan)
    if words is None or not instance.view.has_layouts:
        return words
    view, idle = instance.view, sum(idle_gpus(instance, plan).values())
    samples_per_second = view.training.global_batch / seconds
    for batch in _nearby_batches(view.training.global_batch, view.gpus):
        other = varied(instance, training=view.training.model_copy(update={"global_batch": batch}))
        if (found := quick_plan(other, run)) is None:
            continue
        left = sum(idle_gpus(other, found.plan).values())
        gain = batch / found.time / samples_per_second - 1
        if left < idle and gain >= WORTHWHILE:
            used = f"{view.gpus - left:,}" if left else "all"
            return (
                f"{words} `{field}{batch}` uses {used} and gives {100 * gain:.0f} % more samples "
                "per second."
            )
    return f"{words} No faster plan was found with them, at this batch or a nearby one."
