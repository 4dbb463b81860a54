"""Writes the queue pairs of a plan: `qp-table`, `source-routes`, `source-ports`, `hccl-ports`."""

import binascii
import math
import struct
from collections import defaultdict
from collections.abc import Callable, Iterable
from fractions import Fraction
from ipaddress import ip_address
from pathlib import Path

import numpy as np

from planner.formats.accounting import note
from planner.formats.csv_file import write_csv
from planner.formats.flow_splitting.plans.addresses import Address, addressed_names, read_addresses
from planner.formats.flow_splitting.plans.probes import PORTS, Pair, Probes
from planner.formats.flow_splitting.plans.rows import PartRow, queue_pairs, size_column
from planner.formats.options import MissingOptionError, Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Step
from planner.results.result import Result

HCCL_PORTS, HCCL_LINES = 32, 131_072
Cells = Callable[[PartRow], Iterable[object]]


def write_qp_table(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `qp-table`; lanes count the parallel links between a leaf and a spine."""
    fabric = instance.view.fabric
    is_fabric = fabric is not None and not fabric.is_tiered
    rows, base = queue_pairs(instance, result.plan), _port_base(instance, options)
    head = ["leaf", "spine", "target_leaf"] if is_fabric else ["path"]
    head += ["up_lane", "down_lane"] if fabric else []
    head += ["udp_source_port"] if base is not None else []

    def cells(row: PartRow) -> tuple[object, ...]:
        path = row.path if is_fabric else (">".join(row.path),)
        port = () if base is None else (base + row.path_number,)
        return *path, *(row.lanes if fabric else ()), *port

    rows = (row._replace(size=int(row.size)) if row.size % 1 == 0 else row for row in rows)
    return _write(path, instance, rows, head, cells)


def write_source_routes(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `source-routes`; a choice that a path does not come to is 0.

    `path_id` has the core in its high and the uplink in its low byte, as Ethereal packs them
    (arXiv 2407.00550); it is empty where one of them needs more.
    """
    fabric = instance.view.fabric
    if fabric is None:
        raise CapabilityError("a graph has no numbered ports; `qp-table` lists its paths")
    rows = queue_pairs(instance, result.plan)
    planes = 1 if fabric.port is None else fabric.lanes
    nics = len(instance.topology.host_names())

    def cells(row: PartRow) -> tuple[object, ...]:
        uplink, port = divmod(row.path_number, planes)
        if instance.view.is_striped:
            port = max(row.nics[0], 0) // nics
        packed = row.core << 8 | uplink if max(row.core, uplink) < 256 else None
        return ">".join(row.path), port, uplink, row.core, row.lanes[1], packed

    head = ("segments", "nic_port", "uplink", "core", "down_lane", "path_id")
    return _write(path, instance, rows, head, cells)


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
    return bool(min(traffic.source_host.min(), traffic.target_host.min()) >= 0)


def write_source_ports(
    result: Result, instance: FlowSplitting, path: Path, options: Options
) -> list[Path]:
    """Write `source-ports`, or the probes that it needs."""
    rows = list(host_queue_pairs(result, instance))
    if options.flag("probe") or "observations" in options:
        for name in filter(options.__contains__, ("hash", "seed", "rotate")):
            raise options.refuse(name, "probed paths need no hash function", "Omit the option.")
        probes = Probes(instance, options, [(row.nics, row.route) for row in rows])
        if options.flag("probe"):
            return probes.write_form(path)
        address, ports = probes.address, iter(probes.select_ports())
    else:
        used = {host for row in rows for host in row.nics}
        address = {host: ip_address(0x0A000001 + host) for host in used}
        if "addresses" in options:
            names = addressed_names(options, Labels(instance).hosts, instance.topology.host_names())
            given = read_addresses(options, names, {host % len(names) for host in used})
            address = {host: given[host % len(names)] for host in used}
        ports = iter(_crc_ports(instance, rows, address, options))
        assumed = "The CRC is" if "addresses" in options else "The CRC and the addresses are"
        note(f"{assumed} assumed, so these ports suit simulators only; see the option `probe`.")

    def cells(row: PartRow) -> tuple[object, ...]:
        return *(address[host] for host in row.nics), next(ports), ">".join(row.path)

    head = ("source_ip", "target_ip", "udp_source_port", "path")
    return _write(path, instance, rows, head, cells)


def write_hccl(result: Result, instance: FlowSplitting, path: Path, options: Options) -> list[Path]:
    """Write `MultiQpSrcPort.cfg`, or the probes that it needs."""
    probes = Probes(instance, options, _hccl_subflows(host_queue_pairs(result, instance)))
    if any(address.version == 6 for address in probes.address.values()):
        raise options.refuse("addresses", "HCCL 8.5 reads no IPv6", "Give IPv4 addresses.")
    if options.flag("probe"):
        return probes.write_form(path)
    ports = defaultdict[tuple[Address, Address], list[str]](list)
    for ((source, target), _), port in zip(probes.subflows, probes.select_ports(), strict=True):
        ports[probes.address[source], probes.address[target]].append(str(port))
    # A direction without traffic needs as many ports as the other, but any will do.
    lines = {(target, source): own for (source, target), own in ports.items()} | ports
    note("Set HCCL_RDMA_QP_PORT_CONFIG_PATH to the folder of this file, as `MultiQpSrcPort.cfg`.")
    note("HCCL uses fewer ports for transfers below HCCL_MULTI_QP_THRESHOLD (512 KB) per port.")
    return write_file(path, "".join(f"{a},{b}={','.join(own)}\n" for (a, b), own in lines.items()))


def _hccl_subflows(rows: Iterable[PartRow]) -> list[tuple[Pair, int]]:
    """Return the pair and route of each port; HCCL splits every transfer equally over them."""
    loads = defaultdict[tuple[Pair, int], dict[int, float]](lambda: defaultdict(float))
    lines = set[Pair]()
    for row in rows:
        loads[row.nics, row.step][row.route] += row.size
        lines |= {row.nics, row.nics[::-1]}
        if len(lines) > HCCL_LINES:
            raise CapabilityError(f"HCCL reads at most {HCCL_LINES:,} pairs of addresses")
    shares, subflows = dict[Pair, dict[int, Fraction]](), []
    for (pair, _), load in loads.items():
        total = sum(load.values())
        share = {route: Fraction(load[route] / total).limit_denominator(1000) for route in load}
        if shares.setdefault(pair, share) != share:
            message = "HCCL keeps the ports of a pair in all steps, but this plan changes its paths"
            raise CapabilityError(f"{message}. Solve with `--set workload.routes=per_target`")
    for pair, share in shares.items():
        # HCCL refuses a connection whose two ends have different numbers of ports.
        both_ways = (*share.values(), *shares.get(pair[::-1], {}).values())
        if (count := math.lcm(*(part.denominator for part in both_ways))) > HCCL_PORTS:
            fix = "Solve with `--set workload.splitting=equal`, or `workload.routes=per_target`"
            raise CapabilityError(f"HCCL needs at most {HCCL_PORTS} equal subflows a pair. {fix}")
        subflows += [(pair, route) for route in share for _ in range(int(share[route] * count))]
    return subflows


def _write(
    path: Path, instance: FlowSplitting, rows: Iterable[PartRow], head: Iterable[str], cells: Cells
) -> list[Path]:
    """Write the columns that all three tables begin with, then `head` with `cells`."""
    first = ("step", "flow", "name", "qp", size_column(instance), "source", "target")
    return write_csv(path, (*first, *head), ((*row[: len(first)], *cells(row)) for row in rows))


def _port_base(instance: FlowSplitting, options: Options) -> int | None:
    if "udp_base" not in options:
        return None
    fabric = instance.view.fabric
    if instance.is_infiniband:
        raise options.refuse("udp_base", "InfiniBand has no UDP ports", "Omit the option.")
    if fabric is None or fabric.is_tiered:
        message = "on a graph, a fat-tree or planes, an uplink does not identify a path"
        raise options.refuse("udp_base", message, "Omit the option, or export `source-ports`.")
    return options.whole("udp_base", 0, least=1, most=65_536 - fabric.spines * fabric.lanes)


def _crc_ports(
    instance: FlowSplitting, rows: list[PartRow], address: dict[int, Address], options: Options
) -> list[int]:
    """Return the first port that an assumed CRC hashes onto each path.

    The key is source address, target address, protocol 17, source port and port 4791 of RoCEv2, in
    network order. A switch takes the hash modulo the number of its next hops towards the target.
    CRCs are affine, so one table of ports serves all addresses (Zhang et al., USENIX ATC 2021,
    "Hashing linearity enables relative path control in data centers").
    """
    fabric = instance.view.fabric
    assert fabric is not None
    bits = int(options.choice("hash", ("crc32", "crc16"), "crc32")[3:])
    crc = binascii.crc32 if bits == 32 else binascii.crc_hqx
    seed = options.whole("seed", 0, least=0, most=2**bits - 1)
    rotate = options.whole("rotate", 6, least=0, most=bits - 1)
    effect = np.array([crc(struct.pack("!HH", port, 0), 0) ^ crc(bytes(4), 0) for port in PORTS])
    steps, ports = [Routes(fabric, step.flows) for step in instance.view.steps], []
    for row in rows:
        routes, (spine, up) = steps[row.step], divmod(row.path_number, fabric.lanes)
        works = (
            routes.width(np.array([row.flow]), np.arange(routes.count).reshape(routes.shape)) > 0
        )
        uplinks = np.asarray(works.any(axis=(2, 3)))
        hops = [
            (uplinks.T.ravel(), row.path_number) if fabric.port is None else (uplinks[up], spine),
            (works[up, spine].any(axis=1), row.core),
            (works[up, spine, row.core], row.lanes[1] % routes.shape[3]),
        ]
        ends = b"".join(address[host].packed for host in row.nics)
        value = crc(ends + struct.pack("!BHH", 17, 0, 4791), seed)
        for tried in (8 * routes.count, len(PORTS)):
            hashes = effect[:tried] ^ value
            suits = hashes >= 0
            for choices, wanted in hops if len(row.path) > 1 else ():
                chosen = hashes % max(1, choices.sum())
                suits &= choices[wanted] & (chosen == choices[:wanted].sum())
                hashes = hashes >> rotate | (hashes % 2**rotate) << (bits - rotate)
            if suits.any():
                break
        else:
            message = f"under this hash no port leads from {row.source} along {'>'.join(row.path)}"
            raise MissingOptionError(f"{message}; use the option `rotate` to hash other bits")
        ports.append(PORTS[int(suits.argmax())])
    return ports
