"""From the cables of a real fabric to a cluster description or an instance, with a report."""

import logging
import re
import shlex
from collections import defaultdict
from collections.abc import Callable, Sequence
from fractions import Fraction
from pathlib import Path
from statistics import median_low

from planner.formats.accounting import note
from planner.formats.fabrics import outputs
from planner.formats.fabrics.default_workload import CHOICES, OPTIONS, default_workload
from planner.formats.fabrics.general import shape_of
from planner.formats.fabrics.inventory import Inventory, take_inventory
from planner.formats.fabrics.links import RATES, Link, last_line
from planner.formats.fabrics.report import Finding, findings, side_switches, summary
from planner.formats.fabrics.tables import LARGEST_TABLES, read_tables
from planner.formats.fabrics.tiers import Switches
from planner.formats.fabrics.units import rate_text
from planner.formats.fabrics.wiring import Shape
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import shorten
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import hostlist
from planner.models.flow_splitting.network.traffic import LISTABLE
from planner.models.topologies.fabrics.servers import usual_ports

PROBLEMS = ("flow_splitting", "rank_placement")
MOST_POOLS = 16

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

_SERVICE_NAME = re.compile(
    r"stor|login|master|frontend|admin|mgmt|ufm|weka|gpfs|lustre|beegfs|ceph"
    r"|(?<![a-z])(oss|mds|nfs|nsd|ddn|vast|head|gw)(?![a-z])",
    re.IGNORECASE,
)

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
    """Return what the options ask for, with the report as its header, and log the report briefly.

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
        Of the NICs in a cluster description, and the name of its fabric.
    """
    workload = _workload(options)
    fabric = take_inventory(cables, rate_of, options)
    if not fabric.wiring.hosts:
        fix = "Check that the file is complete, and the options; for Ethernet, set `switches`."
        file.stop(
            "import-unsupported", "no server is cabled to a switch", fix, line=last_line(file)
        )
    found = [*doubts, *findings(fabric)]
    origin = {"name": file.path.stem, "source": file.name}
    routing = {}
    has_detours = False
    if "tables" in options:
        path = Path(options.text("tables", ""))
        routing["forwarding"], irregular, has_detours = read_tables(path, fabric)
        found += irregular
        origin["source"] += f", {path.name}"
    shape = shape_of(fabric.wiring, has_detours=has_detours)
    topology = {**shape.topology, **routing, **_rail_fields(fabric, workload)}
    if protocol == "ib":
        topology["protocol"] = protocol
    elif topology["kind"] == "leaf_spine" and (names := fabric.interfaces()):
        topology["interfaces"] = names
    found = [finding for finding in found if finding.items]
    header = [summary(fabric), *shape.notes]
    for finding in found:
        header += ["", *finding.full()]

    log.warning("%s", header[0])
    for finding in found:
        log.warning("warning: %s", finding.brief())
    if side := side_switches(fabric):
        note(
            "A management, storage or front-end network seems to be included, and would carry GPU "
            f"traffic. Leave it out with `--option exclude={shlex.quote(','.join(side))}`."
        )

    if workload is None:
        pools, comment = _pools(fabric, options, protocol)
        fields = origin | {"fabrics": {protocol: topology}}
        return outputs.cluster_data(
            options, pools, fields, header=header, comments={"pools": comment}
        )
    note(
        "NICs and links are assumed to carry 100 % of their rate. A cluster description, imported "
        "without `workload` and `problem`, has a NIC `efficiency` of 90 % by default."
    )
    traffic, comment = (
        _training(fabric, options)
        if workload == "training"
        else _collective(fabric, shape, options)
    )
    values = {
        "problem": options.choice("problem", PROBLEMS, PROBLEMS[0]),
        "schema_version": 1,
        **origin,
        "topology": topology,
        "workload": traffic,
    }
    return InstanceData(values, header=header, comments={"workload": comment})


def _rail_fields(fabric: Inventory, workload: str | None) -> dict[str, object]:
    """Return `rails` if most servers span switches, with the `servers` in the order of leaves."""
    wiring, cables = fabric.wiring, fabric.host_cables()
    count = usual_ports(wiring.servers)
    leaves = {name: [cables[port][0].b for port in own] for name, own in wiring.servers.items()}
    spans = [len(set(own)) > 1 for own in leaves.values() if len(own) == count]
    if workload == "training" or 2 * sum(spans) <= len(spans):  # Training stays on its rails.
        return {}
    ranks = sum(len(leaves[name]) for name in fabric.selected or leaves)
    if workload in ("all_to_all", "direct") and ranks * (ranks - 1) > LISTABLE:
        note("NCCL's PXN is not modelled for so many ranks; select up to 2,000 with `hosts`.")
        return {}
    servers = sorted(wiring.server_field()["servers"].items(), key=lambda x: min(leaves[x[0]]))
    return {"servers": dict(servers), "rails": {"count": count}}


def _workload(options: Options) -> str | None:
    """Return the workload, `None` for a cluster description; refuse options that do not apply."""
    is_instance = "workload" in options or "problem" in options
    workload = (
        options.choice("workload", (*CHOICES, "training"), "training") if is_instance else None
    )
    if workload != "training":
        placing = ["problem"] if options.text("problem", "") == "rank_placement" else []
        outputs.refuse_unused(options, [*placing, *outputs.JOB_OPTIONS], "with `workload=training`")
    if workload not in CHOICES:
        outputs.refuse_unused(options, ["size"], "with a collective as `workload`")
    if is_instance:
        outputs.refuse_unused(options, outputs.CLUSTER_OPTIONS, "without `workload` and `problem`")
    return workload


def _collective(fabric: Inventory, shape: Shape, options: Options) -> tuple[dict[str, object], str]:
    wiring = fabric.wiring
    servers, comment = list(fabric.selected), ""
    if not servers and 2 * len(fabric.unnamed) < len(wiring.servers):
        likely = {name for names in _compute_nodes(fabric, options).values() for name in names}
        if 1 < len(likely) < len(wiring.servers):
            servers = [name for name in wiring.servers if name in likely]
            comment = f" {_assumed(fabric, servers)}"
    has_multi_nic_servers = bool(wiring.server_field())
    if has_multi_nic_servers and options.text("workload", "") == "halving_doubling":
        # Its partners depend on the rank order, and the topology lists ports leaf by leaf.
        servers = servers or list(wiring.servers)
    ports = [port for name in servers for port in wiring.servers[name]]
    cables = fabric.host_cables()
    part_of = {switch: part[0] for part in Switches(wiring).parts() for switch in part}
    members = (wiring.servers[name] for name in servers or wiring.servers)
    # Separate rails are no obstacle if every server is on them.
    if not set.intersection(*({part_of[cables[port][0].b] for port in own} for own in members)):
        log.warning(
            "warning: the ranks are in parts that are not connected, so the collective is "
            "infeasible. Keep one part: servers with `hosts`, or one plane's ports with `exclude`."
        )
    ranks = [wiring.names[port] for port in ports]
    workload, what = default_workload(shape, options, ranks, prefers_ring=has_multi_nic_servers)
    return workload, what + comment


def _training(fabric: Inventory, options: Options) -> tuple[dict[str, object], str]:
    if fabric.selected:
        return outputs.training_workload(options, fabric.selected), ""
    alike = next(iter(_compute_nodes(fabric, options).values()))
    return outputs.training_workload(options, alike), _assumed(fabric, alike)


def _pools(
    fabric: Inventory, options: Options, protocol: str
) -> tuple[list[dict[str, object]], str]:
    """Return the fields of the pools, and a comment on which servers they hold."""
    groups = list(_compute_nodes(fabric, options).items())
    if fabric.selected and len(groups) > MOST_POOLS:
        message = f"the servers have {len(groups)} combinations of port count and rate"
        raise options.refuse("hosts", message, f"Select servers of at most {MOST_POOLS}.")
    del groups[MOST_POOLS:]
    pools: list[dict[str, object]] = []
    for (count, rate), names in groups:
        nic = {
            "fabric": protocol,
            "protocol": protocol,
            "count": count,
            "bandwidth": rate_text(rate),
        }
        name = f"ports{count}-{float(rate) / 1e9:.4g}G" if pools else "main"
        hosts = names if fabric.selected else _by_path(fabric, names)
        pools.append({"name": name, "hosts": hostlist(hosts), "nics": [nic]})
    members = [name for _, names in groups for name in names]
    return pools, "" if fabric.selected else _assumed(fabric, members)


def _by_path(fabric: Inventory, names: Sequence[str]) -> list[str]:
    """Sort servers by pod and leaf. On rails the median leaf counts, in case of a wrong cable."""
    wiring, cables = fabric.wiring, fabric.host_cables()
    leaves = {name: [cables[port][0].b for port in wiring.servers[name]] for name in names}
    switches = Switches(wiring).by_pod(set().union(*leaves.values()))
    place = {switch: at for at, switch in enumerate(switches)}
    return sorted(names, key=lambda name: median_low(place[leaf] for leaf in leaves[name]))


def _compute_nodes(fabric: Inventory, options: Options) -> dict[tuple[int, Fraction], list[str]]:
    """Return the servers by port count and slowest rate, the group with most ports first.

    Unless the user selects them, they are the named servers that have more than half of the usual
    ports, and whose names do not suggest storage or management.
    """
    servers = fabric.wiring.servers
    named = fabric.named_servers()
    usual = usual_ports(named)
    large = [name for name in named if 2 * len(servers[name]) > usual]
    likely = [name for name in large if not _SERVICE_NAME.search(name)]
    if 2 * len(likely) < len(large):  # The GPU nodes are called `storm01`, say.
        likely = large
    if not (fabric.selected or likely):
        fix = "Use `ibnetdiscover --node-name-map`, or import with `workload=all_to_all`."
        raise options.refuse("hosts", "no port has the name of a server", fix)
    cables = fabric.host_cables()
    groups = defaultdict(list)
    for name in fabric.selected or likely:
        slowest = min(cables[port][0].rate for port in servers[name])
        groups[len(servers[name]), slowest].append(name)
    return dict(sorted(groups.items(), key=lambda group: -group[0][0] * len(group[1])))


def _assumed(fabric: Inventory, chosen: Sequence[str]) -> str:
    """Log which servers were taken as GPU nodes without being selected; return it as a comment."""
    taken = {*chosen, *fabric.unnamed}
    others = hostlist(name for name in fabric.wiring.servers if name not in taken)

    def sentence(fit: Callable[[str], str]) -> str:
        left = [fit(others)] if others else []
        left += ["the unnamed ports"] if fabric.unnamed else []
        text = f"took {counted(len(chosen), 'server')} as GPU nodes ({fit(hostlist(chosen))})"
        text += f", and not {' or '.join(left)}" if left else ""
        return f"{text}. The option `hosts` selects others."

    log.warning("warning: %s", sentence(shorten))
    return f"The import {sentence(str)}"
