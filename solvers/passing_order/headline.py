"""The headline: the passing orders, against first come, first served."""

from planner.models.base.readable import counted
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import OrdersPlan
from planner.solvers.headline import Baseline, Headline, Outcome, named

MOST_STAYS = 2_000
"""The baseline is computed only if robots enter shared places at most this often."""


def headline(instance: PassingOrder, plan: OrdersPlan, outcome: Outcome) -> Headline:
    """Return the order at the only shared place, or else how many orders there are."""
    view = instance.view
    robots = counted(len(view.names), "robot")
    places = list(view.stays_in)
    if not places:
        decision = f"Let {robots} drive without waiting, as no place is shared"
    elif len(places) == 1:
        decision = f"Pass `{places[0]}` in the order {named(plan.orders[places[0]])}"
    else:
        decision = f"Fix the passing order of {robots} at {len(places):,} shared places"

    is_too_large = len(view.stays) > MOST_STAYS
    baselines = []
    if places and not is_too_large:
        baselines.append(Baseline(name="first come, first served", method="first_come"))

    return Headline(
        decision=decision,
        outcome="makespan {}" if outcome.objective == "makespan" else "mean arrival time {}",
        is_too_large=is_too_large,
        baselines=baselines,
        failures={"deadlock": "ends in a deadlock"},
    )
