"""The headline of a plan of matchings, which says whether it beats uniform rates and greedy pairs.

The guarantee is for random matchings, but users run the exported cycle. A cycle helps the uniform
plan more than it helps most optimised plans, so comparing guarantees would overstate the gain.
Schedules are therefore replayed where possible, and one that clearly beats the plan is advised.

The plan's replayed time goes into `Headline.compared` if a gain is computed from it, and into
`Headline.replayed` if it is only shown.
"""

import math
from dataclasses import replace

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.gossip_rates import evaluate
from planner.models.gossip_rates.evaluation.objectives import matching_rates
from planner.models.gossip_rates.evaluation.warnings import delaying_links
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.reporting.replay import (
    REPLAY_TIE,
    faster_greedy_pairs,
    replay_plan,
    uniform_plan,
)
from planner.solvers.gossip_rates.search.rounds import cycle
from planner.solvers.headline import Baseline, Headline, Outcome

_REPLAYED = (
    "A replay cycles through the matchings of `gossip-schedule`. The guarantee and the bound "
    "assume random matchings, so a replay can beat both."
)
_FASTER_CYCLE = "in a cycle of matchings, they average faster than this plan"


def rounds_headline(
    instance: GossipRates, plan: MatchingPlan, outcome: Outcome, headline: Headline
) -> Headline:
    """Adapt the general `headline` of a gossip plan to a plan of matchings."""
    headline = replace(headline, plan_note="guarantee", bound_note=_bound_note(instance))
    is_own_baseline = outcome.method == "uniform"
    if not cycle.can_replay(instance):
        return headline if is_own_baseline else _compare_guarantees(headline)

    # Replays take time. `refined` is called later, under the time limit for baselines.
    if is_own_baseline:
        return replace(headline, refined=lambda: _replay_alone(instance, plan, headline))
    if headline.baselines:
        return replace(headline, refined=lambda: _replay_against_uniform(instance, plan, headline))
    return _compare_guarantees(headline)


def _bound_note(instance: GossipRates) -> str:
    """Say what the bound assumes, with the length of a round if dispensable slow links set it."""
    if not delaying_links(instance).any():
        return "for random matchings"

    # Links differ in their times only if a message size is given, so the unit is seconds.
    round_seconds = float(instance.view.duration.max())
    return f"for random matchings in rounds of {readable(round_seconds, DURATION)}"


def _compare_guarantees(headline: Headline) -> Headline:
    """Qualify the sentence on the plan's gain, which no replay supports."""
    return replace(headline, gain=f"if matchings are drawn at random, {headline.gain}")


def _replay_alone(instance: GossipRates, plan: MatchingPlan, headline: Headline) -> Headline:
    """Add the replayed time of the uniform plan, and advise greedy pairs if they are faster."""
    plan_time = replay_plan(instance, plan).time
    if math.isinf(plan_time):
        return headline
    headline = replace(headline, replayed=plan_time, remark=_replay_remark(headline))

    if greedy := faster_greedy_pairs(instance, plan, time_to_beat=plan_time):
        return _advise_greedy_pairs(headline, greedy.time)
    return headline


def _replay_against_uniform(
    instance: GossipRates, plan: MatchingPlan, headline: Headline
) -> Headline:
    """Add the replayed times of the plan and of uniform rates, and advise any faster schedule."""
    uniform = uniform_plan(instance)
    if evaluate(instance, uniform).violations:
        return _compare_guarantees(headline)
    plan_time = replay_plan(instance, plan).time
    uniform_time = replay_plan(instance, uniform).time
    if math.isinf(plan_time) or math.isinf(uniform_time):
        return _compare_guarantees(headline)

    uniform_wins = plan_time > REPLAY_TIE * uniform_time
    plan_wins = uniform_time >= REPLAY_TIE * plan_time
    is_tie = not uniform_wins and not plan_wins
    uniform_row = Baseline(
        name=_uniform_name(instance.view, plan, is_tie=is_tie),
        note="replayed",
        method="uniform",
        plan=lambda: uniform,
        figure=uniform_time,
        is_tie=is_tie,
    )
    headline = replace(
        headline, compared=plan_time, baselines=[uniform_row], remark=_replay_remark(headline)
    )

    if greedy := faster_greedy_pairs(instance, plan, time_to_beat=min(plan_time, uniform_time)):
        return _advise_greedy_pairs(headline, greedy.time)
    if uniform_wins:
        return _advise_uniform(headline, uniform_row)
    return headline


def _replay_remark(headline: Headline) -> str:
    return f"{_REPLAYED} {headline.remark}".strip()


def _uniform_name(view: NetworkView, plan: MatchingPlan, *, is_tie: bool) -> str:
    """Name the baseline by what makes its time differ from the plan's: its rates, or its rounds."""
    if is_uniform(view, plan) and not is_tie:  # Only their grouping into rounds differs.
        return "the rounds of an edge colouring"
    return "uniform rates"


def is_uniform(view: NetworkView, plan: MatchingPlan) -> bool:
    """Return whether the matchings use all usable edges equally often."""
    rate = matching_rates(view, plan)[view.usable]
    return math.isclose(rate.min(), rate.max(), rel_tol=1e-3)


def _advise_greedy_pairs(headline: Headline, time: float) -> Headline:
    """Show and export greedy pairs; also make them the decision, unless other advice came first."""
    row = Baseline(name="greedy pairs", figure=time, note="replayed; --option pairs=greedy")
    headline = replace(headline, alternative=row, export_options={"pairs": "greedy"})
    if _has_other_advice(headline):
        return headline

    message = "Prefer greedy pairs to this plan: export `gossip-schedule` with `pairs=greedy`."
    warning = PlanWarning(code="baseline-advised", field="budget.matching", message=message)
    return replace(
        headline, decision="Use greedy pairs", reason=_FASTER_CYCLE, warnings=lambda: [warning]
    )


def _advise_uniform(headline: Headline, uniform_row: Baseline) -> Headline:
    """Make uniform rates the decision, unless other advice came first."""
    if _has_other_advice(headline):
        return headline
    return replace(
        headline,
        decision=f"Use {uniform_row.name}",
        reason=_FASTER_CYCLE,
        baselines=[replace(uniform_row, is_advised=True)],
        can_run=False,  # The answer then offers no export of the slower plan.
    )


def _has_other_advice(headline: Headline) -> bool:
    """Return whether the headline already advises against the plan, say for an all-reduce."""
    return bool(headline.reason)
