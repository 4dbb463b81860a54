"""Scenario generators for studies: failures of GPUs, nodes and experts, and redundancy sweeps."""

import itertools
from collections.abc import Iterator
from typing import Any

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import contiguous

Scenarios = Iterator[tuple[str, dict[str, Any]]]


def gpu_losses(instance: ExpertPlacement, *, count: int = 1) -> Scenarios:
    """Every set of `count` GPUs fails."""
    return _losses(instance, "GPU", 1, count)


def node_losses(instance: ExpertPlacement, *, count: int = 1) -> Scenarios:
    """Every set of `count` nodes fails."""
    return _losses(instance, "node", instance.topology.gpus // instance.topology.nodes, count)


def _losses(instance: ExpertPlacement, entity: str, size: int, count: int) -> Scenarios:
    working = np.unique(instance.view.working // size).tolist()
    if not 0 < count < len(working):
        raise CapabilityError(f"`count` must be 1 or more and leave one {entity} of {len(working)}")
    for lost in itertools.combinations(working, count):
        gpus = {unit * size + i for unit in lost for i in range(size)}
        failed = sorted(gpus.union(instance.topology.failed_gpus))
        yield f"{entity} {' + '.join(map(str, lost))}", {"topology.failed_gpus": failed}


def expert_losses(instance: ExpertPlacement, *, hottest: int = 8) -> Scenarios:
    """Remove all replicas of one of the `hottest` experts from the current placement.

    Without `migration` that is the contiguous one.
    """
    view = instance.view
    current = contiguous(view) if view.current is None else view.current
    for i in np.argsort(-view.profile.loads, axis=None, kind="stable")[: max(hottest, 0)].tolist():
        layer, expert = divmod(i, view.experts)
        remaining = np.full((view.layers, instance.topology.gpus, current.shape[2]), -1)
        remaining[:, view.working] = current
        remaining[layer][remaining[layer] == expert] = -1
        rows = remaining.reshape(view.layers, -1).tolist()
        yield f"expert {expert} of MoE layer {layer}", {"migration.placement": rows}


def redundancy(instance: ExpertPlacement, *, steps: int = 4) -> Scenarios:
    """Vary the redundancy: the minimum number of slots per GPU, and up to `steps` more."""
    view, gpus = instance.view, instance.topology.gpus
    min_slots, max_slots = (
        -(-view.experts // view.gpus),
        view.experts // (view.nodes if view.groups else 1),
    )
    for slots in range(min_slots, min(min_slots + steps, max_slots) + 1):
        spare = slots * gpus - view.experts
        yield (
            f"{spare} redundant",
            {"limits.slots_per_gpu": None, "limits.redundant_experts": spare},
        )
