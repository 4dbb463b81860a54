"""A pool as two tiers, for problems that plan on a regular grid of identical GPUs."""

from dataclasses import dataclass
from typing import Literal

from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    ExpansionError,
    Network,
    fastest_network,
    link_notes,
    single_pool,
)

_UNUSED_RATE = 1e9
"""Stands for the link of a GPU that is alone in its node; nothing is sent over it."""


@dataclass(frozen=True)
class Tiers:
    """GPUs inside an NVLink domain, which is usually a node, and the network between domains."""

    pool: Pool
    network: Network | None
    """`None` for a single domain without NICs."""

    @property
    def gpus_per_domain(self) -> int:
        """Size of the inner tier."""
        return self.pool.gpus_per_domain

    @property
    def domains(self) -> int:
        """Size of the outer tier."""
        return self.pool.gpus // self.gpus_per_domain

    @property
    def nodes_per_domain(self) -> int:
        """Nodes whose NICs a domain has."""
        return self.gpus_per_domain // self.pool.gpus_per_node

    @property
    def outer_name(self) -> Literal["node", "domain"]:
        """What plans call the outer tier; the inner one is `gpu`."""
        return "node" if self.pool.nodes_per_domain == 1 else "domain"

    @property
    def link_bandwidth(self) -> float:
        """Bytes per second of a GPU inside its domain, before the calibration's efficiency."""
        return self.pool.gpu.link_bandwidth or _UNUSED_RATE

    @property
    def notes(self) -> list[str]:
        """What is approximated in the rates."""
        between = self.network.notes if self.network and self.domains > 1 else ()
        return [*link_notes(self.pool), *between]


def tiers_of(cluster: Cluster) -> Tiers:
    """Return the job's part of a cluster; raises `ExpansionError` unless it is regular."""
    pool = single_pool(cluster, "take `heterogeneous_training`")
    if pool.gpus % pool.gpus_per_domain:
        raise ExpansionError(
            "cluster",
            f"{pool.nodes} nodes do not fill NVLink domains of {pool.nodes_per_domain} nodes",
            f"Select a multiple of {pool.nodes_per_domain} nodes, or set the pool's "
            "`nodes_per_domain` to the nodes that the job has in each domain.",
        )
    has_network = pool.gpus > pool.gpus_per_domain or any(nic.count for nic in pool.nics)
    return Tiers(pool, fastest_network(cluster, pool) if has_network else None)
