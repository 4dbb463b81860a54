"""Turns the cables of a real fabric into a cluster description or an instance, with a report.

1. The devices are named and numbered. Each port of a server becomes one *host*.
2. The cabling is checked, and the findings form the header of the imported file.
3. The wiring becomes a leaf-spine fabric, a fat-tree or else a graph, with any forwarding tables.
4. With the option `workload` or `problem`, traffic is added to make an instance. Otherwise the
   servers are grouped into the pools of a cluster description.
"""

import logging
import shlex
from collections.abc import Callable, Sequence
from fractions import Fraction
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.fabrics import outputs
from planner.formats.fabrics.checks import check_fabric
from planner.formats.fabrics.default_workload import CHOICES as COLLECTIVES
from planner.formats.fabrics.default_workload import OPTIONS, default_workload
from planner.formats.fabrics.general import shape_of
from planner.formats.fabrics.gpu_nodes import (
    gpu_node_groups,
    pool_fields,
    refuse_ambiguous_ports,
    report_guess,
)
from planner.formats.fabrics.inventory import Inventory
from planner.formats.fabrics.links import RATES, Link, last_line
from planner.formats.fabrics.numbering import take_inventory
from planner.formats.fabrics.report import Finding, summary
from planner.formats.fabrics.side_networks import side_switches
from planner.formats.fabrics.table_dump import LARGEST_TABLES
from planner.formats.fabrics.tables import read_tables
from planner.formats.fabrics.tiers import Switches
from planner.formats.fabrics.wiring import Shape
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.flow_splitting.network.traffic import LISTABLE
from planner.models.topologies.fabrics.servers import usual_ports

PROBLEMS = ("flow_splitting", "rank_placement")

FABRIC_OPTIONS = {
    "workload": (
        "write an instance with this traffic: training, or a collective with one rank per port "
        "of the GPU nodes: all_to_all, ring, halving_doubling, direct or auto (default: write a "
        "cluster description)"
    ),
    "size": OPTIONS["size"],
    "exclude": "switches, servers or ports to leave out, such as oob*,storage*,mlx5_8",
    **outputs.TRAINING_OPTIONS,
    "problem": "flow_splitting or rank_placement (default workload: training)",
    **outputs.CLUSTER_OPTIONS,
}
INFINIBAND_OPTIONS = {
    "tables": (
        "the file with the forwarding tables, from dump_fts, ibroute or OpenSM; plain, .gz or .xz, "
        f"up to {LARGEST_TABLES // 2**20} MiB unpacked"
    ),
    **FABRIC_OPTIONS,
}

log = logging.getLogger(__name__)


def fabric_data(
    file: Source,
    cables: Sequence[Link],
    options: Options,
    *,
    doubts: Sequence[Finding] = (),
    rate_of: Callable[[str], Fraction] = RATES.__getitem__,
    protocol: str = "ib",
) -> InstanceData:
    """Return a cluster description or an instance, with the report on the cabling as its header.

    Parameters
    ----------
    file, cables
        The dump, and each of its cables once.
    options
        `FABRIC_OPTIONS` or `INFINIBAND_OPTIONS`.
    doubts
        What the reader of the file has found; findings without items are ignored.
    rate_of
        Gives the bit/s of a link's `speed`.
    protocol
        `ib` or `roce`. In a cluster description, it is also the name of the fabric.
    """
    workload = _workload(options)
    fabric = take_inventory(cables, rate_of, options)
    if not fabric.wiring.hosts:  # The wiring is the graph of switches and hosts.
        fix = "Check that the file is complete, and the options; for Ethernet, set `switches`."
        file.stop(
            "import-unsupported", "no server is cabled to a switch", fix, line=last_line(file)
        )

    findings = [*doubts, *check_fabric(fabric)]
    origin = {"name": file.path.stem, "source": file.name}
    routing = {}
    has_detours = False
    why_no_fat_tree = _why_too_large_for_fat_tree(fabric, workload)
    if "tables" in options:
        path = Path(options.text("tables", ""))
        tables = read_tables(path, fabric)
        routing["forwarding"] = tables.forwarding
        # A detour crosses more than one switch between two leaves, which only a graph can express.
        has_detours = tables.has_detours
        why_no_fat_tree = "forwarding tables on three tiers may take detours"
        findings += tables.findings
        origin["source"] += f", {path.name}"

    shape = shape_of(fabric.wiring, has_detours=has_detours, why_no_fat_tree=why_no_fat_tree)
    topology = {**shape.topology, **routing, **_rail_fields(fabric, workload)}
    topology |= _protocol_fields(fabric, shape, protocol)

    header = _report(fabric, shape, findings)
    if workload is None:
        pools, comment = pool_fields(fabric, options, protocol)
        fields = origin | {"fabrics": {protocol: topology}}
        return outputs.cluster_data(
            options, pools, fields, header=header, comments={"pools": comment}
        )

    note(
        "NICs and links are assumed to carry 100 % of their rate. A cluster description, imported "
        "without `workload` and `problem`, has a NIC `efficiency` of 90 % by default."
    )
    if workload == "training":
        traffic, comment = _training(fabric, options)
    else:
        traffic, comment = _collective(fabric, shape, options)
    values = {
        "problem": options.choice("problem", PROBLEMS, default="flow_splitting"),
        "schema_version": 2,
        **origin,
        "topology": topology,
        "workload": traffic,
    }
    return InstanceData(values, header=header, comments={"workload": comment})


def _workload(options: Options) -> str | None:
    """Return `training`, the name of a collective, or `None` for a cluster description."""
    workload = None
    if "workload" in options or "problem" in options:
        workload = options.choice("workload", (*COLLECTIVES, "training"), "training")
    _refuse_inapplicable_options(options, workload)
    return workload


def _refuse_inapplicable_options(options: Options, workload: str | None) -> None:
    """Raise `InputError` if the user gave an option that belongs to another kind of output."""
    if workload != "training":
        if options.text("problem", "") == "rank_placement":
            outputs.refuse_unused(options, ["problem"], "with `workload=training`")
        outputs.refuse_unused(options, outputs.JOB_OPTIONS, "with `workload=training`")
    if workload not in COLLECTIVES:
        outputs.refuse_unused(options, ["size"], "with a collective as `workload`")
    if workload is not None:
        outputs.refuse_unused(options, outputs.CLUSTER_OPTIONS, "without `workload` and `problem`")


def _report(fabric: Inventory, shape: Shape, findings: Sequence[Finding]) -> list[str]:
    """Log the report briefly, and return it in full as the lines of the file's header."""
    counts = summary(fabric)
    log.warning("%s", counts)
    header = [counts, *shape.notes]
    for finding in findings:
        if finding.items:  # The devices or cables concerned; a check that passes has none.
            log.warning("warning: %s", finding.brief())
            header += ["", *finding.full()]

    suspects = side_switches(fabric)
    if suspects:
        note(
            "A management, storage or front-end network seems to be included, and would carry GPU "
            f"traffic. Leave it out with the option `exclude={shlex.quote(','.join(suspects))}`."
        )
    return header


def _protocol_fields(fabric: Inventory, shape: Shape, protocol: str) -> dict[str, object]:
    """Return `protocol` for InfiniBand, and the ports' names for an Ethernet Clos fabric."""
    if protocol == "ib":
        return {"protocol": protocol}
    if shape.topology["kind"] != "graph" and (interfaces := fabric.interfaces()):
        return {"interfaces": interfaces}
    return {}


def _rail_fields(fabric: Inventory, workload: str | None) -> dict[str, object]:
    """Return the topology's fields `servers` and `rails` if the fabric is rail-optimised.

    With `rails`, traffic moves to its target's rail within the sending server, as NCCL's PXN does.
    """
    if workload == "training":  # A training job's traffic never changes rails.
        return {}

    if not _is_rail_optimised(fabric):
        return {}

    if _has_too_many_flows(fabric, workload):
        note("NCCL's PXN is not modelled for so many ranks; select up to 2,000 with `hosts`.")
        return {}

    leaves_of = fabric.server_switches()  # For each server, the leaf of each of its ports.
    port_names = fabric.wiring.server_field()["servers"]
    by_first_leaf = sorted(port_names, key=lambda server: min(leaves_of[server]))
    servers = {server: port_names[server] for server in by_first_leaf}
    return {"servers": servers, "rails": {"count": usual_ports(fabric.wiring.servers)}}


def _has_too_many_flows(fabric: Inventory, workload: str | None) -> bool:
    """Return whether the flows cannot be listed one by one, as `rails` and a fat-tree need."""
    servers = fabric.wiring.servers
    ranks = sum(len(servers[server]) for server in fabric.selected or servers)
    has_flow_per_pair = workload in ("all_to_all", "direct")
    return has_flow_per_pair and ranks * (ranks - 1) > LISTABLE


def _why_too_large_for_fat_tree(fabric: Inventory, workload: str | None) -> str:
    """Return why a fat-tree could refuse traffic that a graph accepts; empty if it cannot."""
    reason = "that kind holds flows between all pairs of at most 2,000 ranks"
    if _has_too_many_flows(fabric, workload):
        return reason

    # Unless the user names the traffic, it comes later. With `rails`, a graph has the same limit.
    may_get_all_to_all = workload in (None, "auto") and not _is_rail_optimised(fabric)
    if may_get_all_to_all and _has_too_many_flows(fabric, "all_to_all"):
        return f"{reason}; name other traffic in the option `workload`"
    return ""


def _is_rail_optimised(fabric: Inventory) -> bool:
    """Return whether most servers with the usual number of ports are attached to several leaves."""
    ports_per_server = usual_ports(fabric.wiring.servers)
    leaves_of = fabric.server_switches()
    complete = [leaves for leaves in leaves_of.values() if len(leaves) == ports_per_server]
    on_several_leaves = [leaves for leaves in complete if len(set(leaves)) > 1]
    return len(on_several_leaves) > len(complete) / 2


def _training(fabric: Inventory, options: Options) -> tuple[dict[str, object], str]:
    """Return a training job on the selected servers or the main GPU nodes, and its comment."""
    if fabric.selected:
        return outputs.training_workload(options, fabric.selected), ""
    # GPU nodes are grouped by the number and rate of their ports, the group with most ports first.
    largest_group = gpu_node_groups(fabric, options)[0].servers
    return outputs.training_workload(options, largest_group), report_guess(fabric, largest_group)


def _collective(fabric: Inventory, shape: Shape, options: Options) -> tuple[dict[str, object], str]:
    """Return a collective with one rank per port of the GPU nodes, and its comment."""
    wiring = fabric.wiring
    servers, guess_comment = _collective_servers(fabric, options)
    if not _share_a_component(fabric, servers or list(wiring.servers)):
        log.warning(
            "warning: the ranks are in parts that are not connected, so the collective is "
            "infeasible. Keep one part: servers with `hosts`, or one plane's ports with `exclude`."
        )

    has_multi_nic_servers = any(len(ports) > 1 for ports in wiring.servers.values())

    # Without a list of ranks, all hosts take part, leaf by leaf. The partners in halving-doubling
    # depend on this order, so it gets a list that keeps each server's ports together.
    is_halving_doubling = options.text("workload", "") == "halving_doubling"
    if not servers and has_multi_nic_servers and is_halving_doubling:
        servers = list(wiring.servers)

    ranks = [wiring.names[host] for server in servers for host in wiring.servers[server]]
    workload, comment = default_workload(shape, options, ranks, prefers_ring=has_multi_nic_servers)
    return workload, comment + guess_comment


def _collective_servers(fabric: Inventory, options: Options) -> tuple[list[str], str]:
    """Return the servers to which a collective is restricted, and a comment if they are guessed.

    These are the user's selection, or else the likely GPU nodes. An empty list means that there is
    no restriction.
    """
    if fabric.selected:
        return list(fabric.selected), ""

    servers = fabric.wiring.servers
    gpu_nodes: set[str] = set()
    if len(fabric.unnamed) < len(fabric.wiring.hosts) / 2:  # The guess needs the servers' names.
        gpu_nodes = {name for group in gpu_node_groups(fabric, options) for name in group.servers}

    if len(gpu_nodes) < 2:
        refuse_ambiguous_ports(fabric, options)
        return [], ""
    if len(gpu_nodes) == len(servers):
        return [], ""
    guessed = [name for name in servers if name in gpu_nodes]
    return guessed, f" {report_guess(fabric, guessed)}"


def _share_a_component(fabric: Inventory, servers: Sequence[str]) -> bool:
    """Return whether some connected component of the switches reaches all these servers.

    One is enough, so rails that are not connected to each other are no obstacle.
    """
    switches_of = fabric.server_switches()
    for component in Switches(fabric.wiring).components():
        members = set(component)
        if all(members.intersection(switches_of[server]) for server in servers):
            return True
    return False
