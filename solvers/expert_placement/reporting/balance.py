"""The headline of a plan for load, against EPLB or the current placement."""

from collections.abc import Iterator
from dataclasses import replace

from planner.models.base.quantities import DURATION
from planner.models.base.readable import Aside, counted, readable
from planner.models.expert_placement.costs.objectives import (
    layer_costs,
    moves,
    peaks_by_step,
    shares_of,
)
from planner.models.expert_placement.evaluation.metric_values import step_balance
from planner.models.expert_placement.evaluation.violations import constraint_violations
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.expert_placement.reporting.figures import figure_names, scores_objective
from planner.solvers.expert_placement.reporting.rivals import (
    CONTIGUOUS,
    CURRENT,
    Rival,
    engine_eplb,
    is_within_noise,
    rivals,
    score,
    scored_placement,
)
from planner.solvers.expert_placement.reporting.wording import COMPARATIVES, decision_of, versus
from planner.solvers.formulation import EXTENDED
from planner.solvers.headline import Baseline, Headline, Outcome, joined

NOTABLE_SAVING = 0.02
"""Share of a layer's time from which the answer says that fewer replicas are faster."""

_UNTESTED = "This holds for these loads only; record more steps to test it."
_NO_TRIAL = "This holds for these loads only; the plan was not tested on held-out steps."


def balance_headline(view: View, plan: Placement, outcome: Outcome) -> Headline:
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
        bounded += " over all recorded steps"
    parts = Headline(
        decision=decision_of(view, outcome),
        baselines=baselines,
        against=CURRENT.name if outcome.metrics.get("moves") else None,
        comparative=COMPARATIVES[figure_names(outcome)[0]],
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
    peaks = layer_costs if outcome.objective == "activated_experts" else peaks_by_step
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

        scores = [score(name, earlier, placed, shares) for name in figure_names(outcome)]
        yield replace(
            baseline,
            short=baseline.short or baseline.name,
            note="; ".join(notes),
            value=float(other.sum()) if scores_objective(view, earlier) else None,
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
        notes.append(counted(moves(view, rival.placed).sum(), "move"))
    if view.has_replicas and view.fields.split in ("nearest", "uneven"):
        notes.append("splits tokens evenly")
    if view.speed.min() < view.speed.max():
        notes.append("ignores the GPUs' speeds")
    return notes


def _single_step_remark(view: View, earlier: View, outcome: Outcome) -> str:
    """Return the gain on all steps if only one is held out."""
    if view.trial is None or earlier.evaluation is None or earlier.evaluation.step_count > 1:
        return ""
    # The trial lacks what may be a whole kind of traffic, and the plan does not.
    _, placed, shares = engine_eplb(view)
    change = versus(outcome.metrics["step_balance"], step_balance(view, placed, shares))
    return f"One step is a noisy test. Over all recorded steps, the peak load is {change} EPLB's."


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
    seconds = score("layer_time", fewest, placed, shares_of(fewest, placed))
    if seconds < (1 - NOTABLE_SAVING) * score("layer_time", earlier, own, shares):
        time = f"Without spare slots a layer would take {readable(seconds, DURATION)}"
        yield "faster", f"{time}, as each active replica is another read of weights."
