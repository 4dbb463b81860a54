"""Comparison of synchronous weights with one peer per round, on the same links."""

from planner.models.base.defaults import steps_of, with_value
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import exchange_times
from planner.solvers.gossip_rates.common.matchings.edge_colouring import shortest_equal_rounds
from planner.solvers.gossip_rates.reporting.rounds import faster_greedy_pairs, suits_greedy_pairs
from planner.solvers.gossip_rates.search.rounds import cycle
from planner.solvers.headline import Baseline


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
    if not suits_greedy_pairs(paired.view):
        return None

    # Like the method `uniform`, choose the schedule by its time from the worst initial values.
    plan = shortest_equal_rounds(paired.view, exchange_times(paired))
    slots = cycle.slots_by_share(plan)
    worst_time = cycle.replayed_time(paired, slots)
    if greedy := faster_greedy_pairs(paired, plan, worst_time):
        slots, worst_time = greedy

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
