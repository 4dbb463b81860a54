"""The binding constraint of a placement: its least balanced layer, and the field to change."""

from dataclasses import replace

from planner.models.base.arrays import IntArray
from planner.models.base.artefacts import Certificate
from planner.models.base.evaluation import Reason
from planner.models.expert_placement import costs
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.metrics import peak_to_average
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
    load = costs.gpu_loads(view, view.profile, placed, plan.shares)
    shares = costs.shares_of(view, placed, plan.shares)
    peak = costs.step_loads(view, view.profile, placed, shares) if view.sums_steps else None
    ratios, totals = peak_to_average(view, load, peak), peak_to_average(view, load)
    layer = int(ratios.argmax())
    gpu, mean = int((load[layer] / view.speed).argmax()), load[layer].mean()
    slots = costs.slot_loads(view.profile.loads, placed, shares)[layer, gpu]
    field = view.slots_field if instance.balances else "objective"
    fair_load = mean * view.speed[gpu] / view.speed.mean()
    fair = "its share, by speed," if view.speed.min() < view.speed.max() else "the mean"
    message = (
        f"GPU {view.working[gpu]} receives {totals[layer]:.4g} times {fair} of {fair_load:.6g} "
        f"tokens; its busiest replica, of expert {placed[layer, gpu, slots.argmax()]}, receives "
        f"{slots.max():.6g}"
    )
    if view.sums_steps:
        message = f"max/mean is {ratios[layer]:.4g} per step; over all steps, {message}"
    if instance.balances and ratios[layer] < BALANCED_RATIO:
        field = "topology.gpus"
        message = "no GPU is 0.5 % above the mean, so only more or faster GPUs would help"
    elif instance.balances and _pins_are_binding(view, layer, placed[layer, gpu]):
        field = "pin"
        message += "; it holds pinned experts"
    elif instance.limits.peak_to_average is not None:
        field = "limits.peak_to_average"
    elif view.counts_moves:
        limit = "limits.moves_per_gpu" if instance.limits.moves is None else "limits.moves"
        field = "migration.price" if view.price and instance.limits.moves is None else limit
        message += f"; moves in this layer: {costs.moves(view, placed)[layer].sum()}"
    elif view.groups and (node := load[layer, view.node == view.node[gpu]].mean()) > slots.max():
        field = "limits.groups_on_nodes"
        message += f"; the groups on its node average {node:.6g} per GPU"
    where = f"MoE layer {layer}"
    return [Reason(code="least-balanced-layer", constraint=field, where=where, message=message)]


def _pins_are_binding(view: View, layer: int, experts: IntArray) -> bool:
    """Return whether pinned experts are among these, and pins raise the layer's lower bound."""
    if view.allowed is None or view.allowed[layer][:, experts].all():
        return False
    return bool(peak_bounds(view)[layer] > peak_bounds(replace(view, allowed=None))[layer])
