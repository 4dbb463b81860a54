"""Validation of `workload.training`: the servers of a job, its groups and its size.

A job's nodes form equal pipeline stages, and exchange traffic in phases. In a phase, each group of
nodes within a stage runs a ring or an all-to-all.

A *server* is a machine of the topology, and a *node* is a server at a position in the job, counted
from 0. Beside the standard phases, the user may add some as groups (`traffic.other`), or flow by
flow between positions (`traffic.flows`).
"""

from collections.abc import Iterator, Mapping, Sized
from typing import NamedTuple

from planner.models.base.errors import Issue
from planner.models.base.readable import counted
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import job_servers, server_ports, usual_ports
from planner.models.topologies.fabrics.validation.links import Loc
from planner.models.topologies.naming import Naming, unknown_node
from planner.models.topologies.training_traffic import StageSizes, TrainingTraffic, phases

INPUT_ERRORS = {
    "training-ports": (
        "The servers of a training job differ in their number of ports.",
        "one server with 3 ports among servers with 4",
        "Leave the odd servers out of `hosts`.",
    ),
    "training-groups": (
        "The stages or groups of a training job do not divide its nodes.",
        "10 nodes with `pipeline: 4`",
        "Change `nodes`, or the size of the group.",
    ),
}

MOST_FLOWS = 4_000_000
"""Flows between ports in one phase."""

_LOC = ("workload", "training")
_PHASES = ("data", "forward", "backward", "experts")
_NAMED = 5
"""Servers or flows with errors that are reported one by one."""
_LISTED = 20
"""Servers that one message lists."""


def check_training(
    traffic: TrainingTraffic, topology: LeafSpine | Graph | Mapping[str, Sized]
) -> Iterator[Issue]:
    """Yield the errors of `workload.training`.

    `topology` is a valid topology, or the ports of each server by its name.
    Each check assumes that the earlier ones have passed.
    """
    servers = topology if isinstance(topology, Mapping) else server_ports(topology)
    if issues := list(_check_servers(traffic, servers)):
        yield from issues
        return

    names = job_servers(servers, traffic)
    nodes = traffic.nodes or len(names)  # By default, the job takes all its servers.
    ports = len(servers[names[0]])  # All these servers have equally many.
    # Between two nodes, each port sends to its counterpart or, with `across_rails`, to all ports.
    port_pairs = ports**2 if traffic.across_rails else ports

    if issues := list(_check_groups(traffic, nodes, port_pairs)):
        yield from issues
    elif issues := list(_check_flows(traffic, nodes)):
        yield from issues[:_NAMED]
    elif not phases(traffic, nodes):
        message = "the job has no traffic between nodes"
        fix = (
            "Give `data_size` with several nodes per stage, `pipeline_size` with `pipeline`, "
            "or `expert_size` with `expert_group`."
        )
        yield Issue(code="workload-empty", loc=_LOC, message=message, fix=fix)


def _check_servers(traffic: TrainingTraffic, servers: Mapping[str, Sized]) -> Iterator[Issue]:
    """Check that the job's servers exist, are distinct and alike, and that there are enough."""
    if not servers:
        message, fix = "a training job needs hosts", "Give the topology `hosts`."
        yield Issue(code="missing-key", loc=("topology", "hosts"), message=message, fix=fix)
        return

    loc = (*_LOC, "hosts")
    names = job_servers(servers, traffic)
    for name in [name for name in names if name not in servers][:_NAMED]:
        yield unknown_node(loc, name, "server", Naming(list(servers), "server"))
    for name in Naming(names, "server").repeated()[:_NAMED]:
        message, fix = f"`{name}` is listed twice", "List each server once."
        yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)

    known = {name: servers[name] for name in names if name in servers}
    usual = usual_ports(known)
    odd = [f"`{name}` has {len(ports)}" for name, ports in known.items() if len(ports) != usual]
    if odd:
        listed = ", ".join(odd[:_LISTED])
        message = f"the job's servers need {counted(usual, 'port')} each, but {listed}"
        if len(odd) > _LISTED:
            message += f", and {len(odd) - _LISTED} more differ"
        fix = "Remove these from `hosts`, or omit `hosts` to use all servers of the usual kind."
        yield Issue(code="training-ports", loc=loc, message=message, fix=fix)

    if (traffic.nodes or 0) > len(names):
        message = f"the job has {traffic.nodes} nodes, but only {counted(len(names), 'server')}"
        fix = f"Give at most {len(names)}, or list more `hosts`."
        yield Issue(code="out-of-range", loc=(*_LOC, "nodes"), message=message, fix=fix)


def _check_flows(traffic: TrainingTraffic, nodes: int) -> Iterator[Issue]:
    """Check the phases that the user lists flow by flow."""
    generated_phases = phases(traffic.model_copy(update={"flows": {}}), nodes)
    taken = {phase.name for phase in generated_phases}

    # `context_ports` limits the ports of the phase `context`, which only the user can add.
    user_phases = {*traffic.flows, *(each.name for each in traffic.other)}
    if traffic.context_ports and "context" not in user_phases:
        message, fix = "no phase is named `context`", "Add it to `other`, or remove this field."
        yield Issue(code="out-of-range", loc=(*_LOC, "context_ports"), message=message, fix=fix)

    for name, flows in traffic.flows.items():
        loc = (*_LOC, "flows", name)
        if name in taken:
            message, fix = f"another phase is named `{name}`", "Rename this phase."
            yield Issue(code="name-repeated", loc=loc, message=message, fix=fix)
        for at, flow in enumerate(flows):
            if flow.source == flow.target or max(flow.source, flow.target) >= nodes:
                message = f"this flow goes from position {flow.source} to {flow.target}"
                fix = f"Give two different positions from 0 to {nodes - 1}."
                yield Issue(code="out-of-range", loc=(*loc, at), message=message, fix=fix)


class _Group(NamedTuple):
    """The groups of nodes of one phase."""

    loc: Loc
    span: int
    """Group size times stride. For example, groups of 2 at stride 3 interleave as (0, 3), (1, 4)
    and (2, 5), and so repeat every 6 positions."""
    partners: int
    """Nodes that each node sends to."""


def _check_groups(traffic: TrainingTraffic, nodes: int, port_pairs: int) -> Iterator[Issue]:
    """Check the stages and the phases; a flow between two nodes is `port_pairs` flows of ports."""
    stages = traffic.pipeline
    stage_nodes, rest = divmod(nodes, stages)
    if rest:
        message = f"{counted(nodes, 'node')} cannot form {stages} equal stages"
        fix = f"Set `nodes` to a multiple of {stages}, or change `pipeline`."
        yield Issue(code="training-groups", loc=(*_LOC, "pipeline"), message=message, fix=fix)
        return

    # Collect the sizes and groups of all phases, and check the names of the user's own.
    sizes: dict[Loc, StageSizes]
    sizes = {(*_LOC, "data_size"): traffic.data_size, (*_LOC, "expert_size"): traffic.expert_size}
    expert_nodes = traffic.expert_group  # They run an all-to-all.
    groups = [_Group((*_LOC, "expert_group"), span=expert_nodes, partners=expert_nodes - 1)]
    names = set(_PHASES)
    for at, other in enumerate(traffic.other):
        loc = (*_LOC, "other", at)
        sizes[(*loc, "size")] = other.size
        partners = 1 if other.pattern == "ring" else other.group - 1
        groups.append(_Group((*loc, "group"), other.group * other.stride, partners))
        if other.name in names:
            message, fix = f"another phase is named `{other.name}`", "Rename this phase."
            yield Issue(code="name-repeated", loc=(*loc, "name"), message=message, fix=fix)
        names.add(other.name)

    for size_loc, size in sizes.items():
        if isinstance(size, tuple) and len(size) != stages:
            message = f"this has {counted(len(size), 'value')} for {counted(stages, 'stage')}"
            fix = "Give one value, or one per stage."
            yield Issue(code="training-groups", loc=size_loc, message=message, fix=fix)

    for group in groups:
        flows = nodes * port_pairs * max(group.partners, 1)
        if stage_nodes % group.span:
            message = f"groups that span {group.span} nodes do not divide a stage of {stage_nodes}"
            fix = f"Set `nodes` to a multiple of {group.span * stages}, or change the group."
            yield Issue(code="training-groups", loc=group.loc, message=message, fix=fix)
        elif flows > MOST_FLOWS:
            message = f"this phase has {flows:,} flows; the limit is {MOST_FLOWS:,}"
            fix = "Use smaller groups or fewer nodes."
            yield Issue(code="out-of-range", loc=group.loc, message=message, fix=fix)
