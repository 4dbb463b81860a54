"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from collections.abc import Iterator
from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.heterogeneous_training.input.fields import Fields, Model, Training
from planner.models.heterogeneous_training.input.machines import Cluster, Nic

Given = TypeVar("Given", bound=Fields)

FEW_CLUSTERS = 4
"""In stored results without `search.mixed_stages`, stages mix only up to this many clusters."""


def with_corrections(given: Given) -> Given:
    """Give a `model` cost model 2 and its corrections, and let stages span any clusters."""
    if len(given.clusters) > FEW_CLUSTERS:
        given = switched_on(given, "search", "mixed_stages")

    model = given.model
    if model is None or given.cost_model == 1:
        return given
    if given.cost_model is None:
        given = given.model_copy(update={"cost_model": 2})
    if given.training is None:
        return given

    switches = _relevant_switches(model, given.training, given.clusters)
    return _with_nccl_figures(switched_on(given, "training", *switches))


def _relevant_switches(
    model: Model, training: Training, clusters: tuple[Cluster, ...]
) -> Iterator[str]:
    """Yield the fields of `training` that can change the cost of this job."""
    yield from ("as_exported", "outer_sharding", "native_loss", "embedding_exchange")
    if model.experts or any(pool.nodes_per_domain > 1 for pool in clusters):
        yield "uneven_domains"

    has_several_nodes = sum(pool.nodes for pool in clusters) > 1
    if training.uses_trainer:
        yield "family_activations"
    elif has_several_nodes or model.tied or model.prediction_layers:
        yield "shared_nics"
    if has_several_nodes and not training.uses_trainer:
        yield "shared_ring_nics"

    if training.effective_framework == "megatron":
        yield "reduction_queue"
    if training.overlap_experts and model.experts:
        yield "paired_passes"
    if training.framework == "torchtitan" and training.as_exported is not False:
        yield "even_shards"


def _with_nccl_figures(given: Given) -> Given:
    """Give each NIC the figures of NCCL, unless it has those of a stored result of version 1."""

    def corrected(nic: Nic) -> Nic:
        return nic if given.schema_version == 1 and nic.profile is None else nic.under_nccl()

    clusters = tuple(
        pool.model_copy(update={"nics": tuple(map(corrected, pool.nics))})
        for pool in given.clusters
    )
    return given.model_copy(update={"clusters": clusters})
