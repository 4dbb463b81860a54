"""The parts of a headline that the two modes, timetables and standing reservations, share.

A headline is the summary at the top of an answer. `serving_headline` says which demands a plan
serves. `with_comparison` adds the rejected demands and the baselines. Planning the baselines and
finding why demands are rejected take time, so they are deferred to `refined` and `remarks`.

A demand's rate counts delivered pairs if `view.counts_pairs`, and otherwise attempts, which may
fail. Rigid tasks have no fidelity.
"""

from collections.abc import Callable
from dataclasses import replace

from planner.models.base.readable import Aside, counted
from planner.models.entanglement_scheduling.plan import ReservationPlan
from planner.models.entanglement_scheduling.reporting.question import span
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.reporting.against_reservations import (
    UNITS,
    with_reservations,
)
from planner.solvers.entanglement_scheduling.reporting.rows import (
    Row,
    ServingPlan,
    allocation_rows,
    listed,
    rejection_rows,
    unused_budget_rows,
)
from planner.solvers.headline import HIGHER, LOWER, Baseline, Headline, Outcome

MAX_COMPARED = 1_000
"""Demands up to which baselines are planned for comparison."""

MORE = ("more", "fewer")
"""The words for a better and a worse count."""
_GAINS = {
    "throughput": (MORE, "pairs"),
    "goodput": (MORE, "delivered pairs"),
    "latency": (LOWER, "total latency"),
    "demands": (MORE, "demands"),
    "weight": (HIGHER, "total weight"),
}
"""By objective, the words for a better and a worse value, and for the quantity."""


def serving_headline(view: View, plan: ServingPlan, outcome: Outcome, how: str) -> Headline:
    """Return the parts that timetables and reservations share; `how` ends the decision."""
    admitted = sorted(set(plan.demand.tolist()))
    total = len(view.demands)
    noun = "task" if view.is_rigid else "demand"
    if len(admitted) < total:
        served = f"{len(admitted):,} of the {counted(total, noun)}"
    elif total == 1:
        served = f"the {noun}"
    elif total == 2:
        served = f"both {noun}s"
    else:
        served = f"all {total:,} {noun}s"

    comparative, quantity = _GAINS[outcome.objective]
    if outcome.objective == "throughput" and not _counts_pairs(view, plan):
        quantity = "repetitions" if view.is_rigid else "attempts"

    overview = [("served", listed(view, admitted))]
    if admitted and not view.is_rigid:
        overview.append(("fidelity", f"{span(outcome.metrics['fidelity_decohered'])} at delivery"))
    details: list[Row] = []
    if admitted:
        details += allocation_rows(outcome.metrics)
    if len(admitted) == total:  # Otherwise the budget may be too small, although some is left.
        details += unused_budget_rows(outcome.metrics)
    if not view.is_rigid:
        details.append(_generation_row(view, plan))

    return Headline(
        decision=f"Serve {served} {how}" if admitted else f"The plan serves no {noun}",
        comparative=comparative,
        gain=f"{{difference}} {quantity} than {{baseline}}",
        failures={"mandatory-missing": "rejects a mandatory demand"},
        bound_note=_bound_note(view, plan, outcome),
        overview=overview,
        details=details,
        exports=None if admitted else (),  # `None` stands for all export formats.
    )


def _generation_row(view: View, plan: ServingPlan) -> Row:
    """Return the row on how links generate pairs, or on what the fidelity of a reservation is."""
    if isinstance(plan, ReservationPlan):
        return "simulation", Aside(
            "A reservation promises a mean fidelity, not that of each pair. In SeQUeNCe, "
            "give RequestApp a low target fidelity, or it can stall."
        )

    if view.is_fitted:
        length = "as long as suits the period of its demand"
    elif success := view.instance.hardware.link_success:
        length = f"until it succeeds with probability {success}"
    elif view.network.physics.cutoff:
        length = "for its mean waiting time, or less if swaps alone would outlast the cutoff"
    else:
        length = "for its mean waiting time"
    return "generation", Aside(
        f"A link tries to generate a pair {length} (`hardware.link_success`)."
    )


def _counts_pairs(view: View, plan: ServingPlan) -> bool:
    """Return whether the plan's rates are of delivered pairs rather than attempts."""
    return view.counts_pairs or isinstance(plan, ReservationPlan)


def _bound_note(view: View, plan: ServingPlan, outcome: Outcome) -> str:
    """Return the note beside the bound, which says for which mode the bound holds.

    A plan of the other mode can beat the bound.
    """
    # The keys of `UNITS` are the objectives `throughput`, `demands` and `weight`. These add up the
    # served demands' values, so serving all is optimal.
    is_complete = outcome.metrics["admitted"] == len(view.demands)
    if is_complete and _counts_pairs(view, plan) and outcome.objective in UNITS:
        return "every demand served"

    if view.is_rigid:  # Tasks can only be timetabled.
        return ""

    # `bound_scope` names the plans for which the bound holds, and is `None` for all of the mode.
    # "offered protocols" are the plans that use the planner's candidate protocols. Any other scope
    # mentions reservations or periods, and so already implies the mode.
    scope_names_mode = outcome.bound_scope not in (None, "offered protocols")
    if scope_names_mode:
        return ""
    mode = "reservations" if isinstance(plan, ReservationPlan) else "a timetable"
    return f"in {mode}" if outcome.bound_scope else f"for {mode}"


def with_comparison(
    view: View,
    plan: ServingPlan,
    parts: Headline,
    outcome: Outcome,
    other_mode: str,
    edf_baseline: Callable[[], Baseline] | None = None,
) -> Headline:
    """Add the rejected demands with `remarks` on their causes, and defer the baselines.

    `parts` is the headline so far, and `other_mode` names the mode that the plan does not use.
    `edf_baseline`, if given, plans the baseline of earliest deadline first.
    """
    rejected = sorted(set(range(len(view.demands))) - set(plan.demand))
    name_rows = [("rejected", listed(view, rejected))] if rejected else []
    parts = replace(parts, details=[*name_rows, *parts.details])
    if rejected and not view.is_rigid:
        parts = replace(parts, remarks=lambda: rejection_rows(view, plan, rejected))

    def refined() -> Headline:
        baselines = [*parts.baselines, edf_baseline()] if edf_baseline else parts.baselines
        compared = replace(parts, baselines=baselines)

        # Compare the two modes, unless reservations cannot honour some setting of the input.
        unsupported_setting = view.instance._against_reservations()
        if unsupported_setting or len(view.demands) > MAX_COMPARED:
            return compared
        return with_reservations(view, compared, outcome, other_mode)

    facts = ("rejected", "distils", "margin", "generation", "simulation")
    return replace(parts, facts=facts, refined=refined)
