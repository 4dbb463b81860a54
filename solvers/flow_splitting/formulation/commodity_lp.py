"""The multi-commodity flow LP of a graph, aggregated by source as far as `constraints` allow.

A *commodity* is a set of flows from one source that the rules bar from the same arcs. Their traffic
needs only one variable per arc, since any such flow decomposes into paths to its targets. A flow
with a pin, or with a limit above 0 on its shares, is a commodity of its own.

Variables
    share[k, e] >= 0   the fraction of commodity k, of the total size D[k], on arc e of rate c[e]
    time >= 0          the duration in units of a lower bound R; a utilisation if the D[k] are rates

Objective
    minimise time

Constraints
    capacity       sum over k of D[k] share[k, e] / c[e] <= R time           for each e
    conservation   inflow - outflow of k at v = the fraction that ends there  for each k, v
"""

from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import Rule
from planner.models.flow_splitting.costs.constraints.quantities import QUANTITIES
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.engines.pulp_arrays import values_of
from planner.solvers.engines.pulp_model import Problem, weighted_sum
from planner.solvers.flow_splitting.formulation.decomposition import decomposed_plan
from planner.solvers.flow_splitting.formulation.graph_quantities import mean_path_length
from planner.solvers.flow_splitting.formulation.steps import time_units
from planner.solvers.formulation import Formulation, too_large

_SIZE_RANGE = 1e3
"""The largest ratio of two sizes in a commodity. The solver's tolerance would hide a tiny flow."""


class _Commodity(NamedTuple):
    """Flows that share their variables."""

    flows: IntArray
    size: float
    shares: dict[int, Any]
    """The variables by arc."""


def commodity_formulation(instance: FlowSplitting) -> Formulation | None:
    """Return the LP of freely splittable flows on a graph; `None` for others, or if too large."""
    view = instance.view
    network = view.network
    if network is None or view.splitting != "free":
        return None

    [step] = view.steps  # Only a graph with a single step takes `constraints`.
    flows = step.flows
    arcs = range(len(network.rate))
    rules = [rule for rule in rules_of(instance, QUANTITIES) if rule.quantity.name == "share"]
    groups = _grouped_flows(flows, len(arcs), rules)
    if too_large(len(groups) * len(arcs)):
        return None

    problem = Problem("commodities")
    commodities = [_add_commodity(problem, network, flows, group) for group in groups]
    utilisations = [_utilisation(commodities, arc, network.rate[arc]) for arc in arcs]

    [lower_bound] = time_units(view)
    time = problem.add_variable("time", lowBound=0)
    problem.setObjective(time)
    for arc in arcs:
        problem.addConstraint(utilisations[arc] * (1 / lower_bound) <= time, f"capacity_{arc}")

    # The variable of a commodity stands for the share of each of its flows. Both are 0 together,
    # which is all that a rule on several flows of one commodity asks.
    quantities = {"utilisation": utilisations}
    if rules:
        shares_of = {flow: each.shares for each in commodities for flow in each.flows.tolist()}
        crossing = flows.crossing_ids.tolist()
        quantities["share"] = [shares_of[flow].get(arc, 0) for flow in crossing for arc in arcs]

    sizes = np.array([commodity.size for commodity in commodities])
    shares = {
        (number, arc): share
        for number, commodity in enumerate(commodities)
        for arc, share in commodity.shares.items()
    }
    return Formulation(
        library="pulp",
        model=problem,
        variables={},
        quantities=quantities,
        tie_break=partial(mean_path_length, network, sizes, shares),
        objective=view.objective,
        unit=view.unit,
        scale=step.repeat * lower_bound,
        scope="every routing",
        decode=lambda _: _plan(network, flows, commodities),
    )


def _grouped_flows(flows: Flows, arc_count: int, rules: Sequence[Rule]) -> list[IntArray]:
    """Return the flows of each commodity, given the rules on `share`."""
    crossing = flows.crossing_ids
    is_alone = np.isin(crossing, list(flows.pins.hops) if flows.pins else [])
    bans = []
    for rule in rules:
        is_limited = rule.matrix.sum(axis=0).reshape(len(crossing), arc_count) > 0
        if rule.upper == 0:
            bans.append(is_limited)
        else:
            is_alone |= is_limited.any(axis=1)

    size = flows.size[crossing]
    magnitude = np.floor(np.log(size.max() / size) / np.log(_SIZE_RANGE))
    groups = defaultdict(list)
    for position, flow in enumerate(crossing.tolist()):
        barred_arcs = tuple(is_barred[position].tobytes() for is_barred in bans)
        alike = flows.source[flow], magnitude[position], barred_arcs
        groups[flow if is_alone[position] else alike].append(flow)
    return [np.array(group) for group in groups.values()]


def _add_commodity(problem: Any, network: ArcNetwork, flows: Flows, group: IntArray) -> _Commodity:
    """Add the variables of one commodity, and conserve its flow at every node but its source."""
    first = int(group[0])
    source = flows.source[first]
    size = float(flows.size[group].sum())
    ending = np.bincount(flows.target[group], flows.size[group] / size, network.nodes)

    usable = np.flatnonzero(network.head != source).tolist()
    if flows.pins is not None and first in flows.pins.hops:
        pinned = flows.pins.arcs(first)
        usable = [arc for arc in usable if arc in pinned]

    shares = {arc: problem.add_variable(f"share_{first}_{arc}", 0) for arc in usable}
    balance = defaultdict(list)
    for arc, share in shares.items():
        balance[int(network.head[arc])].append((share, 1))
        balance[int(network.tail[arc])].append((share, -1))
    for node, terms in balance.items():
        if node != source:
            row = weighted_sum(terms) == float(ending[node])
            problem.addConstraint(row, f"conservation_{first}_{node}")
    return _Commodity(group, size, shares)


def _utilisation(commodities: Sequence[_Commodity], arc: int, rate: float) -> Any:
    users = (each for each in commodities if arc in each.shares)
    return weighted_sum((each.shares[arc], float(each.size / rate)) for each in users)


def _plan(
    network: ArcNetwork, flows: Flows, commodities: Sequence[_Commodity]
) -> ExplicitPathsPlan:
    """Return the paths of the variables' current values."""
    routed = []
    for commodity in commodities:
        amount = np.zeros(len(network.rate))
        amount[list(commodity.shares)] = values_of(list(commodity.shares.values()))
        routed.append((commodity.flows, commodity.size * amount))
    return decomposed_plan(network, flows, routed)
