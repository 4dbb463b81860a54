"""Scenario generators for studies: failures of GPUs, nodes and experts, and redundancy sweeps.

A study solves an instance once for each scenario. A generator yields each scenario as a name and
the fields to override, such as `("GPU 3", {"topology.failed_gpus": [3]})`.
"""

import itertools
import math
from collections.abc import Iterator
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.input.gpu_arrays import map_gpus
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import contiguous

Scenarios = Iterator[tuple[str, dict[str, Any]]]


def gpu_losses(instance: ExpertPlacement, *, count: int = 1) -> Scenarios:
    """Every set of `count` GPUs fails."""
    return _failures(instance, "GPU", gpus_per_unit=1, count=count)


def node_losses(instance: ExpertPlacement, *, count: int = 1) -> Scenarios:
    """Every set of `count` nodes fails."""
    gpus_per_node = instance.topology.gpus // instance.topology.nodes
    return _failures(instance, "node", gpus_per_unit=gpus_per_node, count=count)


def _failures(instance: ExpertPlacement, noun: str, gpus_per_unit: int, count: int) -> Scenarios:
    """Yield a scenario for each set of `count` working units; `noun` is `GPU` or `node`."""
    working_units = np.unique(instance.view.working // gpus_per_unit).tolist()
    if not 0 < count < len(working_units):
        raise CapabilityError(
            f"`count` must be 1 or more and leave one {noun} of {len(working_units)}"
        )

    # A map that lacks some GPUs would be read differently after further failures.
    full_map = {}
    if instance.migration and map_gpus(instance.migration, instance) < instance.topology.gpus:
        assert instance.view.current is not None
        full_map = _map_overrides(instance, instance.view.current)

    for lost_units in itertools.combinations(working_units, count):
        failed_gpus = set(instance.topology.failed_gpus)
        for unit in lost_units:
            first_gpu = unit * gpus_per_unit
            failed_gpus.update(range(first_gpu, first_gpu + gpus_per_unit))

        name = f"{noun} {' + '.join(map(str, lost_units))}"
        yield name, {"topology.failed_gpus": sorted(failed_gpus), **full_map}


def expert_losses(instance: ExpertPlacement, *, hottest: int = 8) -> Scenarios:
    """Remove all replicas of one of the `hottest` experts from the current placement.

    Without `migration` that is the contiguous one.
    """
    view = instance.view
    current = contiguous(view) if view.current is None else view.current

    # The experts of all layers are ranked together, by their index in the flat [layer, expert].
    by_falling_load = np.argsort(-view.profile.loads, axis=None, kind="stable")
    for index in by_falling_load[: max(hottest, 0)].tolist():
        layer, expert = divmod(index, view.experts)

        remaining = current.copy()
        remaining[layer][remaining[layer] == expert] = -1
        yield f"expert {expert} of MoE layer {layer}", _map_overrides(instance, remaining)


def _map_overrides(instance: ExpertPlacement, current: IntArray) -> dict[str, Any]:
    """Return the overrides that state `current` [L, G, slots] as a map of all GPUs."""
    view, gpus = instance.view, instance.topology.gpus
    on_all_gpus = np.full((view.layers, gpus, current.shape[2]), -1)  # -1 marks an empty slot.
    on_all_gpus[:, view.working] = current
    placement = on_all_gpus.reshape(view.layers, -1).tolist()
    return {"migration.placement": placement, "migration.gpus": gpus}


def redundancy(instance: ExpertPlacement, *, steps: int = 4) -> Scenarios:
    """Vary the redundancy: the minimum number of slots per GPU, and up to `steps` more."""
    view = instance.view
    min_slots = math.ceil(view.experts / view.gpus)
    # A GPU needs at most one slot per expert, or per expert of its node if groups stay on nodes.
    max_slots = view.experts // view.nodes if view.confined_groups else view.experts

    for slots in range(min_slots, min(min_slots + steps, max_slots) + 1):
        redundant = slots * instance.topology.gpus - view.experts
        overrides = {"limits.slots_per_gpu": None, "limits.redundant_experts": redundant}
        yield f"{redundant} redundant", overrides
