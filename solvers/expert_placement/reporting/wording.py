"""The phrases that the headlines for load and for traffic share."""

from planner.models.base.gains import gain_text
from planner.models.base.readable import counted
from planner.models.expert_placement.view import View
from planner.solvers.headline import FASTER, Outcome

COMPARATIVES = {
    "layer_time": FASTER,
    "max_to_mean": ("lower peak load", "higher peak load"),
    "peak_activation": ("fewer active experts at the peak", "more active experts at the peak"),
    "affinity": ("lower traffic cost", "higher traffic cost"),
    "max_link": ("less traffic on the busiest links", "more traffic on the busiest links"),
    "fan_out": ("lower dispatch fan-out", "higher dispatch fan-out"),
    "distance": ("shorter token paths", "longer token paths"),
}
"""The words for a gain and a loss, by the figure that is compared."""

LEVEL_TOLERANCE = 0.001
"""Relative difference up to which two values are described as level."""


def decision_of(view: View, outcome: Outcome) -> str:
    """Return the decision, such as `Place 8 experts and 4 replicas per layer on 4 GPUs`."""
    experts = counted(view.experts, "expert")
    replicas = outcome.metrics["redundant_experts"]
    if replicas:
        experts += f" and {counted(replicas, 'replica')}"
    decision = f"Place {experts} per layer on {counted(view.gpus, 'GPU')}"

    if view.current is None:
        return decision

    moves = outcome.metrics["moves"]
    if moves:
        return f"{decision}, with {counted(moves, 'move')}"
    return "Leave every expert where it is"


def versus(value: float, reference: float) -> str:
    """Return `12 % lower than`, `0.4 % higher than` or `level with`."""
    if abs(value - reference) <= LEVEL_TOLERANCE * reference:
        return "level with"

    direction = "lower" if value < reference else "higher"
    if not (value and reference):
        return f"{direction} than"
    return f"{gain_text(value / reference)} {direction} than"
