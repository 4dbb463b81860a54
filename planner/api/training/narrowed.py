"""Support for stored results of `train` whose instance is narrowed to the chosen plan.

In such a result, `search` allows only the degrees of the plan, and a note in the provenance says
so. Earlier releases wrote them. To search for alternatives, those restrictions must be lifted.
"""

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

    paths = [f"search.{name}" for name in pinned_fields(result.plan)]
    paths.append("training.loss_chunks")
    has_several_pools = len(instance.view.nonempty_clusters) > 1
    if has_several_pools and len(result.plan.stages) > 1:
        paths.append("limits.memory_share")
    return paths


def unpinned(instance: HeterogeneousTraining) -> HeterogeneousTraining:
    """Return a narrowed instance with free degrees and the usual share of memory."""
    # `None` leaves a choice free; `interleave` needs a list of its values.
    unrestricted = dict.fromkeys([*SHARED_CHOICES, "tensor", "recompute", "shard_group"])
    chunks = tuple(range(1, MOST_CHUNKS + 1))
    search = instance.search.model_copy(update=unrestricted | {"interleave": chunks})

    share = max(instance.limits.memory_share, Limits().memory_share)
    limits = instance.limits.model_copy(update={"memory_share": share})
    return varied(instance, search=search, limits=limits)
