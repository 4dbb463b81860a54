"""Comparison of a plan of matchings with uniform rates and greedy pairs, by replays of exports.

`gossip-schedule` exports a cycle of *slots*, each of which lists the edges of one round. *Greedy
pairs* ignore the planned rates, and fill each slot with the pairs whose models differ most.
"""

import math
from dataclasses import replace

import numpy as np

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

    # `refined` defers the replays until the baselines run, under their time limit.
    if outcome.method == "uniform":  # The plan is the baseline itself.
        if not cycle.can_replay(instance):
            return headline
        return replace(headline, refined=lambda: _uniform_headline(instance, plan, headline))
    if headline.baselines and cycle.can_replay(instance):
        return replace(headline, refined=lambda: _against_uniform(instance, plan, headline))
    return _comparing_guarantees(headline)


def is_uniform(view: NetworkView, plan: MatchingPlan) -> bool:
    """Return whether the matchings use all usable edges equally often."""
    rate = matching_rates(view, plan)[view.usable]
    return math.isclose(rate.min(), rate.max(), rel_tol=1e-3)


def _comparing_guarantees(headline: Headline) -> Headline:
    return replace(headline, gain=f"if matchings are drawn at random, {headline.gain}")


def _uniform_headline(instance: GossipRates, plan: MatchingPlan, headline: Headline) -> Headline:
    """Show the replayed time of a uniform plan, which has no baseline to be compared with."""
    time = cycle.replayed_time(instance, cycle.slots_by_share(plan))
    if math.isinf(time):
        return headline
    headline = replace(headline, replayed=time, remark=f"{_REPLAYED} {headline.remark}".strip())
    return _with_advice(headline, _greedy_row(instance, plan, time), faster_uniform=None)


def _against_uniform(instance: GossipRates, plan: MatchingPlan, headline: Headline) -> Headline:
    """Return `headline` with the plan and uniform rates compared in replays of their exports."""
    uniform = shortest_equal_rounds(instance.view, exchange_times(instance))
    if evaluate(instance, uniform).violations:
        return _comparing_guarantees(headline)
    plan_time = cycle.replayed_time(instance, cycle.slots_by_share(plan))
    uniform_time = cycle.replayed_time(instance, cycle.slots_by_share(uniform))
    if math.isinf(plan_time) or math.isinf(uniform_time):
        return _comparing_guarantees(headline)

    is_slower = plan_time > REPLAY_TIE * uniform_time
    is_faster = uniform_time >= REPLAY_TIE * plan_time
    only_matchings_differ = is_uniform(instance.view, plan) and (is_slower or is_faster)
    baseline = Baseline(
        name="the rounds of an edge colouring" if only_matchings_differ else "uniform rates",
        note="replayed",
        method="uniform",
        plan=lambda: uniform,
        figure=uniform_time,
        is_tie=not is_slower and not is_faster,
    )

    remark = f"{_REPLAYED} {headline.remark}".strip()
    headline = replace(headline, baselines=[baseline], compared=plan_time, remark=remark)
    faster_greedy = _greedy_row(instance, plan, min(plan_time, uniform_time))
    return _with_advice(headline, faster_greedy, faster_uniform=baseline if is_slower else None)


def _with_advice(
    headline: Headline, faster_greedy: Baseline | None, faster_uniform: Baseline | None
) -> Headline:
    """Advise greedy pairs, or else uniform rates; each is given only if it beats the plan."""
    if faster_greedy is not None:
        headline = replace(headline, alternative=faster_greedy, export_options={"pairs": "greedy"})
    if headline.reason:  # Earlier advice against the plan, such as to use an all-reduce, stands.
        return headline

    if faster_greedy is not None:
        message = "Prefer greedy pairs to this plan: export `gossip-schedule` with `pairs=greedy`."
        warning = PlanWarning(code="baseline-advised", field="budget.matching", message=message)
        return replace(
            headline, decision="Use greedy pairs", reason=_FASTER_CYCLE, warnings=lambda: [warning]
        )

    if faster_uniform is not None:  # `can_run=False` withholds the export of the slower plan.
        headline = replace(headline, baselines=[replace(faster_uniform, is_advised=True)])
        decision = f"Use {faster_uniform.name}"
        return replace(headline, decision=decision, reason=_FASTER_CYCLE, can_run=False)
    return headline


def _greedy_row(instance: GossipRates, plan: MatchingPlan, time_to_beat: float) -> Baseline | None:
    greedy = faster_greedy_pairs(instance, plan, time_to_beat)
    if greedy is None:
        return None
    _, time = greedy
    return Baseline(name="greedy pairs", figure=time, note="replayed; --option pairs=greedy")


def suits_greedy_pairs(view: NetworkView) -> bool:
    """Return whether greedy pairs apply to the network, and are cheap enough to find."""
    is_small = view.nodes <= MAX_GREEDY_NODES and view.edges <= MAX_GREEDY_EDGES
    return is_small and greedy_pairs.refuses(view) is None


def faster_greedy_pairs(
    instance: GossipRates, plan: MatchingPlan, time_to_beat: float
) -> tuple[list[list[int]], float] | None:
    """Return the slots and replayed time of the export's greedy pairs, if clearly faster."""
    if not suits_greedy_pairs(instance.view):
        return None
    view = replace(instance.view, duration=exchange_times(instance))
    slots = greedy_pairs.better_slots(view, np.unique(plan.edge), cycle.slots_by_share(plan))
    if slots is None:
        return None

    time = cycle.replayed_time(instance, slots)
    return (slots, time) if REPLAY_TIE * time <= time_to_beat else None
