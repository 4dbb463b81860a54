"""The figures by which placements are compared: a layer's time, or its balance."""

from planner.models.base.performance import Condition, Figure
from planner.models.base.readable import counted
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.reporting.rivals import score, scored_placement
from planner.solvers.headline import Figures, Outcome

_WIDTH = "GPU counts are not comparable: attention and the KV cache are not modelled."
_PASS = "A pass of fewer tokens takes less time because it does less work."
_DEPTH = "The models differ in their number of MoE layers, so one layer's time does not rank them."
_FIGURES = {
    "layer_time": ("MoE layer time", "s"),
    "max_to_mean": ("max/mean load", "1"),
    "peak_activation": ("peak GPU activation", "1"),
}
"""The label and the unit of each figure of a balanced placement."""
_HEADINGS = {"layer_time": "time per MoE layer", "peak_activation": "peak active experts"}


def figures(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Figures:
    """Return a layer's time, or else max/mean load, on held-out steps where there are any."""
    view = instance.view
    short = counted(outcome.metrics["redundant_experts"], "replica")
    if view.current is not None:
        short += f", {counted(outcome.metrics['moves'], 'move')}"
    conditions = [Condition(name="gpus", value=view.gpus, reason=_WIDTH)]
    if not instance.balances:
        names = [outcome.objective, "memory_per_gpu"]
        return Figures(plan=short, figures=names, conditions=conditions)

    earlier, placed, shares = scored_placement(view, plan)
    found = []
    for name in figure_names(outcome):
        label, unit = _FIGURES[name]
        value = score(name, earlier, placed, shares)
        decimals = 2 if unit == "1" else None
        found.append(Figure(name=name, label=label, value=value, unit=unit, decimals=decimals))

    is_timed = "layer_time" in outcome.metrics
    if is_timed:
        tokens = instance.workload.tokens_per_pass or 0
        conditions.append(Condition(name="tokens_per_pass", value=tokens, reason=_PASS))
        conditions.append(Condition(name="layers", value=view.layers, reason=_DEPTH))

    def in_figure(objective: float) -> float:
        return (found[0].value or 0) * objective / outcome.value

    is_proportional = not is_timed and outcome.value > 0 and scores_objective(view, earlier)
    return Figures(
        plan=short,
        figures=[*found, "memory_per_gpu"],
        convert=in_figure if is_proportional else None,
        second=found[1].name if is_timed else None,
        headings=_HEADINGS,
        conditions=conditions,
    )


def figure_names(outcome: Outcome) -> list[str]:
    """Return the figures of a balanced placement, the deciding one first."""
    balance = "peak_activation" if outcome.objective == "activated_experts" else "max_to_mean"
    return ["layer_time", balance] if "layer_time" in outcome.metrics else [balance]


def scores_objective(view: View, earlier: View) -> bool:
    """Return whether the peaks on which placements are compared sum to the objective."""
    if earlier.evaluation is not None or view.price:
        return False
    return view.sums_steps or view.profile.step_count == 1
