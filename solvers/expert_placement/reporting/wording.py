"""The phrases that the headlines for load and for traffic share."""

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


def decision_of(view: View, outcome: Outcome) -> str:
    """Return what to place where, and with how many moves."""
    experts = counted(view.experts, "expert")
    if replicas := outcome.metrics["redundant_experts"]:
        experts += f" and {counted(replicas, 'replica')}"
    decision = f"Place {experts} per layer on {counted(view.gpus, 'GPU')}"

    if view.current is None:
        return decision
    if moves := outcome.metrics["moves"]:
        return f"{decision}, with {counted(moves, 'move')}"
    return "Leave every expert where it is"


def versus(own: float, other: float) -> str:
    """Return `12 % lower than`, `0.4 % higher than` or, within 0.1 %, `level with`."""
    if abs(own - other) <= 0.001 * other:
        return "level with"
    percent = f"{float(f'{100 * abs(own / other - 1):.2g}'):g} % " if other else ""
    return f"{percent}{'lower' if own < other else 'higher'} than"
