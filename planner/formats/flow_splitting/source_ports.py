"""For each queue pair, a UDP source port that ECMP hashes onto its planned path.

The key is source address, target address, protocol 17, source port and port 4791 of RoCEv2, in
network order. A switch takes the hash modulo the number of its next hops that lead to the target,
in the order of their numbers. CRCs are affine, so one table of ports serves all addresses (Zhang et
al., USENIX ATC 2021).
"""

import binascii
import struct
from collections.abc import Iterable
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import MissingOptionError, Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.formats.flow_splitting.plans.rows import PartRow
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.models.topologies.fabrics.arrays import Fabric
    from planner.results.result import Result

FORMAT = Format(
    name="source-ports",
    summary=(
        "The UDP source port that steers each queue pair onto its path under a given ECMP hash."
    ),
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.source_ports:write",
    check="planner.formats.flow_splitting.source_ports:host_queue_pairs",
    options={
        "hash": "`crc32` (IEEE 802.3, the default) or `crc16` (CCITT, polynomial 0x1021)",
        "seed": "initial value of the CRC (default: 0)",
        "rotate": (
            "bits by which the hash is rotated right to select the core switch; twice as many "
            "select the downlink to the leaf (default: 6)"
        ),
        "addresses": (
            "file with a host and its IP address on each line (default: consecutive from 10.0.0.1)"
        ),
    },
)


def host_queue_pairs(
    result: "Result", instance: "FlowSplitting"
) -> "tuple[Fabric, Iterable[PartRow]]":
    """Return the fabric and the queue pairs; raises `CapabilityError` unless all join hosts."""
    from planner.formats.flow_splitting.plans.rows import queue_pairs

    view = instance.view
    rows = queue_pairs(instance, result.plan)
    if view.fabric is None or any(
        min(s.flows.source_host.min(), s.flows.target_host.min()) < 0 for s in view.steps
    ):
        raise CapabilityError("source ports apply only to flows between the hosts of a fabric")
    return view.fabric, rows


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the table; raises `CapabilityError` where no port from 49152 on leads along a path."""
    import numpy as np

    from planner.formats.flow_splitting.plans.addresses import read_addresses
    from planner.formats.flow_splitting.plans.rows import size_column
    from planner.models.flow_splitting.routes import Routes

    view = instance.view
    fabric, rows = host_queue_pairs(result, instance)
    bits = int(options.choice("hash", ("crc32", "crc16"), "crc32")[3:])
    crc = binascii.crc32 if bits == 32 else binascii.crc_hqx
    seed = options.whole("seed", 0, least=0, most=2**bits - 1)
    rotate = options.whole("rotate", 6, least=0, most=bits - 1)
    hosts = instance.topology.host_names()
    address = {host: ip_address(0x0A000001 + host) for host in range(len(hosts))}
    if "addresses" in options:
        used = np.concatenate([nic for step in view.steps for nic in step.flows.nics])
        address = read_addresses(options, hosts, used[used >= 0].tolist())
    ports = range(49_152, 65_536)
    effect = np.array([crc(struct.pack("!HH", port, 0), 0) ^ crc(bytes(4), 0) for port in ports])
    steps, lines = [Routes(fabric, step.flows) for step in view.steps], []
    for row in rows:
        routes, (spine, up) = steps[row.step], divmod(row.path_number, fabric.lanes)
        ends = [address[int(nic[row.flow])] for nic in routes.flows.nics]
        works = (routes.width(np.array([row.flow]), np.arange(routes.count)) > 0).reshape(
            routes.shape
        )
        uplinks = np.asarray(works.any(axis=(2, 3)))
        hops = [
            (uplinks.T.ravel(), row.path_number) if fabric.port is None else (uplinks[up], spine),
            (works[up, spine].any(axis=1), row.core),
            (works[up, spine, row.core], row.lanes[1] % routes.shape[3]),
        ]
        value = crc(ends[0].packed + ends[1].packed + struct.pack("!BHH", 17, 0, 4791), seed)
        for tried in (8 * routes.count, len(ports)):
            hashes = effect[:tried] ^ value
            suits = hashes >= 0
            for choices, wanted in hops if len(row.path) > 1 else ():
                suits &= choices[wanted] & (
                    hashes % max(1, choices.sum()) == choices[:wanted].sum()
                )
                hashes = hashes >> rotate | (hashes % 2**rotate) << (bits - rotate)
            if suits.any():
                break
        else:
            message = f"under this hash no port leads from {row.source} along {'>'.join(row.path)}"
            raise MissingOptionError(f"{message}; use the option `rotate` to hash other bits")
        lines.append((*row[:7], *ends, ports[int(suits.argmax())], ">".join(row.path)))
    head = ("step", "flow", "name", "qp", size_column(instance), "source", "target")
    return write_csv(path, (*head, "source_ip", "target_ip", "udp_source_port", "path"), lines)
