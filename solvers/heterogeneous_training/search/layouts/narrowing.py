"""Copies of a training instance with a restricted or a widened search space.

An instance's `search` lists the allowed values of each parallelism degree and option. `narrowed`
replaces some of those lists, and the functions named `*_fields` compute such replacements.
"""

from collections.abc import Collection, Mapping
from typing import Any

from planner.models.costs.layout import FSDP
from planner.models.heterogeneous_training.costs.degrees import Degrees
from planner.models.heterogeneous_training.input.fields import SHARED_CHOICES
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.models.heterogeneous_training.search_space.families import styles
from planner.solvers.contract import Run


def varied(instance: HeterogeneousTraining, **fields: Any) -> HeterogeneousTraining:
    """Return a copy with some fields replaced, without validation and without the cached view."""
    other = instance.model_copy(update=fields)
    vars(other).pop("view", None)
    return other


def narrowed(instance: HeterogeneousTraining, fields: Mapping[str, Any]) -> HeterogeneousTraining:
    """Return a copy with some fields of `search` replaced, without validation."""
    return varied(instance, search=instance.search.model_copy(update=fields))


def on_clusters(instance: HeterogeneousTraining, kept: Collection[int]) -> HeterogeneousTraining:
    """Return an instance in which only the clusters with these indices have nodes."""
    clusters = tuple(
        cluster if index in kept else cluster.model_copy(update={"nodes": 0, "hosts": ()})
        for index, cluster in enumerate(instance.clusters)
    )
    return narrowed(varied(instance, clusters=clusters), {"every_cluster": False})


def competitive_fields(instance: HeterogeneousTraining, seconds: float, run: Run) -> dict[str, Any]:
    """Return the recomputations and shardings with which some plan may fit and beat `seconds`.

    The result holds fields of `search`. It is empty if the lower bounds rule out every plan.
    """
    # A family is a choice of degrees, and its style holds its recomputations and sharding.
    table = table_of(instance.view, run.check)
    style_indices = table.families.style[table.below(seconds)].tolist()
    if not style_indices:
        return {}

    all_styles = styles(instance.view)
    competitive = [all_styles[index] for index in sorted(set(style_indices))]
    recomputes = dict.fromkeys(name for style in competitive for name in style.recomputes)
    shardings = dict.fromkeys(style.sharding for style in competitive)
    return {"recompute": tuple(recomputes), "sharding": tuple(shardings)}


def pinned_fields(plan: PipelinePlan) -> dict[str, Any]:
    """Return the fields of `search` that allow only the degrees of a plan."""
    degrees = Degrees.of(plan)
    values = degrees._asdict() | {"pipeline": degrees.stages}

    fields: dict[str, Any] = {"tensor": list(degrees.tensors)}
    fields |= {name: [values[name]] for name in SHARED_CHOICES}
    fields["recompute"] = list(degrees.recomputes)
    if degrees.sharding in FSDP:
        # A plan without a `shard_group` shards over all its DP x CP replicas.
        fields["shard_group"] = [degrees.shard_group or degrees.data * degrees.context]
    return fields
