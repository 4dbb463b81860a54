"""The headline of a result: the placement against EPLB, the current or the contiguous one."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.performance import Condition, Figure, Practice
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import Aside, counted, readable
from planner.models.expert_placement import costs
from planner.models.expert_placement.engine_support import family_of, sglang_refusal
from planner.models.expert_placement.evaluate import constraint_violations, scored_pair
from planner.models.expert_placement.inputs.routing import pair_counts
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.layer_time import layer_times
from planner.models.expert_placement.memory import does_not_fit
from planner.models.expert_placement.metrics import step_balance
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.load.greedy import eplb_placement
from planner.solvers.headline import FASTER, LOWER, Baseline, Figures, Headline, Outcome, joined

MAX_CELLS = 5_000_000
"""Entries of the trace, or of the traffic between GPUs, up to which the baseline is evaluated."""
TIE = 0.005
"""Relative difference on held-out steps that is always a tie even if its noise is unknown."""
MANY_SAMPLES = 30
"""Degrees of freedom from which Student's t distribution is taken as normal."""
NOTABLE_SAVING = 0.02
"""Share of a layer's time from which the answer says that fewer replicas are faster."""

_CONTIGUOUS, _CURRENT = "contiguous placement", "the current placement"
_UNTESTED = "This holds for these loads only; record more windows to test it."
_NO_TRIAL = "This holds for these loads only; no trial plan was scored on held-out steps."
_SYNTHETIC = "The loads are synthetic; replace them with `workload.loads.file`."
_WIDTH = "GPU counts are not comparable: attention and the KV cache are not modelled."
_PASS = "A pass of fewer tokens takes less time because it does less work."
_DEPTH = "The models differ in their number of MoE layers, so one layer's time does not rank them."
_FIGURES = {
    "layer_time": ("MoE layer time", "s", "about {figure} per MoE layer"),
    "max_to_mean": ("max/mean load", "1", "max/mean load {figure}"),
    "peak_activation": ("peak GPU activation", "1", "peak GPU activation {figure}"),
}
"""The label, the unit and the words of each figure of a balanced placement."""
_OUTCOMES = {
    "affinity": "cross-GPU traffic cost {}",
    "max_link": "traffic cost {} on the busiest links",
    "fan_out": "dispatch fan-out {}",
    "distance": "total token distance {}",
}


def headline(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    """Return the placement, with its gain on held-out tokens where there are any."""
    summary = _summary(instance, plan, outcome)
    if shortfall := does_not_fit(instance.view, outcome.metrics.get("memory_per_gpu")):
        decision = f"{shortfall}. With enough memory"
        return replace(summary, decision=decision, remark="", can_run=False)

    remarks = [summary.remark]
    if "layer_time" in outcome.metrics and instance.balances and outcome.method != "eplb":
        remarks += _fewer_slots(instance.view, plan)
    if instance.workload.is_synthetic:
        remarks.append(_SYNTHETIC)
    is_exflow = instance.runtime_model == "context_coherent" and not instance.view.fills_slots
    exports = ["exflow"] if is_exflow else ["sglang", "eplb"]
    if not is_exflow and (refusal := sglang_refusal(instance.view)):
        summary = replace(summary, details=[*summary.details, ("engines", refusal)])
    return replace(summary, remark=" ".join(remarks).strip(), exports=exports)


def figures(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Figures:
    """Return a layer's time, or else max/mean load, on held-out steps where there are any."""
    view = instance.view
    found: list[Figure | str] = []
    for name in _figure_names(outcome) if instance.balances else ():
        label, unit, _ = _FIGURES[name]
        value = _score(name, *scored_placement(view, plan))
        decimals = 2 if unit == "1" else None
        found.append(Figure(name=name, label=label, value=value, unit=unit, decimals=decimals))
    conditions = [Condition(name="gpus", value=view.gpus, reason=_WIDTH)]
    if instance.balances and "layer_time" in outcome.metrics:
        tokens = instance.workload.tokens_per_pass or 0
        conditions.append(Condition(name="tokens_per_pass", value=tokens, reason=_PASS))
        conditions.append(Condition(name="layers", value=view.layers, reason=_DEPTH))
    short = counted(outcome.metrics["redundant_experts"], "replica")
    if view.current is not None:
        short += f", {counted(outcome.metrics['moves'], 'move')}"
    declared = [*(found or [outcome.objective]), "memory_per_gpu"]
    return Figures(plan=short, figures=declared, conditions=conditions)


def _figure_names(outcome: Outcome) -> list[str]:
    balance = "peak_activation" if outcome.objective == "activated_experts" else "max_to_mean"
    return ["layer_time", balance] if "layer_time" in outcome.metrics else [balance]


def scored_placement(view: View, plan: Placement) -> tuple[View, IntArray, FloatArray | None]:
    """Return the view that holds steps out, with the placement and shares that were made for it."""
    earlier, scored = scored_pair(view, plan) or (view, plan)
    placed = scored.by_gpu(view)
    return earlier, placed, costs.shares_of(view, placed, scored.shares)


def _score(name: str, view: View, placed: IntArray, shares: FloatArray | None) -> float:
    """Return one of `_FIGURES` for a placement, on the view's held-out steps if it has any."""
    routing = view.evaluation or view.profile
    if name == "layer_time":
        return layer_times(view, routing, placed, shares).mean
    if name == "peak_activation":
        return float(costs.layer_costs(view, routing, placed, shares).sum())
    mean = routing.loads.sum() / view.speed.sum() or 1.0
    return float(costs.peaks_by_step(view, routing, placed, shares).sum() / mean)


def _fewer_slots(view: View, plan: Placement) -> Iterator[str]:
    """Yield a layer's time with the fewest slots, if it is shorter."""
    if (slots := -(-view.experts // view.gpus)) < view.slots:
        earlier, own, shares = scored_placement(view, plan)
        fewest = replace(earlier, slots=slots)
        placed = eplb_placement(fewest, earlier.profile.loads)
        seconds = _score("layer_time", fewest, placed, costs.shares_of(fewest, placed))
        if seconds < (1 - NOTABLE_SAVING) * _score("layer_time", earlier, own, shares):
            yield (
                f"Without spare slots it would take {readable(seconds, DURATION)}, as each active "
                "replica is another read of weights."
            )


def _overview(view: View, plan: Placement, outcome: Outcome) -> Iterator[tuple[str, str]]:
    held = f"up to {counted(outcome.metrics['experts_per_gpu'], 'expert')} over all layers"
    size = outcome.metrics.get("memory_per_gpu")
    weights = f" at {view.model.bytes_per_weight:g} B per weight"
    yield "per GPU", f"{held}, {readable(size, SIZE)}{weights}" if size else held
    replicas = costs.by_expert(plan.by_gpu(view), view.experts)
    if replicas.max() > 1:
        layer, expert = divmod(int(replicas.argmax()), view.experts)
        yield "replicated", f"{(replicas > 1).sum():,} of {replicas.size:,} experts"
        yield "most replicas", Aside(f"{replicas.max()}, of expert {expert} in MoE layer {layer}")

    family = family_of(view.model.name)
    if family and not (family.sglang == "replicas" and family.has_deepep):
        return
    if outcome.metrics.get("peak_to_average_sglang", 0) > outcome.metrics["peak_to_average"] + TIE:
        yield "with DeepEP", "SGLang prefers near replicas; `--set split=nearest` plans for that"


def _summary(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    view, metrics = instance.view, outcome.metrics
    experts = counted(view.experts, "expert")
    if replicas := metrics["redundant_experts"]:
        experts += f" and {counted(replicas, 'replica')}"
    decision = f"Place {experts} per layer on {counted(view.gpus, 'GPU')}"
    in_order = Placement(experts=contiguous(view).reshape(view.layers, -1))
    baseline = Baseline(name=_CONTIGUOUS, method="contiguous", plan=lambda: in_order)
    if view.current is not None:
        decision += f" with {counted(metrics['moves'], 'move')}"
        if size := metrics.get("migration_size"):
            pause = metrics.get("migration_pause")
            pause_text = f", a pause of {readable(pause, DURATION)}" if pause else ""
            decision += f" ({readable(size, SIZE)}{pause_text})"
        baseline = Baseline(name=_CURRENT, method="in_force")
    summary = Headline(decision=decision, outcome="", overview=list(_overview(view, plan, outcome)))
    if view.price and metrics["moves"]:
        price = f"{view.price * metrics['moves']:,.6g} of the objective are the price of moves"
        summary = replace(summary, details=[("price", price)])
    if instance.balances:
        return _compare_per_step(summary, view, plan, outcome)
    outcome_text, trace = _OUTCOMES[outcome.objective], view.profile.trace
    ratio = None if outcome.method == "contiguous" else metrics.get("evaluation_to_contiguous")
    remark = "" if ratio is None else f"On held-out tokens it is {_versus(ratio, 1)} {_CONTIGUOUS}."
    is_primary = outcome.objective in ("affinity", "max_link") and instance.workload.pairs != "all"
    if is_primary and trace is not None and min(trace.shape[1:]) > 1:
        outcome_text += " for each token's first expert"
        remark = _top_k_remark(view, plan, in_order)
    cells = max(view.layers * view.gpus * view.width, 0 if trace is None else trace.size)
    return replace(
        summary,
        outcome=outcome_text,
        baselines=[baseline] if cells <= MAX_CELLS else [],
        is_too_large=cells > MAX_CELLS,
        comparative=LOWER,
        remark=remark,
    )


def _compare_per_step(summary: Headline, view: View, plan: Placement, outcome: Outcome) -> Headline:
    """Add the figure and its baselines, on held-out steps where there are any."""
    earlier, own, own_shares = scored_placement(view, plan)
    routing, figure = earlier.evaluation or view.profile, _figure_names(outcome)[0]
    peaks = costs.layer_costs if outcome.objective == "activated_experts" else costs.peaks_by_step
    own_peaks, baselines = peaks(view, routing, own, own_shares), []
    is_held_out = earlier.evaluation is not None
    is_objective = not (is_held_out or view.price) and (view.sums_steps or routing.step_count == 1)
    for baseline, placed, shares in _rivals(view, earlier, outcome.method):
        other = peaks(view, routing, placed, shares)
        violated = _violated_limits(view, placed)
        is_tie = is_held_out and _is_within_noise(own_peaks, other)
        is_tested = is_held_out and routing.step_count > 1 and not is_tie
        is_better = is_tested and bool(other.sum() < own_peaks.sum())
        scored = replace(
            baseline,
            name=baseline.name + violated,
            short=baseline.short or baseline.name,
            value=float(other.sum()) if is_objective else None,
            figure=_score(figure, earlier, placed, shares),
            is_tie=is_tie,
            is_advised=is_better and baseline.method == "eplb" and not (violated or view.price),
        )
        baselines.append(scored)
    words, remark = _FIGURES[figure][2], _NO_TRIAL if view.trial else _UNTESTED
    if figure == "max_to_mean" and view.profile.step_count > 1:
        words += " per step"
    words += " on the planned steps" * (outcome.method == "formulation" and not is_held_out)
    if is_held_out:
        words, remark = f"{words} on {counted(routing.step_count, 'held-out step')}", ""
    if is_held_out and view.trial and routing.step_count == 1:
        # The trial lacks what may be a whole kind of traffic, and the plan does not.
        _, eplb_placed, shares = _engine_eplb(view)
        versus = _versus(outcome.metrics["step_balance"], step_balance(view, eplb_placed, shares))
        remark = f"One step is a noisy test. In sample, on all steps, the plan is {versus} EPLB."
    comparative = FASTER if figure == "layer_time" else LOWER
    return replace(
        summary,
        outcome=words,
        baselines=baselines,
        names_all=True,
        comparative=comparative,
        remark=remark,
    )


def _violated_limits(view: View, placed: IntArray) -> str:
    """Return a clause on the limits that the user has stated and a baseline violates, if any."""
    fields = (violation.constraint for violation in constraint_violations(view, placed))
    stated = [f"`{field}`" for field in fields if view.fields._is_written(field)]
    return f" in violation of {joined(stated)}" if stated else ""


def _rivals(
    view: View, earlier: View, method: str
) -> Iterator[tuple[Baseline, IntArray, FloatArray | None]]:
    """Yield the placements that are used without a planner, each with its shares."""
    if (current := view.current) is not None and view.held.any(axis=1).all():
        usual = Baseline(name=_CURRENT, short="current", method="in_force")
        yield usual, current, costs.shares_of(view, current)
    if method == "eplb":
        placed = contiguous(view)
        yield Baseline(name=_CONTIGUOUS, method="contiguous"), placed, costs.shares_of(view, placed)
        return
    name, placed, shares = _engine_eplb(earlier)
    yield Baseline(name=name, short="EPLB", method="eplb"), placed, shares
    if view.node_groups and not view.groups and view.fields.split != "by_rank":
        # The plan spreads groups over nodes, so EPLB is also given that freedom.
        yield Baseline(name="global EPLB"), eplb_placement(earlier, earlier.profile.loads), None


def baseline_placement(
    view: View, earlier: View, method: str, practice: Practice
) -> tuple[IntArray, FloatArray | None]:
    """Return the placement [L, G, c] and the shares behind a baseline of a plan by `method`.

    `earlier` is the view of `scored_placement`.
    """
    if view.fields.balances:
        rivals = _rivals(view, earlier, method)
        return next((placed, shares) for x, placed, shares in rivals if x.method == practice.method)
    placed = contiguous(view) if view.current is None else view.current
    return placed, costs.shares_of(view, placed)


def _is_within_noise(own: FloatArray, other: FloatArray) -> bool:
    """Return whether the sums of peaks [L, T] or [L] differ by at most `TIE`, or by noise.

    The noise is the 95 % interval of a paired t-test over the steps.
    """
    difference = (own - other).reshape(len(own), -1)
    steps = difference.shape[1]
    noise = 0.0
    if steps > 1:
        variance = steps * difference.var(axis=1, ddof=1).sum()
        noise = _standard_errors(len(difference) * (steps - 1)) * np.sqrt(variance)
    return bool(abs(difference.sum()) <= max(TIE * other.sum(), noise))


def _standard_errors(degrees_of_freedom: int) -> float:
    """Return the half-width of a 95 % interval: 2, or more if few samples estimate the variance."""
    if degrees_of_freedom >= MANY_SAMPLES:
        return 2.0
    from scipy.special import stdtrit

    return float(stdtrit(degrees_of_freedom, 0.975))


def _engine_eplb(view: View) -> tuple[str, IntArray, FloatArray | None]:
    """Return the name of the EPLB that the engine would run, with its placement and shares."""
    # vLLM-Ascend's EPLB ignores groups, and its maps are dispatched by rank. SGLang and vLLM keep
    # groups on nodes where they can, and split the tokens of their own maps evenly.
    is_ascend = view.fields.split == "by_rank"
    groups = 0 if is_ascend else view.node_groups
    placed = eplb_placement(replace(view, groups=groups or view.groups), view.profile.loads)
    name = "hierarchical EPLB" if groups else "EPLB"
    name += " split evenly" if view.fields.split in ("nearest", "uneven") else ""
    if view.current is not None:
        name += f" with {counted(costs.moves(view, placed).sum(), 'move')}"
    return name, placed, costs.shares_of(view, placed) if is_ascend else None


def _top_k_remark(view: View, plan: Placement, in_order: Placement) -> str:
    """Return a sentence on the traffic from a token's first expert to all of the next layer."""
    routing = view.evaluation or view.profile
    layers = routing.records.swapaxes(0, 1)
    counts = [pair_counts(one[:, :1], other, view.experts) for one, other in pairwise(layers)]
    routing = replace(routing, given_transitions=np.array(counts))
    own, base = (costs.layer_costs(view, routing, p.by_gpu(view)).sum() for p in (plan, in_order))
    return (
        f"For all {layers.shape[2]} experts it is {_versus(own, base)} {_CONTIGUOUS} ({own:,.0f} "
        f"against {base:,.0f}{' on held-out tokens' if view.evaluation else ''}); "
        "`workload.pairs: all` plans for every pair."
    )


def _versus(own: float, other: float) -> str:
    """Return `12 % lower than`, `0.4 % higher than` or, within 0.1 %, `level with`."""
    if abs(own - other) <= 0.001 * other:
        return "level with"
    percent = f"{float(f'{100 * abs(own / other - 1):.2g}'):g} % " if other else ""
    return f"{percent}{'lower' if own < other else 'higher'} than"
