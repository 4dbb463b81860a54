"""A cluster as a regular hierarchy, for problems that plan on a grid of identical GPUs.

The job must have one pool of identical nodes, which fill whole NVLink domains. The inner tiers are
the GPUs of a domain and, for GPUs with several dies, their packages. The outer tier is the domains,
which the NICs connect.
"""

from dataclasses import dataclass
from typing import Literal, NamedTuple

from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import ExpansionError, link_notes, single_pool
from planner.models.descriptions.node_network import Network, fastest_network

_UNUSED_RATE = 1e9
"""Stands for the link of a GPU that is alone in its node; nothing is sent over it."""


class InnerTier(NamedTuple):
    """Units inside an NVLink domain: GPUs, or packages of them."""

    name: str
    size: int
    """Units in one group of this tier."""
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
        gpus = self.gpus_per_domain
        package = self.pool.gpu.package
        link = self.pool.gpu.link_bandwidth or _UNUSED_RATE

        # Packages form a tier only if the domain consists of whole packages.
        if package is None or gpus % package.dies:
            return [InnerTier("gpu", gpus, link)]

        # A ring through the domain leaves each package once, over the link of one GPU. A package
        # therefore has the rate `link`, and the dies inside it have `package.bandwidth`.
        packages = InnerTier("package", gpus // package.dies, link)
        return [InnerTier("gpu", package.dies, package.bandwidth), packages]

    @property
    def notes(self) -> list[str]:
        """Sentences for the user on what is approximated in the rates."""
        notes = []
        has_package_tier = len(self.inner) != 1
        if not has_package_tier:
            # These notes warn of kinds of link whose stated bandwidth is only an upper limit.
            notes += link_notes(self.pool)
        if self.network and self.domains > 1:
            notes += self.network.notes
        return notes


def tiers_of(cluster: Cluster, *, by_phase: bool = False) -> Tiers:
    """Return the job's part of a cluster; raises `ExpansionError` unless it is regular.

    By default, the network's rate is reduced if its uplinks are oversubscribed. A caller that
    models the uplinks itself passes `by_phase`, and gets the full rate.
    """
    # If the job has several pools, the error suggests the problem that supports them.
    pool = single_pool(cluster, otherwise="take `heterogeneous_training`")
    if pool.gpus % pool.gpus_per_domain:
        raise ExpansionError(
            "cluster",
            f"{pool.nodes} nodes do not fill NVLink domains of {pool.nodes_per_domain} nodes",
            f"Select a multiple of {pool.nodes_per_domain} nodes, or set the pool's "
            "`nodes_per_domain` to the nodes that the job has in each domain.",
        )

    has_network = pool.gpus > pool.gpus_per_domain or any(nic.count for nic in pool.nics)
    if not has_network:
        return Tiers(pool, network=None)
    return Tiers(pool, fastest_network(cluster, pool, by_phase=by_phase))
