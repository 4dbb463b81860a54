"""The semidefinite program of `sdp` for `planner.formulate`."""

from typing import Any

import numpy as np

from planner.models.gossip_rates.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import RatesPlan
from planner.solvers.formulation import Builder, Formulation
from planner.solvers.gossip_rates import sdp
from planner.solvers.gossip_rates.infeasible import infeasible
from planner.solvers.gossip_rates.limits import first_calls

_RELATIVE = (
    "every choice of rates up to a common factor, which `plan` sets to reach the limits; constrain "
    "only ratios of rates"
)


def _refuses(instance: GossipRates) -> str | None:
    if (refusal := sdp.refuses(instance)) is not None:
        return refusal
    if infeasible(instance) is not None:
        return "it has no plan; `planner explain` says why"
    return None


def _build(instance: GossipRates) -> Formulation:
    view, names = instance.view, instance.topology.names()
    programme = sdp.Programme(view)
    problem, unit = programme.problem(), programme.unit
    edges = [(names[first], names[second]) for first, second in view.ends[programme.used].tolist()]
    is_relative = view.objective == "fewest_messages"
    family = "weight" if view.objective in SYNCHRONOUS else "rate"
    variables: dict[str, Any] = {
        "relative_rate" if is_relative else family: {
            edge: unit * programme.rate[place] for place, edge in enumerate(edges)
        }
    }
    if view.clock is not None and not is_relative:
        both_ways = [*edges, *((second, first) for first, second in edges)]
        variables["calls"] = {
            edge: unit * programme.calls[place] for place, edge in enumerate(both_ways)
        }
    scales = {
        "fastest_mixing": unit,
        "gradient_rate": unit,
        "total_resistance": view.nodes / unit,
        "fewest_messages": float(view.cost.mean()),
    }
    return Formulation(
        library="cvxpy",
        model=problem,
        variables=variables,
        objective=view.objective,
        unit=view.unit if view.objective in ("fastest_mixing", "gradient_rate") else "1",
        scale=scales.get(view.objective, 1.0),
        scope=_RELATIVE if is_relative else f"every choice of {family}s within the limits",
        decode=lambda _: programme.plan() if is_relative else _plan(programme),
    )


def _plan(programme: sdp.Programme) -> RatesPlan:
    """Return the rates as they were found, scaled down if rounding exceeds a limit.

    The method also scales them up to the first limit, which could violate an added constraint.
    """
    view, scaled = programme.view, programme.plan()
    if view.objective in SYNCHRONOUS:
        return scaled
    found = np.clip(programme.rates(), view.least, view.most)
    if scaled.rate.sum() <= found.sum():
        return scaled
    if view.clock is None:
        return RatesPlan(rate=found)
    both = np.maximum(programme.calls.value, 0.0) * programme.unit
    calls = first_calls(view, np.tile(programme.used, 2), both)
    return RatesPlan(rate=found, calls=np.minimum(calls, found))


SDP = Builder(build=_build, refuses=_refuses)
