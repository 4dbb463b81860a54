"""The headline: the placement, against the current one, EPLB, or contiguous placement."""

from planner.models.base.readable import counted
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.metrics import measure
from planner.models.expert_placement.plan import Placement, contiguous
from planner.solvers.expert_placement.baselines import eplb_placement
from planner.solvers.headline import LOWER, Baseline, Headline, Outcome

MOST_CELLS = 5_000_000
"""Entries of the trace, or of the traffic between GPUs, up to which the baseline is evaluated."""

_CONTIGUOUS = "contiguous placement"
_OUTCOMES = {
    "load": "peak GPU load {}",
    "step_load": "peak GPU load {}",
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
    ratio = None if outcome.method == "contiguous" else metrics.get("evaluation_to_contiguous")
    remark = _held_out(ratio, _CONTIGUOUS)
    trace = view.profile.trace
    cells = max(view.layers * view.gpus * view.width, 0 if trace is None else trace.size)
    if view.current is not None:
        decision += f" with {counted(metrics['moves'], 'move')}"
        baselines = [Baseline(name="the current placement", method="in_force")]
    else:
        in_order = Placement(experts=contiguous(view).reshape(view.layers, -1))
        baselines = [Baseline(name=_CONTIGUOUS, method="contiguous", plan=lambda: in_order)]
        # EPLB only balances load, and leaves no slot empty.
        is_for_eplb = instance.balances and (view.has_copies or view.width <= view.experts)
        if is_for_eplb and outcome.method != "eplb" and cells <= MOST_CELLS:
            balanced = Placement(experts=eplb_placement(view).reshape(view.layers, -1))
            # EPLB may put two replicas of an expert on one GPU, and engines run it so.
            eplb = Baseline(
                name="EPLB", method="eplb", plan=lambda: balanced, exempt=("expert-repeated",)
            )
            baselines.insert(0, eplb)
            if view.evaluation is not None:
                theirs = measure(view, balanced)["evaluation_objective"]
                remark = _held_out(
                    metrics["evaluation_objective"] / theirs if theirs else None, "EPLB"
                )
    return Headline(
        decision=decision,
        outcome=words,
        baselines=baselines if cells <= MOST_CELLS else [],
        comparative=LOWER,
        remark=remark,
    )


def _held_out(ratio: float | None, baseline: str) -> str:
    """Return a sentence on the ratio of the objective to the baseline's, on held-out tokens."""
    if ratio is None:
        return ""
    percent = round(100 * abs(1 - ratio))
    if not percent:
        return f"On held-out tokens it ties with {baseline}."
    word = "lower" if ratio < 1 else "higher"
    return f"On held-out tokens it is {percent} % {word} than {baseline}."
