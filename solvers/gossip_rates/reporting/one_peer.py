"""Whether workers with synchronous weights would agree sooner with only one peer per round.

A round of synchronous weights waits for the exchanges with all neighbours. With one peer, a round
averages less, but may be shorter. So the instance is changed to ask for matchings on the same
links, and the uniform plan is replayed, or greedy pairs if they are clearly faster.
"""

from planner.models.base.defaults import steps_of, with_value
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.gossip_rates.instance import GossipRates
from planner.solvers.gossip_rates.reporting.replay import (
    Replay,
    faster_greedy_pairs,
    replay_plan,
    suits_greedy_pairs,
    uniform_plan,
)
from planner.solvers.gossip_rates.search.rounds import cycle
from planner.solvers.headline import Baseline


def one_peer_row(instance: GossipRates) -> Baseline | None:
    """Return the row "one peer per round" of the answer's table; `None` if it does not apply."""
    # The mixing matrix of a matching has the eigenvalue 0, which a positive lower limit forbids.
    if instance.min_eigenvalue is not None and instance.min_eigenvalue > 0:
        return None

    overrides = _overrides_for_matchings(instance)
    one_peer = instance
    for field, value in overrides.items():
        one_peer = with_value(one_peer, steps_of(field), value)

    # This requires a small network on which no limit on rates can bind. The uniform plan relies on
    # both too: it is replayed, and is not checked for violations.
    if not suits_greedy_pairs(one_peer.view):
        return None

    # The table's other rows count until the mean error over random initial states is small enough.
    # This row does the same, and gives the time for the worst initial states in a note.
    slots, worst_start_time = _advised_schedule(one_peer)
    random_start_time, random_start_rounds = cycle.replay(one_peer, slots, cycle.mean_error)
    note = ""
    if worst_start_time > random_start_time:
        note = f"{readable(worst_start_time, DURATION)} from the worst start"

    return Baseline(
        name="one peer per round",
        figure=random_start_time,  # The table's first column: the time to agree.
        second=random_start_rounds,  # Its second column: the rounds until then.
        note=note,
        method="uniform",
        overrides=overrides,
    )


def _overrides_for_matchings(instance: GossipRates) -> dict[str, object]:
    """Return the new values, by path, with which the instance asks for a plan of matchings."""
    # These two fields belong to synchronous weights. The answer prints each override as a `--set`
    # option, so a field that is already unset gets none.
    overrides: dict[str, object] = {}
    if instance.algorithm is not None:
        overrides["algorithm"] = None
    if instance.min_eigenvalue is not None:
        overrides["min_eigenvalue"] = None
    return overrides | {"objective": "fastest_mixing", "budget.matching": True}


def _advised_schedule(instance: GossipRates) -> Replay:
    """Return the schedule that the user gets by solving the instance with the method `uniform`."""
    plan = uniform_plan(instance)
    uniform = replay_plan(instance, plan)
    greedy = faster_greedy_pairs(instance, plan, time_to_beat=uniform.time)
    return greedy or uniform
