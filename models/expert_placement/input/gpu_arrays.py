"""Derives the GPUs' slots, distances and current placement from an instance's fields.

There are L mixture-of-experts layers. Failed GPUs are left out of all arrays: `working` [G] is the
index of each of the other G GPUs among all, and `node` [G] is its node.
"""

import json
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.sidecar import is_document
from planner.models.expert_placement.input.array_checks import InvalidFieldError, amounts_of, ids_of
from planner.models.expert_placement.input.arrays import ArrayFile, array_of, engine_map_gpus
from planner.models.expert_placement.input.fields import Fields, Migration, Model, Topology
from planner.models.expert_placement.input.workload import misshapen, moe_rows


def slots_per_gpu(fields: Fields, experts: int) -> int:
    """Return c, the slots of a GPU in a layer, from the first of three limits that is set."""
    limits = fields.limits
    if limits.slots_per_gpu:
        return limits.slots_per_gpu

    # Failed GPUs count here, so that a failure does not change the slots of the others.
    all_gpus = fields.topology.gpus
    if limits.redundant_experts is not None:
        return math.ceil((experts + limits.redundant_experts) / all_gpus)
    return math.ceil(experts / all_gpus) + limits.extra_slots


def groups_kept_on_nodes(fields: Fields, model: Model, node: IntArray) -> int:
    """Return the number of expert groups if the plan must keep each on one node, or else 0."""
    if not fields.limits.groups_on_nodes or not model.groups:
        return 0

    # As in EPLB, the limit applies only if the groups divide evenly over nodes of equal size.
    node_sizes = np.bincount(node)
    if model.groups % len(node_sizes) == 0 and np.ptp(node_sizes) == 0:
        return model.groups
    return 0


def distance_matrix(fields: Fields, working: IntArray, node: IntArray) -> FloatArray:
    """Return the costs [G, G], from `topology.distance` or else from the two costs per token."""
    topology = fields.topology
    if topology.distance is None:
        costs = np.where(node[:, None] == node, topology.intra_node_cost, topology.inter_node_cost)
        np.fill_diagonal(costs, 0.0)
        return costs

    path = "topology.distance"
    costs = amounts_of(array_of(topology.distance, path), path)
    if costs.shape != (topology.gpus, topology.gpus):
        raise misshapen(path, costs, f"[{topology.gpus}, {topology.gpus}], a row for each GPU")
    if costs.diagonal().any():
        message = f"GPU {costs.diagonal().argmax()} has a non-zero distance to itself"
        raise InvalidFieldError(
            "routing-value", path, message, "Give costs, with 0 on the diagonal."
        )
    return costs[np.ix_(working, working)]


def current_placement(
    fields: Fields, model: Model, experts: int, working: IntArray
) -> IntArray | None:
    """Return `migration.placement` as [L, G, slots], without dense layers and failed GPUs."""
    migration = fields.migration
    if migration is None:
        return None

    path = "migration.placement"
    array = np.atleast_2d(array_of(migration.placement, path))
    gpus = map_gpus(migration, fields)
    if array.ndim != 2 or array.shape[1] % gpus:
        wanted = f"[layers, slots] with equally many slots on {gpus} GPUs (`migration.gpus`)"
        raise misshapen(path, array, wanted)

    # `moe_rows` expects a leading axis before the layers.
    ids = ids_of(array, path, experts)
    layers = moe_rows(ids[None], model, path, dense_must_be_empty=False)[0]
    by_gpu = layers.reshape(len(layers), gpus, -1)

    # GPUs that the map lacks are empty. Removed ones are beyond `working`.
    shape = (len(layers), max(gpus, fields.topology.gpus), by_gpu.shape[2])
    on_all_gpus = np.full(shape, -1, np.int64)
    on_all_gpus[:, mapped_gpus(migration, fields.topology, gpus)] = by_gpu
    return np.ascontiguousarray(on_all_gpus[:, working])


def mapped_gpus(migration: Migration, topology: Topology, count: int) -> IntArray:
    """Return the index of each of a map's `count` GPUs; raises `InvalidFieldError`."""
    # If an override added GPUs, the map may still cover all of the earlier ones.
    is_complete = count >= topology.gpus or count == migration.assumed_gpus
    if is_complete or not topology.failed_gpus:
        return np.arange(count)

    # An exported map numbers only the working GPUs.
    working = np.setdiff1d(np.arange(topology.gpus), topology.failed_gpus)
    if count == len(working):
        return working

    message = (
        f"the map covers {count} of {topology.gpus} GPUs, and with `topology.failed_gpus` "
        "it is unclear which"
    )
    fix = (
        f"Give a map of the working GPUs ({len(working)}), or of all {topology.gpus} "
        "with -1 in empty slots."
    )
    raise InvalidFieldError("routing-shape", "migration.placement", message, fix)


def map_gpus(migration: Migration, fields: Fields) -> int:
    """Return the number of GPUs on which a readable map runs; raises `InvalidFieldError`."""
    placement = migration.placement
    if isinstance(placement, ArrayFile) and is_document(placement.file):
        stated = engine_map_gpus(json.loads(placement.content.document or b""))
        if stated and migration.gpus not in (None, stated):
            message = f"`{placement.file}` is a map of {stated} GPUs"
            raise InvalidFieldError("routing-shape", "migration.gpus", message, "Leave it out.")
        if stated:
            return stated
    return migration.gpus or _written_gpus(migration, fields) or fields.topology.gpus


def _written_gpus(migration: Migration, fields: Fields) -> int | None:
    """Return `topology.gpus` before an override changed it, unless an importer may have guessed."""
    if migration.assumed_gpus is None or fields.source is None:
        return migration.assumed_gpus

    # An override corrects a guess, and so describes the map too.
    slots = np.atleast_2d(array_of(migration.placement, "migration.placement")).shape[1]
    return None if migration.assumed_gpus == guessed_gpus(slots) else migration.assumed_gpus


def guessed_gpus(slots: int) -> int:
    """Return the GPUs that importers write for a recording with this many slots per layer."""
    return max(count for count in (1, 2, 4, 8) if slots % count == 0)
