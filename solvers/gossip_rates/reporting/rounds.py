"""Comparisons of schedules with one peer per round, by replays of what `gossip-schedule` exports.

A plan of matchings is compared with uniform rates and greedy pairs. Synchronous weights are
compared with the faster of these two, on the same links.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.defaults import steps_of, with_value
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.gossip_rates import evaluate
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.evaluation.warnings import delaying_links
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView, exchange_times
from planner.solvers.gossip_rates.common.matchings.edge_colouring import shortest_equal_rounds
from planner.solvers.gossip_rates.search.rounds import cycle, greedy_pairs
from planner.solvers.headline import Baseline, Headline, Outcome

MAX_GREEDY_NODES = 200
MAX_GREEDY_EDGES = 2_048
"""Sizes up to which greedy pairs are found and replayed in about a second."""
REPLAY_TIE = 1.1
"""Ratio below which two replays tie, since the order of the matchings alone matters as much."""

_REPLAYED = "A replay cycles through the matchings of `gossip-schedule`."
_FASTER_CYCLE = "in a cycle of matchings, they average faster than this plan"


def rounds_headline(
    instance: GossipRates, plan: MatchingPlan, outcome: Outcome, headline: Headline
) -> Headline:
    """Return the headline of a plan of matchings, with replayed times where possible.

    The guarantee is for matchings drawn at random, but the export cycles through them. That speeds
    up uniform rates more than most plans, so comparing guarantees would overstate the gain.
    """
    bound_note = "for random matchings"
    if delaying_links(instance).any():  # This implies that durations are in seconds.
        bound_note += f" in rounds of {readable(float(instance.view.duration[0]), DURATION)}"
    headline = replace(headline, plan_note="guarantee", bound_note=bound_note)
    if outcome.method == "uniform" and cycle.can_replay(instance):
        return replace(headline, refined=lambda: _with_replayed_time(instance, plan, headline))
    if outcome.method == "uniform" or not headline.baselines:
        return headline
    if cycle.can_replay(instance):
        return replace(headline, refined=lambda: _replayed_headline(instance, plan, headline))
    return replace(headline, gain=f"if matchings are drawn at random, {headline.gain}")


def is_uniform(view: NetworkView, plan: MatchingPlan) -> bool:
    """Return whether the matchings use all usable edges equally often."""
    rate = matching_rates(view, plan)[view.usable]
    return math.isclose(rate.min(), rate.max(), rel_tol=1e-3)


def _with_replayed_time(instance: GossipRates, plan: MatchingPlan, headline: Headline) -> Headline:
    """Add the replayed time of uniform rates, which other answers quote when they advise them."""
    time = cycle.replayed_time(instance, cycle.slots_by_share(plan))
    if math.isinf(time):
        return headline
    headline = replace(headline, replayed=time, remark=f"{_REPLAYED} {headline.remark}".strip())
    return _with_greedy_pairs(instance, plan, headline, time)


def _replayed_headline(instance: GossipRates, plan: MatchingPlan, headline: Headline) -> Headline:
    """Return `headline` with the plan and uniform rates compared in replays of their exports."""
    uniform = shortest_equal_rounds(instance.view, exchange_times(instance))
    if evaluate(instance, uniform).violations:
        return headline
    plan_time = cycle.replayed_time(instance, cycle.slots_by_share(plan))
    uniform_time = cycle.replayed_time(instance, cycle.slots_by_share(uniform))
    if math.isinf(plan_time) or math.isinf(uniform_time):
        return headline

    headline = _with_greedy_pairs(instance, plan, headline, min(plan_time, uniform_time))

    is_slower = plan_time > REPLAY_TIE * uniform_time
    is_faster = uniform_time >= REPLAY_TIE * plan_time
    only_matchings_differ = is_uniform(instance.view, plan) and (is_slower or is_faster)
    has_other_advice = bool(headline.reason)
    baseline = Baseline(
        name="the rounds of an edge colouring" if only_matchings_differ else "uniform rates",
        note="replayed",
        method="uniform",
        plan=lambda: uniform,
        figure=uniform_time,
        is_tie=not is_slower and not is_faster,
        is_advised=is_slower and not has_other_advice,
    )
    if baseline.is_advised:
        headline = replace(
            headline, decision=f"Use {baseline.name}", reason=_FASTER_CYCLE, can_run=False
        )

    remark = f"{_REPLAYED} {headline.remark}".strip()
    return replace(headline, baselines=[baseline], compared=plan_time, remark=remark)


def _with_greedy_pairs(
    instance: GossipRates, plan: MatchingPlan, headline: Headline, time_to_beat: float
) -> Headline:
    """Return `headline` with the advice to export greedy pairs, if they are clearly faster."""
    time = cycle.replayed_time(instance, _greedy_slots(instance, plan))
    if REPLAY_TIE * time > time_to_beat:
        return headline

    row = Baseline(name="greedy pairs", figure=time, note="replayed; --option pairs=greedy")
    headline = replace(headline, alternative=row, export_options={"pairs": "greedy"})
    if headline.reason:  # The advice to use an all-reduce comes first.
        return headline

    message = "Prefer greedy pairs to this plan: export `gossip-schedule` with `pairs=greedy`."
    warning = PlanWarning(code="baseline-advised", field="budget.matching", message=message)
    return replace(
        headline, decision="Use greedy pairs", reason=_FASTER_CYCLE, warnings=lambda: [warning]
    )


def _suits_greedy_pairs(view: NetworkView) -> bool:
    is_small = view.nodes <= MAX_GREEDY_NODES and view.edges <= MAX_GREEDY_EDGES
    return is_small and greedy_pairs.refuses(view) is None


def _greedy_slots(instance: GossipRates, plan: MatchingPlan) -> list[list[int]]:
    """Return the export's greedy pairs; none if they are too costly to find, or do not apply."""
    if not _suits_greedy_pairs(instance.view):
        return []
    view = replace(instance.view, duration=exchange_times(instance))
    return greedy_pairs.better_slots(view, np.unique(plan.edge), cycle.slots_by_share(plan)) or []


def one_peer_row(instance: GossipRates) -> Baseline | None:
    """Return the row that compares synchronous weights with one peer per round, if that applies."""
    if (instance.min_eigenvalue or 0) > 0:  # Averaging a pair has the eigenvalue 0.
        return None

    overrides: dict[str, object] = {
        field: None
        for field in ("algorithm", "min_eigenvalue")
        if getattr(instance, field) is not None
    }
    overrides |= {"objective": "fastest_mixing", "budget.matching": True}
    paired = instance
    for field, value in overrides.items():
        paired = with_value(paired, steps_of(field), value)
    if not _suits_greedy_pairs(paired.view):
        return None

    # Like the method `uniform`, choose the schedule by its time from the worst initial values.
    plan = shortest_equal_rounds(paired.view, exchange_times(paired))
    slots = cycle.slots_by_share(plan)
    worst_time = cycle.replayed_time(paired, slots)
    greedy = _greedy_slots(paired, plan)
    greedy_time = cycle.replayed_time(paired, greedy)
    if REPLAY_TIE * greedy_time <= worst_time:
        slots, worst_time = greedy, greedy_time

    # The other rows of the table are for random initial values.
    time, rounds = cycle.replay(paired, slots, cycle.mean_error)
    return Baseline(
        name="one peer per round",
        note=f"{readable(worst_time, DURATION)} from the worst start" if worst_time > time else "",
        method="uniform",
        figure=time,
        second=rounds,
        overrides=overrides,
    )
