"""The arc-flow ILP of one step on a graph, in PuLP. Its LP relaxation is multi-commodity flow.

R (`reference`) is a known lower bound on a step's duration.

Sets
    f   classes of N[f] flows with the same source, target and size D[f]
    v   nodes
    e   arcs, of rate c[e]

Variables
    share[f, e] in 0..N[f]   the flows of class f on arc e; 0 off the path of a pinned flow
    time >= 1                the duration in units of R; a utilisation if the D[f] are rates

Objective
    minimise time

Constraints, with the numbers that they have in the whole problem's program
    (2) capacity       sum over f of D[f] share[f, e] / c[e] <= R time          for each e
    (5) conservation   sum over e into v of share[f, e]
                       - sum over e out of v of share[f, e]                     for each f, v
                       = N[f] at the target, -N[f] at the source, else 0
"""

from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.flow_splitting.network.traffic import Pins
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses

Variables = dict[tuple[int, int], Any]
"""Variable by (class, arc)."""


@dataclass(frozen=True, eq=False, slots=True)
class GraphIlp:
    """The program of one step, with its data, variables and capacity rows."""

    problem: Any
    network: ArcNetwork
    classes: FlowClasses
    reference: float
    """R, the lower bound that is the unit of `time`."""
    time: Any
    shares: Variables
    capacity: dict[int, Any]
    """The rows by arc."""


def build_graph_ilp(
    network: ArcNetwork,
    classes: FlowClasses,
    reference: float,
    pins: Pins | None = None,
    problem: Any = None,
) -> GraphIlp:
    """Build the program in `problem`, or a new one.

    `pins` fixes the paths of some flows, each of which must be a class.
    """
    from planner.solvers.engines.pulp_model import Problem

    if problem is None:
        problem = Problem("whole_paths")
    time = problem.add_variable("utilisation", lowBound=1.0)
    shares = _share_variables(problem, network, classes)
    if pins is not None:
        _keep_pins(classes, shares, pins)
    problem.setObjective(time)

    add_conservation(problem, network, classes, shares)
    capacity = add_capacity(problem, network, classes, shares, time * reference)
    return GraphIlp(problem, network, classes, reference, time, shares, capacity)


def add_capacity(
    problem: Any, network: ArcNetwork, classes: FlowClasses, shares: Variables, time: Any
) -> dict[int, Any]:
    """(2) No arc is busy for longer than `time`, which includes the factor R; return the rows."""
    from pulp import lpSum

    loads: dict[int, list[Any]] = {}
    for (flow_class, arc), share in shares.items():
        busy_time = float(classes.size[flow_class] / network.rate[arc])
        loads.setdefault(arc, []).append(busy_time * share)

    return {
        arc: problem.addConstraint(lpSum(load) <= time, f"capacity_{arc}")
        for arc, load in loads.items()
    }


def add_conservation(
    problem: Any, network: ArcNetwork, classes: FlowClasses, shares: Variables
) -> None:
    """(5) Flow is conserved at every node but the source and the target of its class."""
    from pulp import lpSum

    balance: dict[tuple[int, int], list[Any]] = {}
    for (flow_class, arc), share in shares.items():
        balance.setdefault((flow_class, int(network.head[arc])), []).append(share)
        balance.setdefault((flow_class, int(network.tail[arc])), []).append(-share)

    for (flow_class, node), terms in balance.items():
        net_demand = 0
        if node == int(classes.source[flow_class]):
            net_demand = -int(classes.count[flow_class])
        elif node == int(classes.target[flow_class]):
            net_demand = int(classes.count[flow_class])
        problem += lpSum(terms) == net_demand, f"conservation_{flow_class}_{node}"


def _share_variables(problem: Any, network: ArcNetwork, classes: FlowClasses) -> Variables:
    """Add a variable for each class and arc, except for arcs into its source or from its target."""
    arc_ends = zip(network.tail.tolist(), network.head.tolist(), strict=True)
    columns = classes.source.tolist(), classes.target.tolist(), classes.count.tolist()
    demands = list(zip(*columns, strict=True))

    shares: Variables = {}
    for arc, (tail, head) in enumerate(arc_ends):
        for flow_class, (source, target, count) in enumerate(demands):
            if head != source and tail != target:
                name = f"n_{flow_class}_{arc}"
                shares[flow_class, arc] = problem.add_variable(name, 0, count, cat="Integer")
    return shares


def _keep_pins(classes: FlowClasses, shares: Variables, pins: Pins) -> None:
    """Forbid a pinned flow every arc off its path."""
    # A pinned flow is alone in its class, so it suffices to look at the first flow of each class.
    # `classes.flow` lists the flows class by class, and `pins.hops` is keyed by pinned flow.
    first_flows = classes.flow[np.cumsum(classes.count) - classes.count].tolist()
    allowed = {
        flow_class: pins.arcs(flow)
        for flow_class, flow in enumerate(first_flows)
        if flow in pins.hops
    }

    for (flow_class, arc), share in shares.items():
        if flow_class in allowed and arc not in allowed[flow_class]:
            share.upBound = 0
