"""A pool as tiers, for problems that plan on a regular grid of identical GPUs."""

from dataclasses import dataclass
from typing import Literal, NamedTuple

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


class InnerTier(NamedTuple):
    """Units inside an NVLink domain: GPUs, or packages of them."""

    name: str
    size: int
    unit_bandwidth: float
    """Bytes per second of all GPUs of a unit together, before the calibration's efficiency."""


@dataclass(frozen=True)
class Tiers:
    """GPUs inside an NVLink domain, which is usually a node, and the network between domains."""

    pool: Pool
    network: Network | None
    """`None` for a single domain without NICs."""

    @property
    def gpus_per_domain(self) -> int:
        """GPUs of all inner tiers."""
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
        """What plans call the outer tier; the innermost is `gpu`."""
        return "node" if self.pool.nodes_per_domain == 1 else "domain"

    @property
    def inner(self) -> list[InnerTier]:
        """The tiers of a domain, innermost first."""
        gpus, package = self.gpus_per_domain, self.pool.gpu.package
        link = self.pool.gpu.link_bandwidth or _UNUSED_RATE
        if package is None or gpus % package.dies:
            return [InnerTier("gpu", gpus, link)]
        # A ring through the domain leaves each package once, so that is the package's rate.
        packages = InnerTier("package", gpus // package.dies, link)
        return [InnerTier("gpu", package.dies, package.bandwidth), packages]

    @property
    def notes(self) -> list[str]:
        """What is approximated in the rates."""
        between = self.network.notes if self.network and self.domains > 1 else ()
        inside = link_notes(self.pool) if len(self.inner) == 1 else ()
        return [*inside, *between]


def tiers_of(cluster: Cluster, *, by_phase: bool = False) -> Tiers:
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
    return Tiers(pool, fastest_network(cluster, pool, by_phase=by_phase) if has_network else None)
