"""Exposes the gossip SDP to `planner.formulate`: named CVXPY variables, and a plan decoder.

Users add their own constraints to the model, solve it, and decode the solution into a plan. This
module therefore presents the variables and budgets of the program (`sdp`) by node names and in the
instance's units, and says for which plans the model's optimum is a bound (its scope).

The model counts rates in multiples of `program.unit`, and has variables only for the edges
`program.used`. If `view.clock` limits how often each worker starts an exchange, it also has
"calls": that rate for each end of an edge, listed for all first ends and then for all second ends.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

import numpy as np
from scipy.sparse import eye_array

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import PlanWarning
from planner.models.constraints.compilation import rules_of
from planner.models.gossip_rates.evaluation.quantities import QUANTITIES
from planner.models.gossip_rates.evaluation.slow_links import edge_scope, slow_sets, subgraph
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.plan import NO_EDGES, RatesPlan
from planner.models.gossip_rates.view import NetworkView
from planner.models.topologies.labels import EdgeMapping
from planner.models.topologies.naming import Naming
from planner.solvers.contract import Answer, Run
from planner.solvers.formulation import Builder, BuiltInSolver, Formulation, Limit
from planner.solvers.gossip_rates.common.infeasible import prove_infeasible
from planner.solvers.gossip_rates.common.limits import first_end_calls
from planner.solvers.gossip_rates.formulation import decoding, sdp
from planner.solvers.gossip_rates.formulation.refusals import general_backends, refuses
from planner.solvers.gossip_rates.formulation.scaling import scs_options
from planner.solvers.libraries.interface import Assignment

_NOISE_LEVELS = (1e-6, 1e-9, 1e-12)
"""Fractions of the highest rate below which a value of the interior-point solver counts as zero.

The first with which the plan meets the instance's `constraints` applies."""
_RELATIVE = (
    "every choice of rates up to a common factor, which `plan` sets to reach the limits; constrain "
    "only ratios of rates"
)
"""The scope of a model whose rates are relative."""
_FIXED_EDGES = PlanWarning(
    code="model-restricted",
    field="topology.edges",
    message=(
        "The edges were chosen without the added constraints, and each affects the momentum even "
        "at a rate of zero. To limit or forbid a single edge, set its `max_rate` instead."
    ),
)


Search = Callable[[GossipRates, Run], Answer]
"""A solve method. It only chooses which slow links to drop."""
BuiltIn = Callable[[sdp.GossipSdp], BuiltInSolver]


def sdp_builder(search: Search, built_in: BuiltIn) -> Builder:
    """Return the builder of the SDP on the links that the plan of `search` keeps."""
    build = partial(_build, search, built_in)

    def with_slow_links(instance: GossipRates) -> Formulation | None:
        return build(instance, every_edge=True) if slow_sets(instance.view) else None

    return Builder(build=build, refuses=_refuses, takes_plan="fallback", wider=with_slow_links)


def _refuses(instance: GossipRates) -> str | None:
    if (refusal := refuses(instance, needs_clarabel=False)) is not None:
        return refusal
    if prove_infeasible(instance) is not None:
        return "it has no plan; `planner explain` says why"
    return None


def _build(
    search: Search, built_in: BuiltIn, instance: GossipRates, *, every_edge: bool = False
) -> Formulation:
    """Return the model of an instance; with `every_edge`, it keeps the slow links too."""
    dropped = NO_EDGES if every_edge else _links_to_drop(search, instance)
    dropped = _with_banned_links(instance, dropped)
    view = subgraph(instance.view, dropped)  # Edges keep their numbers; dropped ones are unusable.
    program = sdp.build(view)

    names = instance.topology.names()
    edges = [(names[first], names[second]) for first, second in view.ends[program.used].tolist()]
    dropped_edges = [(names[first], names[second]) for first, second in view.ends[dropped].tolist()]

    # Synchronous averaging chooses the weights of a mixing matrix instead of rates.
    quantity = "weight" if view.objective in SYNCHRONOUS else "rate"
    variables = _variables(program, quantity, edges, dropped_edges)
    constraints = _limit_constraints(program, names, edges)

    kept_edges = edge_scope(instance, view.usable)  # A text such as "every edge but a - b".
    scope = f"every choice of {quantity}s within the limits"
    if len(dropped):
        scope += f", on {kept_edges}; the option `every_edge` keeps slow links"
    if _has_relative_rates(view):
        constraints = {}
        scope = _RELATIVE

    # `scope` describes the model to the user. `bound_scope` restricts the plans for which its
    # optimum is a bound, and `_fixed_choices` warns of what was decided before the user's changes.
    depends_on_kept_edges = _depends_on_kept_edges(view)
    return Formulation(
        library="cvxpy",
        model=program.problem,
        variables={name: EdgeMapping(by_edge) for name, by_edge in variables.items()},
        constraints=constraints,
        quantities={quantity: _on_all_edges(program)},
        limits=_limit_units(program, names),
        objective=view.objective,
        unit=view.unit if view.objective in ("fastest_mixing", "gradient_rate") else "1",
        scale=_objective_scale(view, program.unit),
        scope=scope,
        bound_scope=kept_edges if depends_on_kept_edges else None,
        backends=general_backends(view),
        _scs_options=scs_options(view),
        _built_in=built_in(program),
        decode=lambda _: _decode(instance, program, dropped),
        _assignment=partial(_values_of, program),
        _fixed_choices=lambda _: _FIXED_EDGES if depends_on_kept_edges else None,
    )


def _links_to_drop(search: Search, instance: GossipRates) -> IntArray:
    """Return the slow links whose removal improves the objective, according to `search`.

    Accelerated gossip sets its momentum by the largest effective resistance of any kept link, even
    an unused one. Dropping a link can therefore help, but that choice is not convex, so the model
    cannot make it.
    """
    if not slow_sets(instance.view):  # No link is a candidate.
        return NO_EDGES
    return cast("RatesPlan", search(instance, Run()).plan).dropped


def _with_banned_links(instance: GossipRates, dropped: IntArray) -> IntArray:
    """Add the links that `constraints` hold at a rate of 0, since a kept one limits the momentum.

    They stay if the others do not connect the workers, so that the model shows that conflict.
    """
    view = instance.view
    is_banned = np.zeros(view.edges, dtype=bool)
    for rule in rules_of(instance, QUANTITIES):
        if rule.upper == 0 and (rule.matrix.data > 0).all():
            is_banned[rule.matrix.indices] = True
    is_banned &= view.usable & (view.min_rate == 0)
    if not is_banned.any() or not _depends_on_kept_edges(view):
        return dropped

    with_banned = np.union1d(dropped, np.flatnonzero(is_banned))
    is_cut = components(view.nodes, view.ends[subgraph(view, with_banned).usable]).any()
    return dropped if is_cut else with_banned


def _has_relative_rates(view: NetworkView) -> bool:
    """Return whether the objective stays the same if all rates are multiplied by one factor.

    The model then has no budgets. Its rates are relative, and the decoder scales them to fit.
    """
    return view.objective == "fewest_messages"


def _depends_on_kept_edges(view: NetworkView) -> bool:
    """Return whether the model's optimum is a bound only for plans that keep the same edges.

    These objectives involve the effective resistance of every kept edge, even at a rate of zero.
    """
    return view.objective in ACCELERATED


def _objective_scale(view: NetworkView, rate_unit: float) -> float:
    """Return the factor that converts the program's objective to that of the instance."""
    if view.objective in ("fastest_mixing", "gradient_rate"):
        return rate_unit  # These are proportional to the rates.
    if view.objective == "total_resistance":
        # This is inversely proportional to the rates, and the program omits its factor n.
        return view.nodes / rate_unit
    if view.objective == "fewest_messages":
        return float(view.cost.mean())  # The program divides the costs by their mean.
    return 1.0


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
    is_relative = _has_relative_rates(view)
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


def _on_all_edges(program: sdp.GossipSdp) -> Any:
    """Return the vector of all rates or weights in the instance's units; 0 on unusable edges."""
    selection = eye_array(program.view.edges, format="csc")[:, program.used]
    return (program.unit * selection) @ program.rate


def _limit_constraints(
    program: sdp.GossipSdp, names: Naming, edges: list[tuple[str, str]]
) -> dict[str, Any]:
    """Return the constraints of the budgets and maximum rates, by name and by worker or edge."""
    constraints: dict[str, Any] = {}

    # `named` gives the rows of one kind by node or edge index. The total budget has a single row.
    for budget in sdp.BUDGETS:
        for node, row in program.named(budget).items():
            key = "all" if budget == "total" else names[node]
            constraints.setdefault(budget, {})[key] = row.set_label(f"{budget}({key})")
    if max_rates := program.named("max_rate"):
        constraints["max_rate"] = EdgeMapping({edges[edge]: row for edge, row in max_rates.items()})
    return constraints


def _limit_units(program: sdp.GossipSdp, names: Naming) -> dict[str, Limit]:
    """Return what is needed to convert each constraint's dual into a price in the user's units.

    A `Limit` names a unit, and gives the slack that the constraint gains from one more such unit.
    The program writes a budget as use / limit <= 1, so it gains 1 / limit.
    """
    view: Any = program.view
    rate_unit = "exchange/s" if view.unit == "1/s" else "unit of rate"
    return {
        "total": Limit("unit of `budget.total`", lambda _: 1 / view.total),
        "node": Limit("concurrent exchange", lambda name: 1 / view.concurrency[names.find(name)]),
        "clock": Limit(rate_unit, lambda name: 1 / view.clock[names.find(name)]),
        # A NIC's limit is a utilisation of 1.
        "nic": Limit("unit of the NIC's utilisation", lambda _: 1.0),
        # A maximum rate is not divided by its limit, but counted in multiples of `program.unit`.
        "max_rate": Limit(rate_unit, lambda _: 1 / program.unit),
    }


def _values_of(program: sdp.GossipSdp, plan: RatesPlan) -> Assignment:
    """Return the values that a plan gives to the model's variables; none if it has other edges."""
    view = program.view
    is_kept = np.ones(view.edges, bool)
    is_kept[plan.dropped] = False
    if plan.rate[~view.usable].any() or not is_kept[program.used].all():
        return []

    rate = plan.rate[program.used] / program.unit
    if _has_relative_rates(view):  # The model scales them to one round of gradients.
        program.put_rates(rate)
        rate = rate / np.sqrt(program.connectivity.value * program.conductance.value)
    values = [(program.rate, rate)]

    if program.named("calls"):
        first_calls = plan.calls[program.used] / program.unit
        values.append((program.calls, np.concatenate([first_calls, rate - first_calls])))
    return values


def _decode(instance: GossipRates, program: sdp.GossipSdp, dropped: IntArray) -> RatesPlan:
    """Return the plan of the solved program, which drops the given links."""
    variables = [program.rate] if program.view.clock is None else [program.rate, program.calls]
    solution = [variable.value for variable in variables]
    rules = rules_of(instance, QUANTITIES)

    # Small rates above the noise are kept, since a constraint of the user may require them.
    for noise in _NOISE_LEVELS:
        for variable, values in zip(variables, solution, strict=True):
            variable.value = np.where(abs(values) > noise * abs(values).max(), values, 0)
        plan = _feasible_plan(program)
        if all(rule.is_met(plan.rate) for rule in rules):
            break
    return plan.model_copy(update={"dropped": dropped})


def _feasible_plan(program: sdp.GossipSdp) -> RatesPlan:
    """Return the solver's rates as a plan within the limits, which it meets only to a tolerance."""
    view = program.view
    scaled_plan = decoding.plan(program)  # Its rates are scaled up or down until a limit is tight.
    if _has_relative_rates(view):
        return scaled_plan
    if view.objective in SYNCHRONOUS:  # The weights of a mixing matrix are never scaled up.
        return scaled_plan

    rate = np.clip(decoding.rates(program), view.min_rate, view.max_rate)
    is_scaled_down = scaled_plan.rate.sum() <= rate.sum()
    if is_scaled_down:
        return scaled_plan

    # Scaling up could violate a constraint that the user added, so keep the solver's own rates.
    if view.clock is None:
        return RatesPlan(rate=rate)

    # A plan stores only the calls of each edge's first end; the second end makes the rest. Calls
    # are listed once for each end, so their edges are `program.used` twice over.
    directed_calls = np.maximum(program.calls.value, 0.0) * program.unit
    calls = first_end_calls(view, np.tile(program.used, 2), directed_calls)
    return RatesPlan(rate=rate, calls=np.minimum(calls, rate))
