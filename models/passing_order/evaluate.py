"""What passing orders are worth, from the instance and the plan alone."""

from planner.models.base.evaluation import Evaluation, Metric, Objective
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION
from planner.models.passing_order.collisions import collision_warnings, swaps
from planner.models.passing_order.instance import PassingOrder
from planner.models.passing_order.plan import BlockedError, OrdersPlan, earliest, waits_of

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
    view, name = instance.view, instance.objective
    try:
        times = earliest(view, waits_of(view, plan))
    except BlockedError as error:
        unknown = Objective(name=name, value=None, unit="s")
        return Evaluation(objectives=(unknown,), metrics={}, violations=(error.violation,))
    arrivals = [times[own[-1]] for own in view.events]
    lost = [times[own[-1]] - view.free[own[-1]] for own in view.events]
    swapped = swaps(view, times)
    notes = []
    if passed := sum(map(len, plan.orders.values())) - len(view.stays):
        notes.append(
            f"Entries of the orders that are on no path count as already passed: {passed}."
        )
    metrics: dict[str, Metric] = {
        "mean_arrival": view.seconds(sum(arrivals) / len(arrivals)),
        "makespan": view.seconds(max(arrivals)),
        "mean_wait": view.seconds(sum(lost) / len(lost)),
        "longest_wait": view.seconds(max(lost)),
        "swaps": len(swapped),
        "arrivals": [view.seconds(each) for each in arrivals],
    }
    objective = Objective(name=name, value=view.objective(view.cost(times)), unit="s")
    warnings = tuple(collision_warnings(view, times, swapped))
    return Evaluation(
        objectives=(objective,), metrics=metrics, notes=tuple(notes), warnings=warnings
    )
