"""What-if analysis: the relative gain from making some fields of an instance twice as good.

Rates are optimised again. A plan that runs in rounds is kept, and its round is timed again.
"""

from collections.abc import Callable, Sequence
from functools import cache

from planner.models.base.defaults import steps_of, value_at, with_value
from planner.models.gossip_rates.evaluation.constraints import round_times
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.evaluation.warnings import overload_warnings
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, MatchingPlan, RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.exact import iterates
from planner.solvers.gossip_rates.search.exact.incumbent import minimising_sign
from planner.solvers.gossip_rates.search.exact.programs import rates_model

MAX_EDGES = 120
"""Size up to which a solve takes about a second."""


class Gains:
    """The gains of upgrades in a network's `speed`, which is computed once for each upgrade."""

    def __init__(
        self, instance: GossipRates, speed: Callable[[NetworkView], float], *, reoptimises: bool
    ) -> None:
        self.reoptimises = reoptimises
        """Whether a gain compares optima, instead of the round times of one fixed plan."""
        self._speed_with = cache(lambda *fields: speed(_upgraded(instance, fields).view))

    def of(self, *fields: str) -> float:
        """Return the gain from upgrading the fields at these paths together; 1 is twice as fast."""
        upgraded_speed = self._speed_with(*fields)
        present_speed = self._speed_with()
        return max(upgraded_speed / present_speed - 1, 0)


def gains_for(instance: GossipRates, plan: GossipPlan) -> Gains | None:
    """Return the gains that suit the kind of plan, or `None` if they cannot be evaluated."""
    if isinstance(plan, MatchingPlan) or instance.objective in SYNCHRONOUS:
        return Gains(instance, lambda view: 1 / _round_time(view, plan), reoptimises=False)

    is_slow_to_solve = instance.objective == "edge_selection" or instance.view.edges > MAX_EDGES
    if is_slow_to_solve or any(overload_warnings(instance, plan.rate)):
        return None
    return Gains(instance, lambda view: _optimal_speed(view, plan), reoptimises=True)


def _upgraded(instance: GossipRates, fields: Sequence[str]) -> GossipRates:
    """Return the instance with `fields` upgraded, and its rates kept within the bandwidths."""
    changed: GossipRates = with_value(instance, ["budget", "bandwidth"], value=True)
    for steps in map(steps_of, fields):
        attribute = steps[-1]
        factor = 0.5 if attribute == "latency" else 2

        # A link without a value of its own has that of the topology.
        value = value_at(instance, steps) or value_at(instance.topology, [attribute])
        if value:
            changed = with_value(changed, steps, factor * value)
    return changed


def _round_time(view: NetworkView, plan: GossipPlan) -> float:
    if isinstance(plan, MatchingPlan):
        return float(view.duration.max())
    return float(round_times(view, plan.rate != 0).max())


def _optimal_speed(view: NetworkView, plan: RatesPlan) -> float:
    """Return the optimum on the links that the plan keeps, or its inverse if it is a cost."""
    kept = subgraph(view, plan.dropped)
    model = rates_model(kept)
    assert model is not None, "the plan's rates remain feasible"
    optimum = iterates.optimise(kept, model, Run(), quiet=True).objective
    is_maximised = minimising_sign(kept) < 0
    return optimum if is_maximised else 1 / optimum
