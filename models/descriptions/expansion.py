"""Helpers that derive a problem's own input fields from the shared cluster, model and job.

Each problem has a function `expand(cluster, model, job, given)` that returns an `Expansion`. Each
of the three descriptions may be `None`. `given` holds the other top-level fields as the user wrote
them, not yet validated; the loader merges them over the result.

This module has the steps that several problems share: choosing the job's pools (sets of identical
nodes), naming the input field behind a value, and reducing a fabric to one rate per node
(`network_of`). A "note" is a sentence that tells the user what was approximated.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any

from planner.models.base.errors import PicklableError
from planner.models.base.quantities import RATE, Dimension
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.hardware import LINK_LIMITS
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer

INPUT_ERRORS = {
    "description-unsupported": (
        "The problem cannot express something that `cluster`, `model` or `job` describes.",
        "two pools in `operator_sharding`",
        "Select part of the cluster, or use the problem that the message names.",
    ),
}

_HEALTHY_SHARE = 0.95
"""Share of a NIC's rate from which a port counts as healthy: FDR's "56 Gbit/s" carries 54.5."""

_NEGLIGIBLE_PARAMETER_SHARE = 1e-3
"""Share of a model's parameters that a problem may leave out without a note."""


@dataclass(kw_only=True)
class Expansion:
    """A problem's own fields, derived from the shared descriptions."""

    fields: dict[str, Any] = field(default_factory=dict)
    """As a user would write them, with units. A value of the user wins: mappings merge, unless
    their `kind` differs, and lists replace."""
    sources: dict[str, str] = field(default_factory=dict)
    """The field that a user edits to change each path, which errors and answers name instead:
    `{"clusters[0]": "cluster.pools[1]"}`. Fields below a path keep their names."""
    efficiencies: dict[str, float] = field(default_factory=dict)
    """For lists such as `topology.links`, their payload rates as a share of the written rates."""
    uses: set[str] = field(default_factory=set)
    """The inputs that had an effect: `cluster`, `model`, `job.FIELD`. A note names the others."""
    notes: list[str] = field(default_factory=list)
    """What was approximated or left out, as sentences; the loader drops repetitions."""
    rewritten: dict[str, Any] = field(default_factory=dict)
    """Top-level fields of `given` that are replaced, such as a list whose entries name models."""


class ExpansionError(PicklableError):
    """A description that the problem cannot take; the loader adds the file and line of `path`."""

    def __init__(
        self, path: str, message: str, fix: str, *, code: str = "description-unsupported"
    ) -> None:
        super().__init__(message)
        self.path = path
        self.message = message
        self.fix = fix
        self.code = code


def quantity(value: float, dimension: Dimension) -> str:
    """Return a value in base units as text that reads back exactly."""
    return f"{float(value)!r} {dimension.unit}"


def given_at(given: Mapping[str, Any], path: str) -> Any:
    """Return what the user wrote at a dotted path, or `None`."""
    value: Any = given
    for key in path.split("."):
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def job_value(job: Job | None, name: str, example: str) -> Any:
    """Return a field of the job that the problem needs; `example` is a value for the message."""
    value = None if job is None else getattr(job, name)
    if value is None:
        message = f"this problem needs `job.{name}`"
        fix = f"Add it, for example `job: {{{name}: {example}}}`."
        raise ExpansionError("job", message, fix, code="missing-key")
    return value


def working_pools(cluster: Cluster) -> tuple[Pool, ...]:
    """Return the pools in which the job has nodes; raises `ExpansionError` if there is none."""
    pools = tuple(pool for pool in cluster.selected if pool.nodes)
    if not pools:
        raise ExpansionError("cluster", "the job has no node", "Give a pool with nodes.")
    return pools


def single_pool(cluster: Cluster, otherwise: str = "") -> Pool:
    """Return the one pool of the job; `otherwise` is a further suggestion if it has several."""
    pools = working_pools(cluster)
    if len(pools) > 1:
        message = f"this problem needs identical nodes, but the cluster has {len(pools)} pools"
        alternative = f", or {otherwise}" if otherwise else ""
        fix = f"Select one with `pool: {pools[0].name}`{alternative}."
        raise ExpansionError("cluster", message, fix)
    return pools[0]


def pool_path(cluster: Cluster, pool: Pool) -> str:
    """Return the path of the input field that describes a pool of the job."""
    position = [listed.name for listed in cluster.pools].index(pool.name)
    return f"cluster.pools[{position}]"


def size_path(cluster: Cluster, pool: Pool) -> str:
    """Return the path of the input field that sets how many nodes of a pool the job has."""
    if cluster.hosts:
        return "cluster.hosts"
    return "cluster.nodes" if cluster.nodes else f"{pool_path(cluster, pool)}.nodes"


def common_path(cluster: Cluster, name: str) -> str:
    """Return the path of a field such as `gpu.memory` in the job's pool, or that of all pools."""
    first, *others = working_pools(cluster)
    return "cluster.pools" if others else f"{pool_path(cluster, first)}.{name}"


def nic_rate_path(cluster: Cluster, nic: PoolNic) -> str:
    """Return the path of the input field with the rate of the job's NICs on the fabric of `nic`."""
    fabrics = [listed.fabric for listed in working_pools(cluster)[0].nics]
    return common_path(cluster, f"nics[{fabrics.index(nic.fabric)}].bandwidth")


def gpu_value(pool: Pool, name: str) -> float:
    """Return a data-sheet value of a pool's GPU that the problem needs, in base units."""
    value: float | None = getattr(pool.gpu, name)
    if value is None:
        message = f"this problem needs `{name}` of the GPU of `{pool.name}`"
        raise ExpansionError("cluster.pools", message, "Add it, or name a GPU.", code="missing-key")
    return value


def link_notes(pool: Pool) -> list[str]:
    """Return a note if the rate between the GPUs of a node is only an upper limit."""
    if pool.gpu.link not in LINK_LIMITS or pool.gpus_per_node == 1:
        return []
    return [
        f"The GPUs of `{pool.name}` are assumed to reach their `link_bandwidth`. "
        f"{LINK_LIMITS[pool.gpu.link]} Give a measured rate with `gpu: {{base: "
        f"{pool.gpu.name}, link_bandwidth: ...}}`."
    ]


def uncounted_parameters_notes(model: Transformer) -> list[str]:
    """Return a note if a problem that counts only matrices misses over 0.1 % of the parameters."""
    uncounted = sum(
        tensor.parameters
        for tensor in model.tensors()
        if not tensor.is_matrix or tensor.name == "positions"
    )
    share = uncounted / model.parameters
    if share <= _NEGLIGIBLE_PARAMETER_SHARE:
        return []
    return [f"Norms, biases and position embeddings are left out: {share:.1%} of the parameters."]


@dataclass(frozen=True)
class Network:
    """The NICs of a node on one fabric, as one rate."""

    nic: PoolNic
    share: float
    """Share of the NICs' rate that the fabric carries when all nodes send; 1 if non-blocking."""
    notes: Sequence[str]

    @property
    def node_bandwidth(self) -> float:
        """Bytes per second that a node can send, before the NICs' `efficiency`."""
        return self.nic.node_bandwidth * self.share

    @property
    def achieved(self) -> float:
        """Bytes per second that large transfers of a node reach."""
        return self.node_bandwidth * self.nic.large_efficiency


def switches_of(cluster: Cluster, pool: Pool, nic: PoolNic) -> list[dict[str, Any]]:
    """Return the switches above a pool of the job in all oversubscribed tiers, as `Switch` data."""
    # Unless NVLink relays it, traffic between the rails of a node uses the uplinks of its leaves.
    rails = getattr(cluster.fabrics.get(nic.fabric), "rails", None) or {}
    changes_rail = given_at(rails, "forward") is False
    tiers = cluster._switch_tiers(nic.fabric) or {}
    if not nic.count:
        return []

    entries = []
    for tier, switch_of in tiers.items():
        is_oversubscribed = any(switch.share < 1 for switch in switch_of.values())
        if not is_oversubscribed:
            continue

        # Consecutive hosts below the same switch make one entry.
        for switch, hosts in groupby(pool.host_names, key=switch_of.__getitem__):
            entry = {
                "tier": tier,
                "name": switch.name,
                "gpus": len(list(hosts)) * pool.gpus_per_node,
                "uplinks": quantity(switch.uplinks, RATE),
            }
            if changes_rail and tier == "leaf":
                entry["rails"] = nic.count
            entries.append(entry)
    return entries


def network_of(cluster: Cluster, nic: PoolNic, *, by_phase: bool = False) -> Network:
    """Return a node's NICs on one fabric as a single rate, reduced by any oversubscription.

    With `by_phase` the rate is not reduced, because the caller models the uplinks itself, from
    `switches_of`. Raises `ExpansionError` if the job needs an uplink that does not exist.
    """
    share = cluster.uplink_share(nic.fabric)
    fabric = cluster.fabrics.get(nic.fabric)
    notes = _wiring_notes(cluster, nic)
    if share == 0:
        message, fix = _why_disconnected(cluster, nic.fabric)
        raise ExpansionError(f'cluster.fabrics["{nic.fabric}"]', message, fix)
    if share is None:
        notes.append(
            f"The switches of the fabric `{nic.fabric}` are not modelled: it is assumed to be "
            "non-blocking. `flow_splitting` models them."
        )
    elif share < 1 and not by_phase:
        notes.append(
            f"The fabric `{nic.fabric}` is oversubscribed {1 / share:.3g}:1. Every transfer "
            f"between nodes gets {share:.0%} of the NIC's rate, also within a leaf."
        )

    if share is not None and fabric is not None and fabric.irregular:
        left_out = " and ".join(f"`{name}`" for name in fabric.irregular)
        notes.append(
            f"The fabric `{nic.fabric}` is modelled without its {left_out}. `flow_splitting` "
            "models individual links."
        )

    if by_phase or share is None:
        return Network(nic, 1.0, notes)
    return Network(nic, share, notes)


def _why_disconnected(cluster: Cluster, name: str) -> tuple[str, str]:
    """Return why a leaf of the job has no uplink on a fabric, and the suggested fix."""
    fabric = cluster.fabrics[name]
    if fabric.spines != 0:
        leaves = (cluster._switch_tiers(name) or {})["leaf"]
        host = min(leaves, key=lambda host: leaves[host].share)
        message = f"a leaf of the node `{host}` has no working uplink"
        return message, "Select other nodes with `hosts`, or restore a link."

    if given_at(fabric.model_extra or {}, "rails.forward") is False:
        message = "with `rails.forward: false` the rails need spines, but the fabric has none"
        return message, "Add `spines`, or set `rails.forward: true` if NVLink can relay it (PXN)."

    message = "the job needs the uplinks of its leaves, but the fabric has no spines"
    return message, "Set `spines` to at least 1, or select nodes below one leaf per rail."


def _wiring_notes(cluster: Cluster, nic: PoolNic) -> list[str]:
    """Return notes on the details of a fabric's listed wiring that a single rate ignores.

    Raises `ExpansionError` if a switch of the job is cut off.
    """
    fabric = cluster.fabrics.get(nic.fabric)
    if fabric is None or fabric.cabled is None:
        return []

    cabled = fabric.cabled
    nics = cluster.nics_on(nic.fabric)
    shares = cabled.shares({host: host_nic.bandwidth for host, host_nic in nics.items()})
    cut_off = [switch for switch, share in shares.items() if not share]
    # A fabric without any spines gets a more specific error from `network_of`.
    if cut_off and fabric.spines != 0:
        message = f"the job has nodes on `{cut_off[0]}`, which has no working uplink"
        fix = "Select other nodes with `hosts`, or restore a link."
        raise ExpansionError(f'cluster.fabrics["{nic.fabric}"]', message, fix)

    notes = []
    if shares and fabric.kind != "leaf_spine":
        notes.append(
            f"Of the fabric `{nic.fabric}`, only the uplinks of the job's own switches count: "
            "bottlenecks beyond them are ignored. `flow_splitting` models all links."
        )

    slow = []
    for host, host_nic in nics.items():
        cabled_rate = sum(cable.rate for cable in cabled.cables_of(host))
        if cabled_rate < _HEALTHY_SHARE * host_nic.node_bandwidth:
            slow.append(host)
    if slow:
        others = f" and {len(slow) - 1:,} more" if len(slow) > 1 else ""
        notes.append(
            f"The missing or slow ports of `{slow[0]}`{others} on `{nic.fabric}` are ignored: "
            "every node is planned with its pool's `nics`. Give such nodes their own pool."
        )
    return notes


def fastest_network(cluster: Cluster, pool: Pool, *, by_phase: bool = False) -> Network:
    """Return the fabric over which the nodes of a pool communicate: their fastest."""
    networks = [network_of(cluster, nic, by_phase=by_phase) for nic in pool.nics if nic.count]
    if not networks:
        message = f"the nodes of `{pool.name}` have no network"
        fix = "Add NICs to the pool, for example `nics: [{fabric: ib, profile: NDR, count: 8}]`."
        raise ExpansionError("cluster.pools", message, fix, code="missing-key")
    return max(networks, key=lambda network: network.achieved)
