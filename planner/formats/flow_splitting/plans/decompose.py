"""Lists the paths of a plan on a graph, by flow decomposition if it has only amounts on arcs.

An aggregated plan gives the traffic of each source node on each arc. To find the paths of a flow
(Ford and Fulkerson 1962), walk back from its target along arcs with traffic until the source is
reached. Subtract the smallest amount on that path from all its arcs, and repeat until the flow's
size is covered. A cycle that the walk runs into is cancelled in the same way.
"""

from collections import defaultdict
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import plan_of_step
from planner.models.flow_splitting.plans.listing import listed_flows
from planner.models.flow_splitting.plans.shape import shape_violations
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork

MAX_UNROUTED = 1e-6
"""Share of a flow that rounding errors may leave without a path; it is spread over its paths."""
NEGLIGIBLE = 1e-9
"""Once only this share of a flow remains, no further path is sought."""

Arcs = tuple[int, ...]
"""The arcs of a path, in order."""


@dataclass(frozen=True, slots=True)
class PathPart:
    """A subflow: its flow, its size and its path."""

    flow: int
    size: float
    arcs: Arcs


def list_paths(
    view: View, plan: ExplicitPathsPlan | AggregatedArcsPlan, step: int = 0
) -> list[PathPart]:
    """Return every subflow of one step of a plan on a graph, sorted by flow.

    A workload is a sequence of *steps*, each with its own flows. `view` is the compiled instance.

    Raises `CapabilityError` for plans that do not send what the workload asks for.
    """
    network = view.network
    if network is None:
        raise CapabilityError("this is a plan for a graph, and the instance a leaf-spine fabric")

    # Arcs are indices into the network's arrays `tail`, `head` and `rate`. A shape violation means
    # that the arrays of the plan do not fit together.
    arcs = plan.arcs if isinstance(plan, ExplicitPathsPlan) else plan.arc
    if list(shape_violations(plan)) or not ((arcs >= 0) & (arcs < len(network.rate))).all():
        raise CapabilityError("the plan names arcs that do not exist; evaluate it first")

    flows = listed_flows(view.steps[step])
    step_plan = plan_of_step(plan, step)
    if isinstance(step_plan, ExplicitPathsPlan):
        return _explicit_paths(step_plan, flows)

    # Entry i of an aggregated plan puts `size[i]` of the traffic from node `source[i]` on `arc[i]`.
    subflows: list[PathPart] = []
    for source in np.unique(flows.source):
        is_from_source = step_plan.source == source
        amount: FloatArray = np.zeros(len(network.rate))
        np.add.at(amount, step_plan.arc[is_from_source], step_plan.size[is_from_source])
        subflows += _decompose(network, flows, int(source), amount)
    return sorted(subflows, key=lambda subflow: (subflow.flow, -subflow.size))


def _explicit_paths(plan: ExplicitPathsPlan, flows: Flows) -> list[PathPart]:
    if not ((plan.flow >= 0) & (plan.flow < len(flows))).all():
        raise CapabilityError("the plan names flows that do not exist; evaluate it first")

    # Subflow i sends `size[i]` of flow `flow[i]` along `arcs[path_start[i] : path_start[i + 1]]`.
    bounds = zip(plan.path_start[:-1], plan.path_start[1:], strict=True)
    subflows = [
        PathPart(int(flow), float(size), tuple(plan.arcs[start:end].tolist()))
        for flow, size, (start, end) in zip(plan.flow, plan.size, bounds, strict=True)
    ]
    return sorted(subflows, key=lambda subflow: subflow.flow)


def _decompose(
    network: ArcNetwork, flows: Flows, source: int, amount: FloatArray
) -> list[PathPart]:
    """Return the subflows of one source, and subtract them from its traffic, amount[arc]."""
    outgoing = np.flatnonzero((flows.source == source) & (flows.target != source))
    arcs_into = _arcs_into(network)

    # Smallest first: the rounding error of a large flow can exceed a small flow altogether.
    subflows = []
    for flow in outgoing[np.argsort(flows.size[outgoing], kind="stable")]:
        size = float(flows.size[flow])
        target = int(flows.target[flow])
        negligible = NEGLIGIBLE * size
        empty_up_to = negligible * NEGLIGIBLE  # An arc with no more than this counts as empty.

        size_on_path: defaultdict[Arcs, float] = defaultdict(float)
        remaining = size
        while remaining > negligible:
            path = _walk_back(network, arcs_into, amount, source, target, empty_up_to)
            if path is None:
                break
            taken = min(remaining, float(amount[list(path)].min()))
            amount[list(path)] -= taken
            remaining -= taken
            size_on_path[path] += taken

        if remaining > MAX_UNROUTED * size or not size_on_path:
            message = "the amounts on the arcs violate flow conservation; evaluate the plan first"
            raise CapabilityError(message)

        # Scale the subflows so that they add up to the flow.
        scale = size / (size - remaining)
        subflows += [PathPart(int(flow), sent * scale, arcs) for arcs, sent in size_on_path.items()]
    return subflows


def _arcs_into(network: ArcNetwork) -> dict[int, IntArray]:
    """Return the incoming arcs of each node that has any."""
    incoming: defaultdict[int, list[int]] = defaultdict(list)
    for arc, head in enumerate(network.head.tolist()):
        incoming[head].append(arc)
    return {head: np.array(arcs) for head, arcs in incoming.items()}


def _walk_back(
    network: ArcNetwork,
    arcs_into: dict[int, IntArray],
    amount: FloatArray,
    source: int,
    target: int,
    empty_up_to: float,
) -> Arcs | None:
    """Return a path with amounts above `empty_up_to`, or `None` if the walk gets stuck.

    At each node, the walk takes the incoming arc with the largest amount.
    """
    walked: list[int] = []
    arcs_to_reach = {target: 0}  # By visited node, the length of the walk when it was reached.
    node = target
    while node != source:
        incoming = arcs_into.get(node)
        if incoming is None:
            return None
        arc = int(incoming[np.argmax(amount[incoming])])
        if amount[arc] <= empty_up_to:
            return None

        walked.append(arc)
        node = int(network.tail[arc])
        if node not in arcs_to_reach:
            arcs_to_reach[node] = len(walked)
            continue

        # Cancel the cycle, which empties one of its arcs, and start again.
        cycle = walked[arcs_to_reach[node] :]
        amount[cycle] -= float(amount[cycle].min())
        walked = []
        arcs_to_reach = {target: 0}
        node = target
    return tuple(reversed(walked))
