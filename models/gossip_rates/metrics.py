"""What the figures of gossip rates mean. Times and rates are bare without a `message_size`."""

from collections.abc import Sequence
from dataclasses import replace

from planner.models.base.measures import Measure
from planner.models.gossip_rates.instance import GossipRates


def _rate(instance: GossipRates) -> str:
    return instance.view.unit


def _time(instance: GossipRates) -> str:
    return "s" if instance.view.unit == "1/s" else "1"


def _workers(instance: GossipRates) -> Sequence[str]:
    return instance.topology.names()


def _per_time(meaning: str, *, is_main: bool = False) -> Measure:
    return Measure(meaning=meaning, unit="1/s", unit_on=_rate, is_main=is_main)


def _lasting(meaning: str, label: str | None = None, *, is_main: bool = False) -> Measure:
    return Measure(meaning=meaning, label=label, unit="s", unit_on=_time, is_main=is_main)


def _speed(meaning: str) -> Measure:
    return replace(_per_time(meaning), sense="max")


METRICS = {
    "fastest_mixing": _speed("lambda_2: how fast the slowest difference evens out."),
    "edge_selection": _speed("lambda_2 of the chosen edges at their highest rates."),
    "gradient_rate": _speed("Rounds of gradients that the averages keep up with."),
    "fewest_messages": Measure(meaning="Cost of the averages per round of gradients."),
    "total_resistance": Measure(meaning="Sum of the effective resistances of all pairs."),
    "fdla": Measure(meaning="What is left of the slowest difference after a synchronous step."),
    "fmmc": Measure(meaning="What is left of the slowest difference after a step of the chain."),
    "radius": Measure(meaning="What is left of the slowest difference after a step."),
    "steps_per_e": Measure(meaning="Steps in which differences fall by the factor e."),
    "lambda_2": _speed("Smallest positive eigenvalue of the weighted Laplacian."),
    "largest_resistance": _lasting("Largest effective resistance of an edge."),
    "chi1": _lasting("1 / lambda_2, as in A2CiD2."),
    "chi2": _lasting("Half the largest effective resistance of an edge, as in A2CiD2."),
    "messages": Measure(meaning="Cost of the averages per round of gradients."),
    "total_cost": _per_time("Cost of all averages, by the costs of their edges."),
    "total_rate": _per_time("Averages of all edges together.", is_main=True),
    "edges_used": Measure(meaning="Edges that average at all.", is_main=True),
    "edges_dropped": Measure(meaning="Edges that the plan takes out of the network."),
    "busiest_worker": Measure(
        meaning="Worker that takes part in most exchanges.", names=_workers, is_main=True
    ),
    "busiest_worker_load": Measure(
        meaning="Exchanges that the busiest worker is in at a time, on average."
    ),
    "seconds_to_1e-3": _lasting(
        "Time until the expected squared error has fallen to a thousandth.", "time to 1e-3 MSE"
    ),
    "seconds_to_1e-6": _lasting(
        "Time until the expected squared error has fallen to a millionth.",
        "time to 1e-6 MSE",
        is_main=True,
    ),
    "averages_to_1e-6": Measure(
        meaning="Averages until the expected squared error has fallen to a millionth.",
        label="averages to 1e-6 MSE",
    ),
    "tree_messages": Measure(meaning="One-way messages of an exact average along a tree."),
    "mean_square_rate": _speed("Exact rate at which the expected squared difference falls."),
    "accelerated_rate": _speed("The same for accelerated gossip (A2CiD2)."),
    "effective_neighbours": Measure(
        meaning="Workers whose exact mean would shrink noise as much as these averages do.",
        sense="max",
    ),
}
