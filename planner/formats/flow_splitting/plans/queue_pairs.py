"""Writes the queue pairs of a plan as `qp-table`, `source-routes` and `source-ports`."""

# Each subflow is one RDMA queue pair, and one row. The tables have the same first columns, up to
# `target`, and then say in different ways how to steer the subflow. For example, in `qp-table`:
#
#     step,flow,name,qp,bytes,source,target,leaf,spine,target_leaf,up_lane,down_lane
#     0,0,,0,500000,host0,host4,leaf0,spine0,leaf1,0,0
#
# With planes, the lane columns give the plane. `row.nics` has the numbers of the sending and the
# receiving host, or -1 for none.

from collections.abc import Callable, Iterable
from ipaddress import IPv4Address
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.csv_file import write_csv
from planner.formats.flow_splitting.plans.addresses import Address, addressed_names, read_addresses
from planner.formats.flow_splitting.plans.crc_ports import crc_ports
from planner.formats.flow_splitting.plans.probes import Probes
from planner.formats.flow_splitting.plans.rows import (
    PartRow,
    has_parallel_links,
    queue_pairs,
    size_column,
)
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Step
from planner.models.topologies.fabrics.arrays import Fabric
from planner.results.result import Result

FIRST_ASSUMED_ADDRESS = IPv4Address("10.0.0.1")
"""Without the option `addresses`, the hosts have consecutive addresses from this one."""
UDP_PORT_COUNT = 65_536


def write_qp_table(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `qp-table`, with the switches and lanes of each queue pair."""
    fabric = instance.view.fabric  # `None` on a general graph.
    is_plain_leaf_spine = fabric is not None and not fabric.has_cores_or_planes
    rows = queue_pairs(instance, result.plan)
    base_port = _base_port(instance, options)

    columns = ["leaf", "spine", "target_leaf"] if is_plain_leaf_spine else ["path"]
    if fabric is not None:
        columns += ["up_lane", "down_lane", *_core_lane_columns(fabric)]
    elif has_parallel_links(instance):
        columns.append("lanes")
    if base_port is not None:
        columns.append("udp_source_port")

    def cells(row: PartRow) -> list[object]:
        values: list[object] = [*row.path] if is_plain_leaf_spine else [">".join(row.path)]
        if fabric is not None:
            values += [*row.lanes, *_core_lane_cells(fabric, row)]
        elif "lanes" in columns:
            values.append(">".join(map(str, row.lanes)))
        if base_port is not None:
            # `path_number` is the index of the leaf's uplink.
            values.append(base_port + row.path_number)
        return values

    # Write a size of 3.0 as `3`.
    rows = (row._replace(size=int(row.size)) if row.size % 1 == 0 else row for row in rows)
    return _write_table(path, instance, rows, columns, cells)


def _core_lane_columns(fabric: Fabric) -> tuple[str, ...]:
    """Return the columns that a table has only if the core has parallel links."""
    return ("core_up_lane", "core_down_lane") if fabric.core_lanes > 1 else ()


def _core_lane_cells(fabric: Fabric, row: PartRow) -> tuple[int, ...]:
    return row.core_lanes if fabric.core_lanes > 1 else ()


def _base_port(instance: FlowSplitting, options: Options) -> int | None:
    """Return the option `udp_base`, the source port that selects the first uplink, if given."""
    if "udp_base" not in options:
        return None

    fabric = instance.view.fabric
    if instance.is_infiniband:
        raise options.refuse("udp_base", "InfiniBand has no UDP ports", "Omit the option.")
    if fabric is None or fabric.has_cores_or_planes:
        message = "on a graph, a fat-tree or planes, an uplink does not identify a path"
        raise options.refuse("udp_base", message, "Omit the option, or export `source-ports`.")

    uplinks = fabric.spines * fabric.lanes
    return options.whole("udp_base", 0, least=1, most=UDP_PORT_COUNT - uplinks)


def write_source_routes(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `source-routes`; a choice that a path skips, such as the core within a pod, is 0.

    `path_id` has the spine's uplink in its high and the leaf's in its low byte, as Ethereal packs
    them (arXiv 2407.00550); it is empty where one of them needs more.
    """
    fabric = instance.view.fabric
    if fabric is None:
        raise CapabilityError("a graph has no numbered ports; `qp-table` lists its paths")
    rows = queue_pairs(instance, result.plan)
    has_planes = fabric.port is not None
    nic_count = len(instance.topology.host_names())

    def cells(row: PartRow) -> tuple[object, ...]:
        if has_planes:
            uplink, nic_port = divmod(row.path_number, fabric.lanes)
        else:
            uplink, nic_port = row.path_number, 0
        if instance.view.is_striped:
            # Each port counts as a host: with 8 NICs, host 11 is port 1 of NIC 3.
            sender, _ = row.nics
            nic_port = max(sender, 0) // nic_count

        path_id = None
        core_up_lane, _ = row.core_lanes
        spine_uplink = row.core * fabric.core_lanes + core_up_lane
        if max(spine_uplink, uplink) < 256:
            path_id = (spine_uplink << 8) | uplink
        _, down_lane = row.lanes
        choices = (nic_port, uplink, row.core, down_lane, path_id, *_core_lane_cells(fabric, row))
        return ">".join(row.path), *choices

    columns = ("segments", "nic_port", "uplink", "core", "down_lane", "path_id")
    return _write_table(path, instance, rows, columns + _core_lane_columns(fabric), cells)


def host_queue_pairs(result: Result, instance: FlowSplitting) -> Iterable[PartRow]:
    """Return the queue pairs; raises `CapabilityError` unless all join hosts over Ethernet."""
    if instance.is_infiniband:
        raise CapabilityError("InfiniBand has no UDP ports; plan a `rank_placement` instead")
    if instance.view.fabric is None or not all(map(_joins_hosts, instance.view.steps)):
        raise CapabilityError("source ports apply only to flows between the hosts of a fabric")
    return queue_pairs(instance, result.plan)


def _joins_hosts(step: Step) -> bool:
    """Return whether all flows of a step start and end at hosts, and none at a leaf as a whole."""
    traffic = step.traffic
    if isinstance(traffic, AllPairs):  # Its ranks are hosts, and its flows may be too many to list.
        return True
    # A flow that starts or ends at a leaf has the host -1 there.
    return bool(min(traffic.source_host.min(), traffic.target_host.min()) >= 0)


def write_source_ports(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `source-ports`, or the probes that it needs."""
    rows = list(host_queue_pairs(result, instance))
    # The switches hash a UDP source port to a path. Ports for the planned paths are either
    # observed, or computed from an assumed CRC hash. To observe them, `probe` writes a form of
    # ports to try, which the user fills in and gives back as `observations`.
    if options.flag("probe") or "observations" in options:
        for name in ("hash", "seed", "rotate"):
            if name in options:
                raise options.refuse(name, "probed paths need no hash function", "Omit the option.")
        probes = Probes(instance, options, [(row.nics, row.route) for row in rows])
        if options.flag("probe"):
            return probes.write_form(path)
        address = probes.address
        ports = probes.select_ports()
    else:
        address = _given_or_assumed_addresses(instance, rows, options)
        ports = crc_ports(instance, rows, address, options)
        assumed = "The CRC is" if "addresses" in options else "The CRC and the addresses are"
        note(f"{assumed} assumed, so these ports suit simulators only; see the option `probe`.")

    remaining_ports = iter(ports)  # One for each row, in order.
    address_text = {host: str(each) for host, each in address.items()}

    def cells(row: PartRow) -> tuple[object, ...]:
        sender, receiver = row.nics
        path = ">".join(row.path)
        return address_text[sender], address_text[receiver], next(remaining_ports), path

    columns = ("source_ip", "target_ip", "udp_source_port", "path")
    return _write_table(path, instance, rows, columns, cells)


def _given_or_assumed_addresses(
    instance: FlowSplitting, rows: list[PartRow], options: Options
) -> dict[int, Address]:
    """Return address[host] for the hosts that send or receive."""
    hosts = {host for row in rows for host in row.nics}
    if "addresses" not in options:
        return {host: FIRST_ASSUMED_ADDRESS + host for host in hosts}

    # The user gives addresses to ports or to NICs. With 8 NICs, the ports 3 and 11 are on NIC 3.
    names = addressed_names(options, Labels(instance).hosts, instance.topology.host_names())
    needed = {host % len(names) for host in hosts}
    address_of_name = read_addresses(options, instance.topology, names, needed)
    return {host: address_of_name[host % len(names)] for host in hosts}


def _write_table(
    path: Path,
    instance: FlowSplitting,
    rows: Iterable[PartRow],
    columns: Iterable[str],
    cells: Callable[[PartRow], Iterable[object]],
) -> list[Path]:
    """Write the columns that all three tables begin with, and then `columns` with their `cells`."""
    header = ("step", "flow", "name", "qp", size_column(instance), "source", "target", *columns)
    lines = (
        (row.step, row.flow, row.name, row.part, row.size, row.source, row.target, *cells(row))
        for row in rows
    )
    return write_csv(path, header, lines)
