"""Exposes the gossip SDP to `planner.formulate`: named CVXPY variables, and a plan decoder.

Users add their own constraints to the model, solve it, and decode the solution into a plan. This
module therefore presents the variables and budgets of `sdp` by node names and in the instance's
units, and says for which plans the model's optimum is a bound (its scope).

The model counts rates in multiples of `program.unit`, and has variables only for the edges
`program.used`. If workers have clocks, it also has "calls": how often each end of an edge starts an
exchange, listed for all first ends and then for all second ends.

The objectives `gradient_rate` and `fewest_messages` need special care:

- Both depend on the largest effective resistance of any edge that a plan keeps, even at a rate of
  zero. The model's optimum is thus a bound only for plans that keep the same edges.
- Dropping slow links can raise `gradient_rate`, so its model leaves out the links that the default
  search drops.
- `fewest_messages` does not change if all rates are multiplied by one factor. Its model therefore
  has no budgets, and its variables are relative rates, which the decoder scales to the limits.
"""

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
"""Fraction of the highest rate below which a value of the interior-point solver counts as zero."""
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
    """Return the model of an instance; with `every_edge`, it keeps the slow links too."""
    dropped = NO_EDGES
    if not every_edge and slow_sets(instance.view):
        # Some links are slow enough to be worth dropping. The choice of edges is not convex, so
        # the model takes it from the search.
        dropped = cast("RatesPlan", search(instance, Run()).plan).dropped
    view = subgraph(instance.view, dropped)
    program = sdp.build(view)

    names = instance.topology.names()
    edges = [(names[first], names[second]) for first, second in view.ends[program.used].tolist()]
    dropped_edges = [(names[first], names[second]) for first, second in view.ends[dropped].tolist()]
    is_relative = view.objective == "fewest_messages"
    has_resistances = is_relative or view.objective == "gradient_rate"
    quantity = "weight" if view.objective in SYNCHRONOUS else "rate"
    variables = _variables(program, quantity, edges, dropped_edges)
    constraints, limits = _budgets(program, names, edges)

    kept_edges = edge_scope(instance, view.usable)  # A text such as "every edge but a - b".
    scope = f"every choice of {quantity}s within the limits"
    if len(dropped):
        scope += f", on {kept_edges}; the option `every_edge` keeps slow links"

    def decode(_: object) -> RatesPlan:
        # Only the solver's noise is set to zero. The method `sdp` goes further and removes rates
        # that hardly matter, but here a constraint that the user added might require them.
        _remove_noise(program.rate)
        if view.clock is not None:
            _remove_noise(program.calls)
        plan = decoding.plan(program) if is_relative else _plan(program)
        return plan.model_copy(update={"dropped": dropped})

    # These factors convert the program's objective to that of the instance. The first two
    # objectives are proportional to the rates. The total resistance is inversely proportional, and
    # the program omits its factor n. For the messages, the program divides the costs by their mean.
    objective_scales = {
        "fastest_mixing": program.unit,
        "gradient_rate": program.unit,
        "total_resistance": view.nodes / program.unit,
        "fewest_messages": float(view.cost.mean()),
    }
    return Formulation(
        library="cvxpy",
        model=program.problem,
        variables={name: EdgeMapping(by_edge) for name, by_edge in variables.items()},
        constraints={} if is_relative else constraints,
        limits=limits,
        objective=view.objective,
        unit=view.unit if view.objective in ("fastest_mixing", "gradient_rate") else "1",
        scale=objective_scales.get(view.objective, 1.0),
        scope=_RELATIVE if is_relative else scope,
        bound_scope=kept_edges if has_resistances else None,
        decode=decode,
        _fixed_choices=lambda _: _FIXED_EDGES if has_resistances else None,
    )


def _variables(
    program: sdp.GossipSdp,
    quantity: str,
    edges: list[tuple[str, str]],
    dropped_edges: list[tuple[str, str]],
) -> dict[str, Any]:
    """Return CVXPY expressions in the instance's units, by variable name and then by edge.

    `quantity` is "rate" or "weight". `edges` names the ends of the program's edges, in its order.
    """
    view, unit = program.view, program.unit
    is_relative = view.objective == "fewest_messages"
    rates = {edge: unit * program.rate[index] for index, edge in enumerate(edges)}
    variables: dict[str, Any] = {"relative_rate" if is_relative else quantity: rates}

    if view.clock is not None and not is_relative:
        both_ways = [*edges, *((second, first) for first, second in edges)]
        variables["calls"] = {
            edge: unit * program.calls[index] for index, edge in enumerate(both_ways)
        }

    # A dropped link gets a zero expression, so that constraints can still refer to it.
    for first, second in dropped_edges:
        zero = 0 * program.rate[0]
        variables[quantity][first, second] = zero
        if "calls" in variables:
            variables["calls"][first, second] = zero
            variables["calls"][second, first] = zero
    return variables


def _remove_noise(variable: Any) -> None:
    """Set the negligible entries of a solved CVXPY variable to zero."""
    magnitude = abs(variable.value)
    variable.value = np.where(magnitude > _NOISE * magnitude.max(), variable.value, 0)


def _budgets(
    program: sdp.GossipSdp, names: Naming, edges: list[tuple[str, str]]
) -> tuple[dict[str, Any], dict[str, Limit]]:
    """Return the limit constraints by name and by worker or edge, and the units of their duals."""
    view: Any = program.view
    constraints: dict[str, Any] = {}
    for budget in sdp.BUDGETS:
        for node, row in program.named(budget).items():
            key = "all" if budget == "total" else names[node]
            constraints.setdefault(budget, {})[key] = row.set_label(f"{budget}({key})")
    if max_rates := program.named("max_rate"):
        constraints["max_rate"] = EdgeMapping({edges[edge]: row for edge, row in max_rates.items()})

    # The function of a `Limit` returns the slack that a row gains if the user raises its limit by
    # one unit. A budget's row is divided by its limit, so it gains 1 / limit. A NIC's limit is a
    # utilisation of 1, and a maximum rate is counted in multiples of `program.unit`.
    rate_unit = "exchange/s" if view.unit == "1/s" else "unit of rate"
    limits = {
        "total": Limit("unit of `budget.total`", lambda _: 1 / view.total),
        "node": Limit("concurrent exchange", lambda name: 1 / view.concurrency[names.find(name)]),
        "clock": Limit(rate_unit, lambda name: 1 / view.clock[names.find(name)]),
        "nic": Limit("unit of the NIC's utilisation", lambda _: 1.0),
        "max_rate": Limit(rate_unit, lambda _: 1 / program.unit),
    }
    return constraints, limits


def _plan(program: sdp.GossipSdp) -> RatesPlan:
    """Return the solver's rates as a plan, scaled down if rounding exceeds a limit.

    `decoding.plan` scales the rates up or down until a limit is tight. Scaling up could violate a
    constraint that the user added, so in that case the solver's own rates are returned.
    """
    view = program.view
    scaled_plan = decoding.plan(program)
    if view.objective in SYNCHRONOUS:  # The weights of a mixing matrix are never scaled up.
        return scaled_plan

    rate = np.clip(decoding.rates(program), view.min_rate, view.max_rate)
    is_scaled_down = scaled_plan.rate.sum() <= rate.sum()
    if is_scaled_down:
        return scaled_plan

    if view.clock is None:
        return RatesPlan(rate=rate)

    # A plan stores only the calls of each edge's first end; the second end makes the rest.
    directed_calls = np.maximum(program.calls.value, 0.0) * program.unit
    calls = first_end_calls(view, np.tile(program.used, 2), directed_calls)
    return RatesPlan(rate=rate, calls=np.minimum(calls, rate))
