"""What-if analysis: the gain from upgrading some fields of an instance.

The gain is (speed with the upgrade) / (speed without it) - 1. The speed depends on the plan:

- A plan in rounds is kept as it is, and its speed is the number of rounds per unit of time.
- A plan of rates is optimised again, and its speed is the optimum, or the inverse of a cost.
"""

from collections.abc import Callable, Sequence

from planner.models.base.defaults import steps_of, value_at, with_value
from planner.models.gossip_rates.evaluation.constraints import round_times
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.evaluation.warnings import overload_warnings
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.exact.incumbent import minimising_sign
from planner.solvers.gossip_rates.search.exact.iterates import optimise
from planner.solvers.gossip_rates.search.exact.programs import rates_model

MAX_EDGES = 120
"""Size up to which a solve takes about a second."""


class Gains:
    """The gains of upgrades to one instance. Speeds are cached, so asking again costs nothing."""

    def __init__(
        self, instance: GossipRates, speed: Callable[[NetworkView], float], *, reoptimises: bool
    ) -> None:
        self.reoptimises = reoptimises
        """Whether a gain compares optima, instead of the round times of one fixed plan."""
        self._instance = instance
        self._speed = speed
        self._cached_speeds: dict[tuple[str, ...], float] = {}

    def of(self, *fields: str) -> float:
        """Return the gain from upgrading these fields together, which is at least 0."""
        upgraded_speed = self._speed_after_upgrading(fields)
        present_speed = self._speed_after_upgrading(fields=())
        return max(upgraded_speed / present_speed - 1, 0)

    def _speed_after_upgrading(self, fields: tuple[str, ...]) -> float:
        if fields not in self._cached_speeds:
            upgraded = _with_bandwidths_enforced(_upgraded(self._instance, fields))
            self._cached_speeds[fields] = self._speed(upgraded.view)
        return self._cached_speeds[fields]


def gains_for(instance: GossipRates, plan: GossipPlan) -> Gains | None:
    """Return the gains that suit the kind of plan, or `None` if they cannot be evaluated."""
    if isinstance(plan, MatchingPlan) or instance.objective in SYNCHRONOUS:
        return Gains(instance, lambda view: 1 / _round_time(view, plan), reoptimises=False)

    is_slow_to_solve = instance.objective == "edge_selection" or instance.view.edges > MAX_EDGES
    if is_slow_to_solve:
        return None

    # Gains assume that the traffic fits the bandwidths, so they do not apply if it exceeds them.
    if any(overload_warnings(instance, plan.rate)):
        return None
    return Gains(instance, lambda view: _optimal_speed(view, plan), reoptimises=True)


def attribute_of(field: str) -> str:
    """Return the last name in a field's path: `latency` for `topology.edges[3].latency`."""
    return steps_of(field)[-1]


def value_of(instance: GossipRates, field: str) -> float | None:
    """Return the value of a numerical field; `None` if it is not set."""
    value: float | None = value_at(instance, steps_of(field))
    return value


def _upgraded(instance: GossipRates, fields: Sequence[str]) -> GossipRates:
    """Return the instance with each latency among `fields` halved, and the others doubled."""
    upgraded = instance
    for field in fields:
        attribute = attribute_of(field)
        factor = 0.5 if attribute == "latency" else 2

        # A link without a value of its own has that of the topology.
        value = value_of(instance, field) or value_of(instance, f"topology.{attribute}")
        if value:
            upgraded = with_value(upgraded, steps_of(field), factor * value)
    return upgraded


def _with_bandwidths_enforced(instance: GossipRates) -> GossipRates:
    """Turn on the switch `budget.bandwidth`, with which the traffic must fit each link and NIC.

    Otherwise, doubling a worker's limit could show a gain that its links cannot carry.
    """
    enforced: GossipRates = with_value(instance, ["budget", "bandwidth"], value=True)
    return enforced


def _round_time(view: NetworkView, plan: GossipPlan) -> float:
    """Return the duration of one round of matchings, or of synchronous weights."""
    # As in the guarantee, all rounds have one length, which must suffice for any usable edge.
    if isinstance(plan, MatchingPlan):
        return float(view.duration.max())

    has_weight = plan.rate != 0  # A synchronous plan stores its weights as `rate`.
    time_by_worker = round_times(view, has_weight)
    return float(time_by_worker.max())


def _optimal_speed(view: NetworkView, plan: RatesPlan) -> float:
    """Return the optimum on the links that the plan keeps, or its inverse if it is a cost."""
    network = subgraph(view, dropped=plan.dropped)
    program = rates_model(network)
    assert program is not None, "the plan's rates remain feasible"

    optimum = optimise(network, program, Run(), quiet=True).objective
    is_maximised = minimising_sign(network) < 0
    return optimum if is_maximised else 1 / optimum
