"""The constraints that a placement can violate: its structure first, then the limits."""

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.expert_placement.costs.objectives import by_expert, by_layer, moves, slot_loads
from planner.models.expert_placement.evaluation.metric_values import resident
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View, holdings

VIOLATIONS = {
    "expert-unknown": ("A slot holds an expert that the layer does not have.", "expert 8 of 8"),
    "expert-uncovered": ("An expert is not placed in any slot.", "`[0, 1, 2, 2]` for 4 experts"),
    "expert-copied": (
        "An expert has replicas although there are no redundant experts.",
        "`[0, 1, 2, 0]`",
    ),
    "expert-repeated": ("A GPU holds an expert twice.", "`[0, 0, 2]` on one GPU"),
    "expert-shares": (
        "The token shares of an expert's replicas are negative, do not sum to 1, or are not "
        "allowed.",
        "shares with `split: even`",
    ),
    "expert-slot-empty": ("A slot that must hold an expert is empty.", "-1 with `objective: load`"),
    "expert-group-split": (
        "A node holds experts of too many groups.",
        "a replica outside its group's node",
    ),
    "expert-off-pin": ("A GPU holds an expert that is pinned elsewhere.", "a replica off its node"),
    "gpu-overloaded": (
        "A GPU receives more tokens than the load cap allows.",
        "1.2 at a cap of 1.1",
    ),
    "gpu-overfull": ("A GPU holds more experts than its limit.", "522 where 500 fit"),
    "moves-exceeded": ("The plan moves more replicas than allowed.", "120 moves with `moves: 100`"),
}


class Excess(NamedTuple):
    """By how much placements exceed the limit that a field sets; positive amounts violate it."""

    code: str
    field: str
    entity: str
    amount: NDArray[Any]
    """[..., layers, entities], or for a limit on all layers [..., entities] or [...]."""


def malformations(view: View, plan: Placement) -> Iterator[Violation]:
    """Yield the structural errors that keep a plan from serving every token.

    Consume only the first: later checks assume that the earlier ones have passed.
    """
    experts, shares = plan.experts, plan.shares
    for table in (experts, shares):
        if table is not None and table.shape != (view.layers, view.width):
            where = f"{list(table.shape)} for {view.layers} layers of {view.width} slots"
            yield Violation(code="plan-shape", constraint="model", where=where)
    is_unknown = (experts < -1) | (experts >= view.experts)
    yield from _violation("expert-unknown", "model.experts", "slot", is_unknown)
    is_missing = by_expert(experts, view.experts) == 0
    yield from _violation("expert-uncovered", "model.experts", "expert", is_missing)
    if shares is not None:
        are_fixed = view.fields.split != "uneven"
        yield from _violation("expert-shares", "split", "slot", (shares < 0) | are_fixed)
        is_off = np.abs(by_expert(experts, view.experts, shares) - 1) > 1e-6
        yield from _violation("expert-shares", "split", "expert", is_off)


def constraint_violations(view: View, placed: IntArray) -> Iterator[Violation]:
    """Yield the constraints that a well-formed placement [layers, GPUs, slots] violates."""
    for code, field, entity, amount in excesses(view, placed):
        if amount.ndim == 2:
            names = view.working if entity == "GPU" else None
            yield from _violation(code, field, entity, amount, names)
        elif amount.max() > 0:
            where = f"GPU {view.working[amount.argmax()]}" if entity == "GPU" else entity
            yield Violation(code=code, constraint=field, where=where, amount=float(amount.max()))


def excesses(view: View, placed: IntArray) -> Iterator[Excess]:
    """Yield the excess of placements [..., layers, GPUs, slots] over each limit."""
    limits = view.fields.limits
    if view.fills_slots:
        empty = (placed < 0).sum(axis=-1)
        yield Excess("expert-slot-empty", "limits.redundant_experts", "GPU", empty)
    else:
        extra = by_layer(placed, view.experts) - 1
        yield Excess("expert-copied", "limits.redundant_experts", "expert", extra)
    if limits.distinct_gpus:
        repeats = (placed >= 0).sum(axis=-1) - holdings(placed, view.experts).sum(axis=-1)
        yield Excess("expert-repeated", "limits.distinct_gpus", "GPU", repeats)
    if view.groups:
        surplus = surplus_groups(view, placed)
        yield Excess("expert-group-split", "limits.groups_on_nodes", "node", surplus)
    if view.allowed is not None:
        is_off = (holdings(placed, view.experts) & ~view.allowed).sum(axis=-2)
        yield Excess("expert-off-pin", "pin", "expert", is_off)
    if limits.peak_to_average is not None:
        load = slot_loads(view.profile.loads, placed).sum(axis=-1)
        excess = load - view.load_cap[:, None] * view.speed
        yield Excess("gpu-overloaded", "limits.peak_to_average", "GPU", excess)
    capacity, field = view.capacity
    yield Excess("gpu-overfull", field, "GPU", resident(view, placed) - capacity)
    if limits.moves is not None:
        excess = moves(view, placed).sum(axis=(-2, -1)) - limits.moves
        yield Excess("moves-exceeded", "limits.moves", "all layers", excess)
    if limits.moves_per_gpu is not None:
        excess = moves(view, placed) - limits.moves_per_gpu
        yield Excess("moves-exceeded", "limits.moves_per_gpu", "GPU", excess)


def surplus_groups(view: View, placed: IntArray) -> IntArray:
    """Return [layers, nodes]: how many more expert groups a node holds than its equal share."""
    group = placed.reshape(*placed.shape[:-2], view.nodes, -1) // (view.experts // view.groups)
    return np.asarray(holdings(group, view.groups).sum(axis=-1) - view.groups // view.nodes)


def _violation(
    code: str, field: str, entity: str, excess: NDArray[Any], names: IntArray | None = None
) -> Iterator[Violation]:
    """Yield one violation that names the first positive entry of `excess` and counts the rest."""
    cells = np.argwhere(excess > 0)
    if len(cells):
        layer, index = cells[0]
        where = f"{entity} {index if names is None else names[index]} in MoE layer {layer}"
        where += f" and {len(cells) - 1} more" if len(cells) > 1 else ""
        yield Violation(
            code=code, constraint=field, where=where, amount=float(excess[layer, index])
        )
