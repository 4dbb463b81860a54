"""The time to agree in a fixed cycle of matchings, by which plans in rounds are compared."""

import math

from planner.models.base.performance import Figure
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.solvers.gossip_rates.search.rounds import cycle
from planner.solvers.headline import Outcome


def replayed(instance: GossipRates, plan: GossipPlan, outcome: Outcome) -> Figure | None:
    """Return the time to agree under the exported schedule, if the plan can be replayed."""
    if not isinstance(plan, MatchingPlan) or not cycle.can_replay(instance):
        return None

    time = cycle.replayed_time(instance, cycle.slots_by_share(plan))
    if math.isinf(time):
        return None
    unit = "s" if instance.view.unit == "1/s" else "1"
    return Figure(name="replayed", label="replayed time to agree", value=time, unit=unit)
