"""The headline: the placement, against the current or the contiguous one."""

from planner.models.base.readable import counted
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, contiguous
from planner.solvers.headline import LOWER, Baseline, Headline, Outcome

MOST_CELLS = 5_000_000
"""Entries of the trace, or of the traffic between GPUs, up to which the baseline is evaluated."""

_OUTCOMES = {
    "load": "peak GPU load {}",
    "activated_experts": "peak GPU activation {}",
    "affinity": "cross-GPU traffic cost {}",
    "max_link": "traffic cost {} on the busiest links",
    "fan_out": "dispatch fan-out {}",
    "distance": "total token distance {}",
}


def headline(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    """Return the placement, with its gain on held-out tokens where there are any."""
    view, metrics = instance.view, outcome.metrics
    experts = counted(view.experts, "expert")
    if replicas := metrics["redundant_experts"]:
        experts += f" and {counted(replicas, 'replica')}"
    decision = f"Place {experts} per layer on {counted(view.gpus, 'GPU')}"
    words = _OUTCOMES[outcome.objective]
    if outcome.objective == "load":
        words += f" (max/mean {metrics['peak_to_average']:.2f})"
    if view.current is None:
        baseline = Baseline(
            name="contiguous placement",
            method="contiguous",
            plan=lambda: Placement(experts=contiguous(view).reshape(view.layers, -1)),
        )
    else:
        decision += f" with {counted(metrics['moves'], 'move')}"
        baseline = Baseline(name="the current placement", method="in_force")
    trace = view.profile.trace
    cells = max(view.layers * view.gpus * view.width, 0 if trace is None else trace.size)
    held_out = None if outcome.method == "contiguous" else metrics.get("evaluation_to_contiguous")
    return Headline(
        decision=decision,
        outcome=words,
        baselines=[baseline] if cells <= MOST_CELLS else [],
        comparative=LOWER,
        remark="" if held_out is None else _held_out(held_out),
    )


def _held_out(ratio: float) -> str:
    percent = round(100 * abs(1 - ratio))
    if not percent:
        return "On held-out tokens it ties with contiguous placement."
    word = "lower" if ratio < 1 else "higher"
    return f"On held-out tokens it is {percent} % {word} than contiguous placement."
