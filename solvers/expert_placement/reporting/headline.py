"""The decision of a placement, against EPLB, the current placement or the contiguous one."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise

import numpy as np

from planner.models.base.performance import Condition, Figure
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import Aside, counted, readable
from planner.models.expert_placement.costs import objectives as costs
from planner.models.expert_placement.costs.memory import memory_fix, memory_taken, missing_memory
from planner.models.expert_placement.evaluate import constraint_violations
from planner.models.expert_placement.evaluation.metric_values import step_balance
from planner.models.expert_placement.input.engine_support import family_of, sglang_refusal
from planner.models.expert_placement.input.routing import pair_counts
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.expert_placement.reporting.rivals import (
    CONTIGUOUS,
    CURRENT,
    TIE,
    Rival,
    engine_eplb,
    is_within_noise,
    rivals,
    score,
    scored_placement,
)
from planner.solvers.formulation import EXTENDED
from planner.solvers.headline import FASTER, Baseline, Figures, Headline, Outcome, joined

MAX_CELLS = 5_000_000
"""Entries of the trace, or of the traffic between GPUs, up to which the baseline is evaluated."""
NOTABLE_SAVING = 0.02
"""Share of a layer's time from which the answer says that fewer replicas are faster."""

_UNTESTED = "This holds for these loads only; record more steps to test it."
_NO_TRIAL = "This holds for these loads only; the plan was not tested on held-out steps."
_SYNTHETIC = "The loads are synthetic; replace them with `workload.loads.file`."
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
_COMPARATIVES = {
    "layer_time": FASTER,
    "max_to_mean": ("lower peak load", "higher peak load"),
    "peak_activation": ("fewer active experts at the peak", "more active experts at the peak"),
    "affinity": ("less traffic between GPUs", "more traffic between GPUs"),
    "max_link": ("less traffic on the busiest links", "more traffic on the busiest links"),
    "fan_out": ("lower dispatch fan-out", "higher dispatch fan-out"),
    "distance": ("shorter token paths", "longer token paths"),
}
"""The words for a gain and a loss, by the figure that is compared."""


def headline(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    """Return the placement, with its gain on held-out tokens where there are any."""
    view = instance.view
    parts = (_balance if instance.balances else _traffic)(view, plan, outcome)
    overview = list(_overview(view, plan, outcome))
    details = [*_moves(view, outcome), *parts.details]
    parts = replace(parts, overview=overview, details=details)

    memory = outcome.metrics.get("memory_per_gpu")
    if missing_memory(view, memory) is not None:
        return replace(
            parts,
            decision="The experts do not fit",
            reason=f"they take {memory_taken(view, memory)}",
            remark=f"The table assumes enough memory. To make the experts fit, {memory_fix(view)}.",
            can_run=False,
        )

    if instance.workload.is_synthetic:
        parts = replace(parts, remark=f"{parts.remark} {_SYNTHETIC}".strip())
    if instance.runtime_model == "context_coherent" and not view.fills_slots:
        return replace(parts, exports=["exflow"])
    if refusal := sglang_refusal(view):
        details.append(("engines", refusal))
    return replace(parts, details=details, exports=["sglang", "eplb"])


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
    for name in _figure_names(outcome):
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

    is_proportional = not is_timed and outcome.value > 0 and _scores_objective(view, earlier)
    return Figures(
        plan=short,
        figures=[*found, "memory_per_gpu"],
        convert=in_figure if is_proportional else None,
        second=found[1].name if is_timed else None,
        headings=_HEADINGS,
        conditions=conditions,
    )


def _figure_names(outcome: Outcome) -> list[str]:
    balance = "peak_activation" if outcome.objective == "activated_experts" else "max_to_mean"
    return ["layer_time", balance] if "layer_time" in outcome.metrics else [balance]


def _scores_objective(view: View, earlier: View) -> bool:
    """Return whether the peaks on which placements are compared sum to the objective."""
    if earlier.evaluation is not None or view.price:
        return False
    return view.sums_steps or view.profile.step_count == 1


def _decision(view: View, outcome: Outcome) -> str:
    experts = counted(view.experts, "expert")
    if replicas := outcome.metrics["redundant_experts"]:
        experts += f" and {counted(replicas, 'replica')}"
    decision = f"Place {experts} per layer on {counted(view.gpus, 'GPU')}"

    if view.current is None:
        return decision
    if moves := outcome.metrics["moves"]:
        return f"{decision}, with {counted(moves, 'move')}"
    return "Leave every expert where it is"


def _balance(view: View, plan: Placement, outcome: Outcome) -> Headline:
    """Return the parts of a plan for load, compared on held-out steps where there are any."""
    earlier, _, _ = scored_placement(view, plan)
    baselines = list(_scored_baselines(view, plan, outcome))

    bounded = "peak of active experts" if outcome.objective == "activated_experts" else "peak load"
    if outcome.objective == "load" and view.profile.step_count > 1:
        bounded = "peak of the summed load"
    if view.price:
        bounded += " plus the price of moves"

    plan_note, remark = "", _NO_TRIAL if view.trial else _UNTESTED
    if earlier.evaluation is not None:
        plan_note = f"on {counted(earlier.evaluation.step_count, 'held-out step')}"
        remark = _single_step_remark(view, earlier, outcome)
        bounded += " on the planned steps"
    parts = Headline(
        decision=_decision(view, outcome),
        baselines=baselines,
        against=CURRENT.name if outcome.metrics.get("moves") else None,
        comparative=_COMPARATIVES[_figure_names(outcome)[0]],
        remark=remark,
        plan_note=plan_note,
        bounded=bounded,
        details=[*_fewer_slots(view, plan, outcome), *_trial(view, earlier)],
    )

    best = min(baselines, key=lambda each: each.figure or 0)
    if best.is_advised and not outcome.options.get(EXTENDED):
        decision = f"Use {best.name} instead of this plan"
        return replace(parts, decision=decision, reason="it balances the held-out steps better")

    quoted = next((each for each in baselines if each.name == parts.against), best)
    if quoted.exempt:
        return replace(parts, gain=f"{parts.gain}, which violates your limits")
    return parts


def _scored_baselines(view: View, plan: Placement, outcome: Outcome) -> Iterator[Baseline]:
    earlier, own, own_shares = scored_placement(view, plan)
    routing = earlier.evaluation or view.profile
    peaks = costs.layer_costs if outcome.objective == "activated_experts" else costs.peaks_by_step
    own_peaks = peaks(view, routing, own, own_shares)
    is_held_out = earlier.evaluation is not None

    for rival in rivals(view, earlier, outcome.method):
        baseline, placed, shares = rival
        other = peaks(view, routing, placed, shares)
        is_tie = is_held_out and is_within_noise(own_peaks, other)
        is_tested = is_held_out and routing.step_count > 1 and not is_tie
        is_better = is_tested and bool(other.sum() < own_peaks.sum())

        violations = constraint_violations(view, placed)
        violated = [each for each in violations if view.fields._is_written(each.constraint)]
        notes = _eplb_notes(view, rival)
        if violated:
            notes.append("violates " + joined([f"`{each.constraint}`" for each in violated]))

        scores = [score(name, earlier, placed, shares) for name in _figure_names(outcome)]
        yield replace(
            baseline,
            short=baseline.short or baseline.name,
            note="; ".join(notes),
            value=float(other.sum()) if _scores_objective(view, earlier) else None,
            figure=scores[0],
            second=scores[-1],
            exempt=[each.code for each in violated],
            is_tie=is_tie,
            is_advised=is_better and baseline.method == "eplb" and not (violated or view.price),
        )


def _eplb_notes(view: View, rival: Rival) -> list[str]:
    if rival.baseline.method in (CURRENT.method, CONTIGUOUS.method):
        return []

    notes = []
    if view.current is not None:
        notes.append(counted(costs.moves(view, rival.placed).sum(), "move"))
    if view.has_replicas and view.fields.split in ("nearest", "uneven"):
        notes.append("splits tokens evenly")
    return notes


def _single_step_remark(view: View, earlier: View, outcome: Outcome) -> str:
    """Return the gain on all steps if only one is held out."""
    if view.trial is None or earlier.evaluation is None or earlier.evaluation.step_count > 1:
        return ""
    # The trial lacks what may be a whole kind of traffic, and the plan does not.
    _, placed, shares = engine_eplb(view)
    versus = _versus(outcome.metrics["step_balance"], step_balance(view, placed, shares))
    return f"One step is a noisy test. On the planned steps, the peak load is {versus} EPLB's."


def _trial(view: View, earlier: View) -> Iterator[tuple[str, str]]:
    if view.trial is not None and earlier.evaluation is not None:
        text = "The table scores a trial plan made without these steps. The saved plan uses all."
        yield "held-out steps", Aside(text)


def _fewer_slots(view: View, plan: Placement, outcome: Outcome) -> Iterator[tuple[str, str]]:
    """Yield a layer's time with the fewest slots, if it is shorter."""
    slots = -(-view.experts // view.gpus)
    if slots >= view.slots or "layer_time" not in outcome.metrics or outcome.method == "eplb":
        return

    earlier, own, shares = scored_placement(view, plan)
    fewest = replace(earlier, slots=slots)
    placed = eplb_placement(fewest, earlier.profile.loads)
    seconds = score("layer_time", fewest, placed, costs.shares_of(fewest, placed))
    if seconds < (1 - NOTABLE_SAVING) * score("layer_time", earlier, own, shares):
        time = f"Without spare slots a layer would take {readable(seconds, DURATION)}"
        yield "faster", f"{time}, as each active replica is another read of weights."


def _traffic(view: View, plan: Placement, outcome: Outcome) -> Headline:
    """Return the parts of a plan for traffic, compared on the tokens that it was planned on."""
    metrics, trace = outcome.metrics, view.profile.trace
    in_order = Placement(experts=contiguous(view).reshape(view.layers, -1))
    baseline = replace(CONTIGUOUS, plan=lambda: in_order) if view.current is None else CURRENT
    cells = max(view.layers * view.gpus * view.width, 0 if trace is None else trace.size)

    remark = ""
    ratio = metrics.get("evaluation_to_contiguous")
    if ratio is not None and outcome.method != CONTIGUOUS.method:
        remark = f"On held-out tokens, the cost is {_versus(ratio, 1)} that of {CONTIGUOUS.name}."
    counts_pairs = outcome.objective in ("affinity", "max_link")
    is_top_k = trace is not None and min(trace.shape[1:]) > 1
    if counts_pairs and is_top_k and view.fields.workload.pairs != "all":
        remark = _top_k_remark(view, plan, in_order)

    details = [
        ("balance", f"the busiest GPU has {metrics['peak_to_average']:.2f} times the mean load")
    ]
    if (hops := metrics.get("hops_per_token")) is not None:
        details.append(("hops", Aside(f"{hops:.3g} per token, weighted by distance as in ExFlow")))
    return Headline(
        decision=_decision(view, outcome),
        baselines=[baseline] if cells <= MAX_CELLS else [],
        is_too_large=cells > MAX_CELLS,
        comparative=_COMPARATIVES[outcome.objective],
        remark=remark,
        details=details,
    )


def _top_k_remark(view: View, plan: Placement, in_order: Placement) -> str:
    """Return the gain in the traffic from a token's first expert to all of the next layer."""
    routing = view.evaluation or view.profile
    layers = routing.records.swapaxes(0, 1)
    counts = [pair_counts(one[:, :1], other, view.experts) for one, other in pairwise(layers)]
    routing = replace(routing, given_transitions=np.array(counts))
    own, base = (costs.layer_costs(view, routing, p.by_gpu(view)).sum() for p in (plan, in_order))

    token = "each held-out token" if view.evaluation else "each token"
    return (
        f"The table counts only a token's first expert. For all {layers.shape[2]} experts of "
        f"{token}, the cost is {_versus(own, base)} that of {CONTIGUOUS.name}; "
        "`workload.pairs: all` plans for them."
    )


def _overview(view: View, plan: Placement, outcome: Outcome) -> Iterator[tuple[str, str]]:
    held = f"up to {counted(outcome.metrics['experts_per_gpu'], 'expert')} over all layers"
    size = outcome.metrics.get("memory_per_gpu")
    yield "per GPU", f"{held}, in {readable(size, SIZE)}" if size else held

    replicas = costs.by_expert(plan.by_gpu(view), view.experts) - 1
    if replicated := np.count_nonzero(replicas):
        yield "replicated", f"{replicated:,} of the {replicas.size:,} experts of all layers"
    if replicas.max() > 1:
        layer, expert = divmod(int(replicas.argmax()), view.experts)
        most = f"Expert {expert} of MoE layer {layer} has the most replicas: {replicas.max()}."
        yield "", Aside(most)

    family = family_of(view.model.name)
    if family and not (family.sglang == "replicas" and family.has_deepep):
        return
    if outcome.metrics.get("peak_to_average_sglang", 0) > outcome.metrics["peak_to_average"] + TIE:
        yield "with DeepEP", "SGLang prefers near replicas; `--set split=nearest` plans for that"


def _moves(view: View, outcome: Outcome) -> Iterator[tuple[str, str]]:
    metrics = outcome.metrics
    if size := metrics.get("migration_size"):
        text = f"{readable(size, SIZE)} of weights"
        if pause := metrics.get("migration_pause"):
            text += f", a pause of {readable(pause, DURATION)}"
        yield "to copy", text
    if view.price and metrics["moves"]:
        price = view.price * metrics["moves"]
        yield "price", Aside(f"The moves add {price:,.6g} to the objective.")


def _versus(own: float, other: float) -> str:
    """Return `12 % lower than`, `0.4 % higher than` or, within 0.1 %, `level with`."""
    if abs(own - other) <= 0.001 * other:
        return "level with"
    percent = f"{float(f'{100 * abs(own / other - 1):.2g}'):g} % " if other else ""
    return f"{percent}{'lower' if own < other else 'higher'} than"
