"""Chooses the fabric of a cluster on which a job runs, and converts its rates to payload rates.

A `cluster` lists pools of nodes with their NICs, and the fabrics that these connect to. The job
runs on the fastest fabric that all its nodes share. A *payload rate* is a line rate times the NICs'
efficiency for large transfers. Notes for the user are added to an `Expansion`.
"""

import functools
import itertools
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.models.base.quantities import RATE, LinkRate
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    quantity,
    working_pools,
)
from planner.models.descriptions.routes import (
    links_between,
)
from planner.models.topologies.fabrics.wiring import nic_on

_LINK_RATES = ("link_rate", "core_rate", "up_rate", "down_rate", "rate", "nic_rate")
"""The fields of a fabric that hold a line rate."""
_WITHOUT_RATES = ("hosts", "servers", "nodes", "forwarding")
"""Long fields whose keys are the user's names, and which are not searched for rates."""
_RATE = TypeAdapter[float](LinkRate)


def common_nic(expansion: Expansion, cluster: Cluster, pools: tuple[Pool, ...]) -> PoolNic:
    """Return the first pool's NICs on the fastest fabric that all the job's `pools` have.

    A `PoolNic` describes all NICs of one node on one fabric: their `count`, the line rate of each
    (`bandwidth`) and of all (`node_bandwidth`), and their efficiency for large transfers. Raises
    `ExpansionError` if no single fabric can describe the job's network.
    """
    select_fix = f"Select one pool with `pool: {pools[0].name}`."
    common = [nic for nic in pools[0].nics if all(nic_on(pool, nic.fabric) for pool in pools)]
    if not common:
        add_fix = "Add NICs, for example `nics: [{fabric: ib, profile: NDR, count: 8}]`."
        message = "no fabric connects all nodes of the job"
        raise ExpansionError("cluster.pools", message, select_fix if len(pools) > 1 else add_fix)

    nic = max(common, key=lambda each: each.node_bandwidth * each.large_efficiency)
    if len(common) > 1:
        expansion.notes.append(
            f"The plan is for `{nic.fabric}`, the fastest fabric. To plan for another, give these "
            "NICs `count: 0`."
        )

    # Only a fabric that lists its hosts can give them different NICs.
    nics = filter(None, (nic_on(pool, nic.fabric) for pool in pools))
    kinds = {(each.count, each.bandwidth, each.large_efficiency) for each in nics}
    is_cabled = nic.fabric in cluster.fabrics and cluster.fabrics[nic.fabric].lists_hosts
    if len(kinds) > 1 and not is_cabled:
        message = f"this problem needs identical NICs, and the pools differ on `{nic.fabric}`"
        raise ExpansionError("cluster.pools", message, select_fix)

    # The user may mark the link between two pools as `down`, or give it a `trunk`: a bandwidth that
    # all transfers share. A fabric has no place for either.
    for one, other in itertools.combinations(pools, 2):
        if any(link.down or link.trunk for link in links_between(cluster, one, other, nic.fabric)):
            message = f"a fabric cannot express the link between `{one.name}` and `{other.name}`"
            fix = f"{select_fix} For flows in a WAN, replace `cluster` by a `topology` of `links`."
            raise ExpansionError("cluster.links", message, fix)
    return nic


def payload_share(cluster: Cluster) -> float:
    """Return the share of their line rate that the NICs and links of the job's fabric carry."""
    # The notes go to an `Expansion` that is discarded.
    fabric = common_nic(Expansion(), cluster, working_pools(cluster)).fabric
    return min(each.large_efficiency for each in cluster.nics_on(fabric).values())


def with_payload_rates(fields: dict[str, Any], efficiency: float) -> dict[str, Any]:
    """Return the fields of a fabric with every line rate in them multiplied by `efficiency`."""

    @functools.cache
    def scaled(rate: object) -> object:
        """Return a rate as the user wrote it, times `efficiency`, as text with a unit."""
        try:
            return quantity(_RATE.validate_python(rate) * efficiency, RATE)
        except ValidationError:
            return rate  # The validation of `topology` reports it, with its line.

    def walk(value: Any, key: str) -> Any:
        """Return the value of the field `key` with the rates in it scaled."""
        if key in _WITHOUT_RATES:
            return value
        if isinstance(value, dict):
            if key == "host_rates":  # Every value is a rate, and the keys are names of hosts.
                return {host: walk(each, "rate") for host, each in value.items()}
            return {name: walk(each, name) for name, each in value.items()}
        if isinstance(value, list):
            return [walk(each, key="") for each in value]  # The entries of a list have no key.
        return scaled(value) if key in _LINK_RATES else value

    return {key: walk(value, key) for key, value in fields.items()}
