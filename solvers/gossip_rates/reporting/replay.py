"""Replayed times to agree, by which plans of matchings and greedy pairs are compared."""

import math
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.performance import Figure
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan
from planner.models.gossip_rates.view import NetworkView, exchange_times
from planner.solvers.gossip_rates.common.matchings.edge_colouring import shortest_equal_rounds
from planner.solvers.gossip_rates.search.rounds import cycle, greedy_pairs
from planner.solvers.headline import Outcome

MAX_GREEDY_NODES = 200
MAX_GREEDY_EDGES = 2_048
"""Sizes up to which greedy pairs are found and replayed in about a second."""
REPLAY_TIE = 1.1
"""Ratio below which two replays tie, since the order of the matchings alone matters as much."""


class Replay(NamedTuple):
    """A schedule and its time to agree from the worst initial states, which may be infinite."""

    slots: list[list[int]]
    time: float


def replayed(instance: GossipRates, plan: GossipPlan, outcome: Outcome) -> Figure | None:
    """Return the time to agree under the exported schedule, if the plan can be replayed."""
    if not isinstance(plan, MatchingPlan) or not cycle.can_replay(instance):
        return None

    time = replay_plan(instance, plan).time
    if math.isinf(time):
        return None
    unit = "s" if instance.view.unit == "1/s" else "1"
    return Figure(name="replayed", label="replayed time to agree", value=time, unit=unit)


def replay_plan(instance: GossipRates, plan: MatchingPlan) -> Replay:
    """Replay the schedule that is exported for a plan."""
    slots = cycle.periodic_schedule(plan)
    return Replay(slots, cycle.replayed_time(instance, slots))


def uniform_plan(instance: GossipRates) -> MatchingPlan:
    """Return the matchings of the method `uniform`."""
    return shortest_equal_rounds(instance.view, exchange_times(instance))


def faster_greedy_pairs(
    instance: GossipRates, plan: MatchingPlan, time_to_beat: float
) -> Replay | None:
    """Replay greedy pairs on the plan's edges; `None` unless they apply and are clearly faster."""
    if not suits_greedy_pairs(instance.view):
        return None

    # The instance's view gives every edge the duration of a whole round, instead of its own.
    view = replace(instance.view, duration=exchange_times(instance))
    used_edges = np.unique(plan.edge)
    slots = greedy_pairs.better_slots(view, used_edges, cycle.periodic_schedule(plan))
    if slots is None:  # In training, they would keep the models no closer than the plan does.
        return None

    time = cycle.replayed_time(instance, slots)
    return Replay(slots, time) if REPLAY_TIE * time <= time_to_beat else None


def suits_greedy_pairs(view: NetworkView) -> bool:
    """Return whether greedy pairs apply to the network, and are cheap enough to find."""
    is_small = view.nodes <= MAX_GREEDY_NODES and view.edges <= MAX_GREEDY_EDGES
    return is_small and greedy_pairs.refuses(view) is None
