"""Reads results of earlier versions of `train`, which pinned their instance to the chosen plan."""

from planner.models.heterogeneous_training.input.expand import MOST_CHUNKS
from planner.models.heterogeneous_training.input.fields import SHARED_CHOICES, Limits
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.narrowing import pinned_fields, varied

_NOTE = "The instance is narrowed to the layout of this plan"


def is_narrowed(result: Result) -> bool:
    """Return whether `train` restricted the instance of a result to the layout of its plan."""
    return any(note.startswith(_NOTE) for note in result.provenance.notes)


def pinned_paths(result: Result, instance: HeterogeneousTraining) -> list[str]:
    """Return the paths of the fields that `train` added to the user's question."""
    if not (is_narrowed(result) and isinstance(result.plan, PipelinePlan)):
        return []
    paths = [*(f"search.{name}" for name in pinned_fields(result.plan)), "training.loss_chunks"]
    if len(instance.view.alive) > 1 and len(result.plan.stages) > 1:
        paths.append("limits.memory_share")
    return paths


def unpinned(instance: HeterogeneousTraining) -> HeterogeneousTraining:
    """Return a narrowed instance with free degrees and the usual share of memory."""
    free = dict.fromkeys([*SHARED_CHOICES, "tensor", "recompute", "shard_group"])
    chunks = tuple(range(1, MOST_CHUNKS + 1))
    search = instance.search.model_copy(update=free | {"interleave": chunks})
    share = max(instance.limits.memory_share, Limits().memory_share)
    limits = instance.limits.model_copy(update={"memory_share": share})
    return varied(instance, search=search, limits=limits)
