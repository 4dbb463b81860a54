"""The quantities of a routing that `constraints` can limit: link loads and shares of flows.

The cells and values here are those of a graph. `kinds` chooses those of a fabric.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.base.quantities import PERCENT, SIZE
from planner.models.constraints.compilation import MAX_TERMS
from planner.models.flow_splitting.costs.constraints.kinds import on_fabric
from planner.models.flow_splitting.costs.constraints.links import link_cells, link_traffic
from planner.models.flow_splitting.costs.constraints.subject import RuledInstance
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan, FlowPlan, GraphPlan
from planner.models.flow_splitting.plans.graph_plans import arc_loads, arc_shares
from planner.models.topologies.fabrics.arrays import ArcNetwork, compile_network
from planner.models.topologies.fabrics.graph import Graph

_LINK_COLUMNS = {
    "from": "the node that a directed link leaves",
    "to": "the node that it enters",
    "link": "the directed link, as `ams -> fra`; a second parallel one is `ams -> fra (2)`",
}


def crossing_names(flows: Flows) -> list[str]:
    """Return the names of the flows that leave their leaf or node."""
    return [
        flows.names[flow] if flows.names else f"flow{flow}" for flow in flows.crossing_ids.tolist()
    ]


def _network(instance: RuledInstance) -> ArcNetwork:
    assert instance.view.network is not None
    return instance.view.network


def _arc_names(network: ArcNetwork, nodes: Sequence[str]) -> list[str]:
    arcs = zip(network.tail.tolist(), network.head.tolist(), network.lanes(), strict=True)
    names = []
    for tail, head, lane in arcs:
        suffix = f" ({lane + 1})" if lane else ""
        names.append(f"{nodes[tail]} -> {nodes[head]}{suffix}")
    return names


def _link_columns(instance: RuledInstance, arc: IntArray) -> dict[str, Column]:
    """Return the columns of cells that lie on the given arcs."""
    network = _network(instance)
    topology = instance.topology
    assert isinstance(topology, Graph)
    nodes = list(topology.node_names())

    # A failed link has no cell, but keeps its label, so that a study of failures stays valid.
    intact = compile_network(
        topology.model_copy(update={"failed_links": (), "failed_switches": ()})
    )
    links = list(dict.fromkeys([*_arc_names(network, nodes), *_arc_names(intact, nodes)]))
    return {
        "from": Column(nodes, network.tail[arc]),
        "to": Column(nodes, network.head[arc]),
        "link": Column(links, arc),
    }


def _arc_cells(instance: RuledInstance) -> Cells:
    arc = np.arange(len(_network(instance).rate))
    return Cells(_link_columns(instance, arc), entry=arc, dimension=PERCENT)


def _share_cells(instance: RuledInstance) -> Cells:
    """Return a cell for each crossing flow and arc; the arcs of one flow are consecutive."""
    flows = instance.view.steps[0].flows
    arcs = len(_network(instance).rate)
    entry = np.arange(len(flows.crossing_ids) * arcs)
    flow, arc = np.divmod(entry, arcs)

    link_columns = _link_columns(instance, arc)
    nodes = link_columns["from"].labels
    source, target, _ = flows.crossing
    flow_columns = {
        "flow": Column(crossing_names(flows), flow),
        "source": Column(nodes, source[flow]),
        "target": Column(nodes, target[flow]),
    }
    return Cells(flow_columns | link_columns, entry, dimension=PERCENT)


def _utilisation(
    instance: RuledInstance, plan: FlowPlan, evaluation: Evaluation
) -> FloatArray | None:
    if not isinstance(plan, GraphPlan) or evaluation.violations:  # Its indices may be wrong.
        return None
    network = _network(instance)
    return arc_loads(network, plan) / network.rate


def _shares(instance: RuledInstance, plan: FlowPlan, evaluation: Evaluation) -> FloatArray | None:
    if not isinstance(plan, ExplicitPathsPlan) or evaluation.violations:
        return None
    return arc_shares(instance.view.steps[0].flows, _network(instance), plan).ravel()


def _refuses(instance: RuledInstance, _: bool) -> tuple[str, str] | None:
    view = instance.free_view
    if view.hosts is not None:
        fix = "Fix a flow's path with `pin`, or leave a link unused with `failed_links`."
        return "a graph with hosts takes no constraints", fix
    if view.splitting == "equal":
        return (
            "equal subflows take no constraints",
            "Set `workload.splitting` to `free` or `whole`.",
        )
    return None


def _refuses_traffic(instance: RuledInstance, _: bool) -> tuple[str, str] | None:
    if not isinstance(instance.topology, Graph):
        return None
    return _refuses(instance, _) or ("a graph has no `traffic`", "Limit `utilisation` or `share`.")


def _refuses_utilisation(instance: RuledInstance, _: bool) -> tuple[str, str] | None:
    if not isinstance(instance.topology, Graph):
        return None
    if refusal := _refuses(instance, _):
        return refusal
    if instance.view.unit == "s":
        return "demands with a `size` have no utilisation", "Give each demand a `rate`."
    return None


def _refuses_shares(instance: RuledInstance, _: bool) -> tuple[str, str] | None:
    if not isinstance(instance.topology, Graph):
        return "a fabric has no `share`", "Keep flows off a switch with `sum: traffic, at_most: 0`."
    if refusal := _refuses(instance, _):
        return refusal
    count = len(instance.view.steps[0].traffic) * len(_network(instance).rate)
    if count > MAX_TERMS:
        message = f"flows and links have {count:,} shares, more than {MAX_TERMS:,}"
        return message, "Merge demands, or fix paths with `pin`."
    return None


UTILISATION: PlanQuantity = PlanQuantity(
    name="utilisation",
    meaning=(
        "The load of one directed link over its rate, such as `80 %`. On a fabric, the link then "
        "offers only that share of its rate, which the operator must enforce."
    ),
    columns=_LINK_COLUMNS,
    cells=_arc_cells,
    values=_utilisation,
    only_upper_limits=True,
    summed_only_by="link",
    refuses=_refuses_utilisation,
    narrowed=lambda instance, constraint: on_fabric(UTILISATION, instance, constraint),
)
TRAFFIC: PlanQuantity = PlanQuantity(
    name="traffic",
    meaning=(
        "On a fabric, the bytes of all steps and repeats; means for hashed flows. One link takes "
        "any limit. Several links, and the traffic through switches, take only `at_most: 0`."
    ),
    columns={
        **_LINK_COLUMNS,
        "job": "through switches: the name of one of `workload.jobs`",
        "source": "through switches: the sending server, or the leaf of a flow without a host",
        "target": "through switches: the same for the receiver",
        "spine": "a spine; on three tiers, `spine7` is that place in every pod",
        "core": "a core switch; `core0` is the first above every spine",
    },
    cells=lambda instance: link_cells(instance.switches, SIZE),
    values=lambda instance, plan, _: link_traffic(instance.view, plan)[instance.switches.working],
    only_upper_limits=True,
    refuses=_refuses_traffic,
    narrowed=lambda instance, constraint: on_fabric(TRAFFIC, instance, constraint),
)
QUANTITIES = (
    UTILISATION,
    TRAFFIC,
    PlanQuantity(
        name="share",
        meaning="On a graph, the fraction of a flow that takes a directed link, such as `50 %`.",
        columns={
            "flow": "a flow's `name`; demands and unnamed flows are `flow0`, `flow1` and so on",
            "source": "the node at which the flow starts",
            "target": "the node at which it ends",
            **_LINK_COLUMNS,
        },
        cells=_share_cells,
        values=_shares,
        only_upper_limits=True,
        refuses=_refuses_shares,
    ),
)
