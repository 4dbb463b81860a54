"""Writes `hccl-ports`: the UDP source ports of each pair of hosts, for Huawei's HCCL."""

# A line has two addresses and their ports:
#
#     10.0.0.1,10.0.1.1=49152,49155,49156
#
# HCCL splits every transfer of a pair equally over its ports, and ECMP hashes each port onto a
# path. A plan that sends 1/3 on one path and 2/3 on another thus needs one port that takes the
# first path, and two that take the second. Probes show which port takes which path. A path is
# identified by its number, the route.

import math
from collections import defaultdict
from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path

from planner.formats.accounting import note
from planner.formats.flow_splitting.plans.addresses import Address
from planner.formats.flow_splitting.plans.probes import Pair, Probes
from planner.formats.flow_splitting.plans.queue_pairs import host_queue_pairs
from planner.formats.flow_splitting.plans.rows import PartRow
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.instance import FlowSplitting
from planner.results.result import Result

HCCL_PORTS = 32
"""Most ports that HCCL reads for one pair."""
HCCL_LINES = 131_072
"""Most lines that HCCL reads."""
MAX_DENOMINATOR = 1000
"""A floating-point share is rounded to a fraction with at most this denominator."""


def write(result: Result, instance: FlowSplitting, path: Path, options: Options) -> list[Path]:
    """Write `MultiQpSrcPort.cfg`, or the probes that it needs."""
    shares = _route_shares(host_queue_pairs(result, instance))
    probes = Probes(instance, options, _equal_subflows(shares))
    if any(address.version == 6 for address in probes.address.values()):
        raise options.refuse("addresses", "HCCL 8.5 reads no IPv6", "Give IPv4 addresses.")
    if options.flag("probe"):
        return probes.write_form(path)

    ports_of: defaultdict[tuple[Address, Address], list[str]] = defaultdict(list)
    for ((source, target), _), port in zip(probes.subflows, probes.select_ports(), strict=True):
        ports_of[probes.address[source], probes.address[target]].append(str(port))

    # A direction without traffic needs as many ports as the other, but any will do.
    lines = []
    reverse_pairs = [(target, source) for source, target in ports_of]
    for a, b in dict.fromkeys([*reverse_pairs, *ports_of]):
        ports = ports_of[a, b] if (a, b) in ports_of else ports_of[b, a]
        lines.append(f"{a},{b}={','.join(ports)}\n")

    note("Set HCCL_RDMA_QP_PORT_CONFIG_PATH to the folder of this file, as `MultiQpSrcPort.cfg`.")
    note("HCCL uses fewer ports for transfers below HCCL_MULTI_QP_THRESHOLD (512 KB) per port.")
    return write_file(path, "".join(lines))


def _route_shares(subflows: Iterable[PartRow]) -> dict[Pair, dict[int, Fraction]]:
    """Return share[pair][route] of each pair's traffic, which must be the same in all steps."""
    loads: defaultdict[tuple[Pair, int], dict[int, float]] = defaultdict(lambda: defaultdict(float))
    pairs_in_file: set[Pair] = set()
    for subflow in subflows:
        source, target = subflow.nics
        loads[subflow.nics, subflow.step][subflow.route] += subflow.size
        pairs_in_file |= {(source, target), (target, source)}
        if len(pairs_in_file) > HCCL_LINES:
            raise CapabilityError(f"HCCL reads at most {HCCL_LINES:,} pairs of addresses")

    shares_of_pair: dict[Pair, dict[int, Fraction]] = {}
    for (pair, _), load_of_route in loads.items():
        total = sum(load_of_route.values())
        shares = {
            route: Fraction(load / total).limit_denominator(MAX_DENOMINATOR)
            for route, load in load_of_route.items()
        }
        shares_in_first_step = shares_of_pair.setdefault(pair, shares)
        if shares != shares_in_first_step:
            message = "HCCL keeps the ports of a pair in all steps, but this plan changes its paths"
            raise CapabilityError(f"{message}. Solve with `--set workload.routes=per_target`")
    return shares_of_pair


def _equal_subflows(shares_of_pair: dict[Pair, dict[int, Fraction]]) -> list[tuple[Pair, int]]:
    """Return the pair and route of each port, for the fewest ports that give the shares."""
    subflows = []
    for pair, shares in shares_of_pair.items():
        # HCCL refuses a connection whose two ends have different numbers of ports.
        source, target = pair
        reverse_shares = shares_of_pair.get((target, source), {})
        both_ways = (*shares.values(), *reverse_shares.values())
        port_count = math.lcm(*(share.denominator for share in both_ways))
        if port_count > HCCL_PORTS:
            fix = "Solve with `--set workload.splitting=equal`, or `workload.routes=per_target`"
            raise CapabilityError(f"HCCL needs at most {HCCL_PORTS} equal subflows a pair. {fix}")

        for route, share in shares.items():
            subflows += [(pair, route)] * int(share * port_count)
    return subflows
