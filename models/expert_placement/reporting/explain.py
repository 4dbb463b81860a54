"""The binding constraint of a placement: its least balanced layer, and the field to change."""

from dataclasses import replace

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import Reason
from planner.models.expert_placement.costs.objectives import (
    gpu_loads,
    shares_of,
    slot_loads,
    step_loads,
)
from planner.models.expert_placement.evaluate import scored_pair
from planner.models.expert_placement.evaluation.metric_values import peak_to_average
from planner.models.expert_placement.input.routing import Routing
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.proofs.peaks import peak_bounds
from planner.models.expert_placement.view import View

REASONS = {
    "least-balanced-layer": (
        "The most imbalanced layer and the cause of its peak.",
        "one expert has more tokens than a GPU's share",
    ),
}
BALANCED_RATIO = 1.005
"""Max / mean load below which a layer counts as balanced."""


def explain(
    instance: ExpertPlacement, plan: Placement, certificate: Certificate | None
) -> list[Reason]:
    """Return the least balanced layer with the field that would relieve it."""
    view = instance.view
    placed = plan.by_gpu(view)
    load = gpu_loads(view, view.profile, placed, plan.shares)
    shares = shares_of(view, placed, plan.shares)
    peak = step_loads(view, view.profile, placed, shares) if view.sums_steps else None
    ratios = peak_to_average(view, load, peak)
    layer = int(ratios.argmax())
    if instance.balances and ratios[layer] < BALANCED_RATIO:
        return [_balanced(view, plan)]

    gpu = int((load[layer] / view.speed).argmax())
    slots = slot_loads(view.profile.loads, placed, shares)[layer, gpu]
    fair = "its share by speed" if view.speed.min() < view.speed.max() else "the mean load"
    busiest = "the busiest GPU of a step" if view.sums_steps else f"GPU {view.working[gpu]}"
    sentences = [
        f"This layer is the least balanced on the planned loads: {busiest} has "
        f"{ratios[layer]:.4g} times {fair}."
    ]
    if not view.sums_steps and slots.any():
        expert = placed[layer, gpu, slots.argmax()]
        share = 100 * slots.max() / slots.sum()
        sentences.append(f"Expert {expert} receives {share:.0f} % of its tokens.")

    node_load = load[layer, view.node == view.node[gpu]].mean()
    are_groups_binding = bool(view.groups and node_load > slots.max())
    field, change = _limit(view, placed, layer, gpu, are_groups_binding=are_groups_binding)
    saving = 100 * (1 - 1 / ratios[layer])
    sentences.append(f"{change} could lower that peak by at most {saving:.2g} %.")
    return [_reason(field, f"MoE layer {layer}", " ".join(sentences))]


def _limit(
    view: View, placed: IntArray, layer: int, gpu: int, *, are_groups_binding: bool
) -> tuple[str, str]:
    """Return the field that keeps a GPU of a layer busy, and its change as a subject."""
    limits = view.fields.limits
    if view.fields.balances and _pins_are_binding(view, layer, placed[layer, gpu]):
        return "pin", "Releasing the pinned experts"
    if limits.peak_to_average is not None:
        return "limits.peak_to_average", "A tighter cap on the load"
    if view.counts_moves:
        field = "limits.moves_per_gpu" if limits.moves is None else "limits.moves"
        if view.price and limits.moves is None:
            field = "migration.price"
        return field, "More moves"
    if are_groups_binding:
        return "limits.groups_on_nodes", "Letting groups of experts span nodes"
    if view.fields.balances:
        return view.slots_field, "More slots for replicas"
    return "objective", "Planning for load instead of traffic"


def _balanced(view: View, plan: Placement) -> Reason:
    """Return what limits a plan that balances the loads on which it was planned."""
    if not _are_steps_balanced(view, view.profile, plan):
        message = (
            "The summed load is balanced, but single steps are not. "
            "`objective: step_load` balances each step."
        )
        return _reason("objective", "all layers", message)

    earlier, scored = scored_pair(view, plan) or (view, plan)
    if earlier.evaluation and not _are_steps_balanced(view, earlier.evaluation, scored):
        message = (
            "The planned steps are balanced, but the loads of the held-out steps differ. "
            "A longer recording lets the plan anticipate more such changes."
        )
        return _reason("workload", "all layers", message)

    message = "No GPU is 0.5 % above the mean load, so only more or faster GPUs would help."
    return _reason("topology.gpus", "all layers", message)


def _are_steps_balanced(view: View, routing: Routing, plan: Placement) -> bool:
    placed = plan.by_gpu(view)
    peaks = step_loads(view, routing, placed, shares_of(view, placed, plan.shares))
    return bool(peaks.sum() <= BALANCED_RATIO * routing.loads.sum() / view.speed.sum())


def _reason(field: str, where: str, message: str) -> Reason:
    return Reason(code="least-balanced-layer", constraint=field, where=where, message=message)


def _pins_are_binding(view: View, layer: int, experts: IntArray) -> bool:
    """Return whether pinned experts are among these, and pins raise the layer's lower bound."""
    if view.allowed is None or view.allowed[layer][:, experts].all():
        return False
    return bool(peak_bounds(view)[layer] > peak_bounds(replace(view, allowed=None))[layer])
