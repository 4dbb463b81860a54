"""The arrival and waiting times that passing orders give, from the instance and plan alone.

Each robot's path is a sequence of *events*, of which the last is its arrival. Their times are
integer ticks, and `view.unhindered` has those for a robot that never waits.
"""

from planner.models.base.evaluation import Evaluation, Metric, Objective
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.passing_order.collisions import collision_warnings, swaps
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import BlockedError, OrdersPlan, earliest_ticks, waits_of

VIOLATIONS = {
    "deadlock": (
        "Deadlock: robots wait for each other in a cycle.",
        "a waits for b at east; b for a at west",
    ),
    "order-incomplete": (
        "A robot is missing from the order of a shared place.",
        "crossing lacks r2",
    ),
}
METRICS = {
    "mean_arrival": Measure(
        meaning="Mean arrival time of the robots.", label="mean arrival time", unit=DURATION
    ),
    "makespan": Measure(meaning="Time at which the last robot arrives.", unit=DURATION),
    "mean_wait": Measure(
        meaning="Mean time spent waiting for other robots.", unit=DURATION, is_main=True
    ),
    "longest_wait": Measure(
        meaning="Longest total wait of one robot.", unit=DURATION, is_main=True
    ),
    "swaps": Measure(meaning="How often two robots swap places in the same instant."),
    "arrivals": Measure(
        meaning="When each robot arrives.", unit=DURATION, names=lambda fleet: fleet.view.names
    ),
}


def evaluate(instance: PassingOrder, plan: OrdersPlan) -> Evaluation:
    """Return objective and metrics in seconds, with every visit as early as the orders allow."""
    view = instance.view
    try:
        times = earliest_ticks(view, waits_of(view, plan))
    except BlockedError as error:
        unknown = Objective(name=instance.objective, value=None, unit="s")
        return Evaluation(objectives=(unknown,), metrics={}, violations=(error.violation,))

    # The orders list every stay in a shared place, and may list more than that.
    notes = []
    surplus_entries = sum(map(len, plan.orders.values())) - len(view.stays)
    if surplus_entries:
        notes.append(
            f"Entries of the orders that are on no path count as already passed: {surplus_entries}."
        )

    arrival_events = [events[-1] for events in view.events_of]
    arrivals = [times[event] for event in arrival_events]
    waits = [times[event] - view.unhindered[event] for event in arrival_events]
    swapped = swaps(view, times)
    metrics: dict[str, Metric] = {
        "mean_arrival": view.seconds(sum(arrivals) / len(arrivals)),
        "makespan": view.seconds(max(arrivals)),
        "mean_wait": view.seconds(sum(waits) / len(waits)),
        "longest_wait": view.seconds(max(waits)),
        "swaps": len(swapped),
        "arrivals": [view.seconds(arrival) for arrival in arrivals],
    }

    objective = Objective(name=instance.objective, value=view.objective(view.cost(times)), unit="s")
    warnings = tuple(collision_warnings(view, times, swapped))
    return Evaluation(
        objectives=(objective,), metrics=metrics, notes=tuple(notes), warnings=warnings
    )
