"""Exposes the gossip SDP to `planner.formulate`: named CVXPY variables, and a plan decoder."""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

import numpy as np

from planner.models.base.evaluation import PlanWarning
from planner.models.gossip_rates.evaluation.slow_links import edge_scope, slow_sets, subgraph
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import NO_EDGES, RatesPlan
from planner.models.topologies.labels import EdgeMapping
from planner.models.topologies.naming import Naming
from planner.solvers.contract import Answer, Run
from planner.solvers.formulation import Builder, Formulation, Limit
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import first_end_calls
from planner.solvers.gossip_rates.formulation import decoding, sdp
from planner.solvers.gossip_rates.formulation.refusals import refuses

_NOISE = 1e-6
"""Share of the highest rate below which an interior point stands for zero."""
_RELATIVE = (
    "every choice of rates up to a common factor, which `plan` sets to reach the limits; constrain "
    "only ratios of rates"
)
_FIXED_EDGES = PlanWarning(
    code="model-restricted",
    field="topology.edges",
    message=(
        "The edges were chosen without the added constraints, and each affects the momentum even "
        "at a rate of zero. To limit or forbid a single edge, set its `max_rate` instead."
    ),
)


Search = Callable[[GossipRates, Run], Answer]


def sdp_builder(search: Search) -> Builder:
    """Return the builder of the SDP on the links that the plan of `search` keeps."""
    return Builder(build=partial(_build, search), refuses=_refuses)


def _refuses(instance: GossipRates) -> str | None:
    if (refusal := refuses(instance)) is not None:
        return refusal
    if prove_infeasible(instance) is not None:
        return "it has no plan; `planner explain` says why"
    return None


def _build(search: Search, instance: GossipRates, *, every_edge: bool = False) -> Formulation:
    dropped = NO_EDGES
    if not every_edge and slow_sets(instance.view):
        # The choice of edges is not convex, so the model takes it from the search.
        dropped = cast("RatesPlan", search(instance, Run()).plan).dropped
    view, names = subgraph(instance.view, dropped), instance.topology.names()
    program = sdp.build(view)
    problem, unit = program.problem, program.unit
    edges = [(names[first], names[second]) for first, second in view.ends[program.used].tolist()]
    is_relative = view.objective == "fewest_messages"
    has_resistances = is_relative or view.objective == "gradient_rate"
    family = "weight" if view.objective in SYNCHRONOUS else "rate"
    variables: dict[str, Any] = {
        "relative_rate" if is_relative else family: {
            edge: unit * program.rate[index] for index, edge in enumerate(edges)
        }
    }
    if view.clock is not None and not is_relative:
        both_ways = [*edges, *((second, first) for first, second in edges)]
        variables["calls"] = {
            edge: unit * program.calls[index] for index, edge in enumerate(both_ways)
        }
    kept, scope = edge_scope(instance, view.usable), f"every choice of {family}s within the limits"
    if len(dropped):
        scope += f", on {kept}; the option `every_edge` keeps slow links"
    for first, second in view.ends[dropped].tolist():
        variables[family][names[first], names[second]] = zero = 0 * program.rate[0]
        for caller, peer in ((first, second), (second, first)) if "calls" in variables else ():
            variables["calls"][names[caller], names[peer]] = zero

    def decode(_: object) -> RatesPlan:
        # Dropping more than the solver's noise, as `by_sdp` does, may violate an added constraint.
        for each in (program.rate, *([] if view.clock is None else [program.calls])):
            each.value = np.where(abs(each.value) > _NOISE * abs(each.value).max(), each.value, 0)
        plan = decoding.plan(program) if is_relative else _plan(program)
        return plan.model_copy(update={"dropped": dropped})

    constraints, limits = _budgets(program, names, edges)
    scales = {
        "fastest_mixing": unit,
        "gradient_rate": unit,
        "total_resistance": view.nodes / unit,
        "fewest_messages": float(view.cost.mean()),
    }
    return Formulation(
        library="cvxpy",
        model=problem,
        variables={name: EdgeMapping(by_edge) for name, by_edge in variables.items()},
        constraints={} if is_relative else constraints,
        limits=limits,
        objective=view.objective,
        unit=view.unit if view.objective in ("fastest_mixing", "gradient_rate") else "1",
        scale=scales.get(view.objective, 1.0),
        scope=_RELATIVE if is_relative else scope,
        bound_scope=kept if has_resistances else None,
        decode=decode,
        _fixed_choices=lambda _: _FIXED_EDGES if has_resistances else None,
    )


def _budgets(
    program: sdp.GossipSdp, names: Naming, edges: list[tuple[str, str]]
) -> tuple[dict[str, Any], dict[str, Limit]]:
    """Return the budgets by worker and the maximum rates by edge, and the units of their prices."""
    view: Any = program.view
    rows: dict[str, Any] = {}
    for family in sdp.BUDGETS:
        for node, row in program.named(family).items():
            key = "all" if family == "total" else names[node]
            rows.setdefault(family, {})[key] = row.set_label(f"{family}({key})")
    if caps := program.named("max_rate"):
        rows["max_rate"] = EdgeMapping({edges[edge]: row for edge, row in caps.items()})
    rate = "exchange/s" if view.unit == "1/s" else "unit of rate"
    # Each budget's row is divided by its limit.
    return rows, {
        "total": Limit("unit of `budget.total`", lambda _: 1 / view.total),
        "node": Limit("concurrent exchange", lambda name: 1 / view.concurrency[names.find(name)]),
        "clock": Limit(rate, lambda name: 1 / view.clock[names.find(name)]),
        "nic": Limit("unit of the NIC's utilisation", lambda _: 1.0),
        "max_rate": Limit(rate, lambda _: 1 / program.unit),
    }


def _plan(program: sdp.GossipSdp) -> RatesPlan:
    """Return the rates as they were found, scaled down if rounding exceeds a limit.

    The method also scales them up to the first limit, which could violate an added constraint.
    """
    view, scaled = program.view, decoding.plan(program)
    if view.objective in SYNCHRONOUS:
        return scaled
    rate = np.clip(decoding.rates(program), view.min_rate, view.max_rate)
    if scaled.rate.sum() <= rate.sum():
        return scaled
    if view.clock is None:
        return RatesPlan(rate=rate)
    directed_calls = np.maximum(program.calls.value, 0.0) * program.unit
    calls = first_end_calls(view, np.tile(program.used, 2), directed_calls)
    return RatesPlan(rate=rate, calls=np.minimum(calls, rate))
