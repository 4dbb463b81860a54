"""Lower bounds on the times of sends and gradient rings, for the pooled relaxation.

`PoolTransfers` finds the best rate between every two clusters, over NICs or NVLink, and the times
at that rate. `PoolLinks` then replaces the axes of the clusters by those of the kinds: it takes the
best case among the clusters that a kind may use.
"""

from itertools import product

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.proofs.profiles.pooled.links import PoolLinks
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools

_TINY = 1e-300
"""The smallest divisor, which avoids divisions by zero."""


class PoolTransfers:
    """Lower bounds on the times of sends and gradient rings, for any replicas in a pool."""

    def __init__(self, pools: Pools) -> None:
        self.pools = pools
        self._links = PoolLinks(pools)
        view = pools.view
        network = view.network
        cluster_count = len(view.clusters)

        # The path between two clusters, in bytes per second and in seconds; 0 without a fabric.
        # The arrays are `[sending cluster, receiving cluster, sending TP, receiving TP]`.
        shape = cluster_count, cluster_count, 1, 1
        self._sender_rate = np.zeros(shape)  # Of all NICs of a sending node.
        self._receiver_rate = np.zeros(shape)  # Of all NICs of a receiving node.
        self._trunk = np.zeros(shape)  # Of the link that joins the two clusters.
        self._latency = np.zeros(shape)
        for a, b in product(range(cluster_count), repeat=2):
            if hop := network.fastest_hop((a, b)):
                self._sender_rate[a, b], self._receiver_rate[a, b] = hop.node_rates
                self._trunk[a, b] = hop.trunk
                self._latency[a, b] = hop.latency

        self._tensors = np.array(view.tensors)  # The possible TP degrees.
        self._domain_gpus = np.array(network.gpus_per_domain)
        self._node_gpus = np.array([cluster.gpus_per_node for cluster in view.clusters])

        # The best rate within an NVLink domain, as `[cluster, cluster]`; 0 between two clusters.
        # `network.inside` is each cluster's rate between GPUs. Those that are dies of one package
        # have links of their own, which may be faster, and which the smallest ring would use.
        package_rates = [network.inside_rate(cluster, 1, 1) for cluster in range(cluster_count)]
        self._nvlink_rate = np.diag(np.maximum(network.inside, package_rates))

    def sends(self, micro_batch: int, data: int) -> tuple[FloatArray, FloatArray]:
        """Return the seconds for which a send occupies its link, and those until it arrives.

        Both are `[sending kind, receiving kind, layer]`.
        """
        # These arrays are `[sending cluster, receiving cluster, sending TP, receiving TP]`.
        nic_rate = self._nic_send_rate(data)
        nvlink_rate = self._nvlink_send_rate()
        rate = np.maximum(nic_rate, nvlink_rate)
        latency = np.where(nvlink_rate > 0, 0, self._latency)

        # The bytes of each layer's output. Clusters may have profiles (axis 1) that report
        # different sizes, and the smallest keeps the bound valid.
        sizes = self._links.outputs(micro_batch).min(axis=1)  # [sending TP, layer]

        # The times have a fifth axis, for the layer whose output is sent.
        link_time = _transfer_seconds(sizes[:, None], rate[..., None])
        total = link_time + latency[..., None]
        return self._links.boundary_bounds(link_time), self._links.boundary_bounds(total)

    def _nic_send_rate(self, data: int) -> FloatArray:
        """Return the bytes per second at which each of `data` replicas sends over the network."""
        # The replicas on a node share its NICs, and all replicas share the trunk.
        replicas_per_node = np.minimum(data, self._node_gpus[:, None] / self._tensors)
        # Spread [cluster, TP] over the sending axes, and then over the receiving ones.
        senders_per_node = replicas_per_node[:, None, :, None]
        receivers_per_node = replicas_per_node[None, :, None, :]

        outbound = self._sender_rate / senders_per_node
        inbound = self._receiver_rate / receivers_per_node
        nic_rate = np.minimum(outbound, inbound)
        return np.asarray(np.minimum(nic_rate, self._trunk / data))

    def _nvlink_send_rate(self) -> FloatArray:
        """Return a replica's bytes per second if both its stages fit into one domain, or else 0."""
        sending_tensor = self._tensors[:, None]
        receiving_tensor = self._tensors[None, :]
        fits_domain = sending_tensor + receiving_tensor <= self._domain_gpus[:, None, None, None]

        # The TP ranks send their slices in parallel.
        parallel_sends = np.minimum(sending_tensor, receiving_tensor)
        return np.where(fits_domain, self._nvlink_rate[:, :, None, None] * parallel_sends, 0.0)

    def rings(self, data: int) -> FloatArray:
        """Return for each kind a bound on a reduce-scatter's seconds per byte.

        It holds for `data` or more replicas.
        """
        pools = self.pools
        view = pools.view
        if data == 1:
            return np.zeros(len(pools.kinds))

        # Each hop of a ring gets the best rate that it may have, as `[cluster, next cluster, TP]`.
        rate = self._nic_ring_rate()
        # With `may_mix`, a stage may have replicas in several clusters. Unless its collectives must
        # be one flat ring, it may then reduce hierarchically, which can be faster.
        if view.training.collectives != "flat" and view.may_mix:
            rate = np.maximum(rate, self._hierarchical_ring_rate(rate, data))

        # If the whole stage fits into an NVLink domain, its ring may avoid the NICs.
        fits_domain = data * self._tensors <= self._domain_gpus[:, None, None]
        nvlink_rate = self._nvlink_rate[..., None]
        domain_rate = np.where(fits_domain, nvlink_rate, 0.0)
        rate = np.maximum(rate, domain_rate)

        # A ring sends the share 1 - 1 / `data` of all bytes over each hop.
        per_byte = _transfer_seconds(1 - 1 / data, rate)
        by_tensor = self._links.ring_bounds(per_byte)  # [kind, TP]
        return np.asarray(by_tensor[np.arange(len(pools.kinds)), pools.tensor_of])

    def _nic_ring_rate(self) -> FloatArray:
        """Return the bytes per second of a ring on NICs, as `[cluster, next cluster, TP]`."""
        node_rate = np.minimum(np.minimum(self._sender_rate, self._receiver_rate), self._trunk)

        # Each TP rank has its own ring. The rings that leave an NVLink domain share the NICs of
        # all its nodes.
        domain_gpus = self._domain_gpus
        smaller_domain = np.minimum(domain_gpus[:, None], domain_gpus)
        rings_per_domain = np.minimum(self._tensors, smaller_domain[..., None])  # Adds the TP axis.
        max_nodes_per_domain = (domain_gpus // self._node_gpus).max()
        return np.asarray(node_rate[..., 0] / rings_per_domain * max_nodes_per_domain)

    def _hierarchical_ring_rate(self, nic_rate: FloatArray, data: int) -> FloatArray:
        """Return the rate between clusters at which a ring matches a hierarchical reduction.

        1. Such a reduction works within each cluster first, where the NICs have some rate r.
        2. At least half of the bytes pass these NICs, so a byte takes 1 / (2 r) seconds or more.
        3. A ring takes (1 - 1 / `data`) / rate, which is as long at the rate 2 r (1 - 1 / `data`).

        With 4 replicas, for example, that is 1.5 r. The result is 0 within a cluster, and between
        clusters without a fabric.
        """
        within_cluster = np.einsum("aat->at", nic_rate)[:, None]  # r: the diagonal of `nic_rate`.
        matching_rate = within_cluster * 2 * (1 - 1 / data)

        clusters_differ = self._nvlink_rate == 0  # NVLink never joins two clusters.
        joins_two_clusters = (nic_rate > 0) & clusters_differ[..., None]
        rate: FloatArray = np.where(joins_two_clusters, matching_rate, 0.0)
        return rate


def _transfer_seconds(size: FloatArray | float, rate: FloatArray) -> FloatArray:
    """Return `size` / `rate`, which is infinite where the rate is 0."""
    return np.where(rate > 0, size / np.maximum(rate, _TINY), np.inf)
