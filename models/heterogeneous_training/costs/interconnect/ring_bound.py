"""Upper bound on the rate of a gradient ring that spans clusters, wherever its stage lies.

A stage has one ring per tensor rank. Between clusters, these rings share the NICs at both ends, and
the *trunk* that joins them. Rates are in bytes per second (B/s).
"""

from typing import Any

import numpy as np

from planner.models.heterogeneous_training.costs.interconnect.topology import Topology


def mixed_ring_rate(topology: Topology, cluster: int, tensor: Any, stages: int = 1) -> Any:
    """Return an upper bound on the B/s of any ring through this cluster and other clusters.

    `tensor`, which may be an array, is the number of rings of a stage. `stages` is the number
    of stages with the same clusters that share an NVLink domain of this cluster. The result is
    0 if no fabric leads to another cluster.
    """
    # The ring visits at least one other cluster, over some fabric. It is then no faster than
    # its share of the trunk to that cluster, or of the NICs at either end. Neither the cluster
    # nor the fabric is known, so the bound is the maximum over all of them.
    best_rate = 0.0 * tensor  # It has the shape of `tensor`.
    for other, hop in topology.hops_to_other_clusters(cluster):
        own_nics, other_nics = hop.node_rates
        trunk_share = hop.trunk / tensor / stages
        own_share = _max_nic_share(topology, cluster, own_nics, tensor, stages)
        other_share = _max_nic_share(topology, other, other_nics, tensor, stages=1)
        own_rate = np.minimum(trunk_share, own_share)
        rate = np.minimum(own_rate, other_share)
        best_rate = np.maximum(best_rate, rate)
    return best_rate


def _max_nic_share(
    topology: Topology, cluster: int, nic_rate: float, tensor: Any, stages: int
) -> Any:
    """Return the most B/s with which one ring can leave a cluster, at `nic_rate` per node."""
    rings = np.minimum(tensor, topology.gpus_per_domain[cluster])
    if topology.only_flat_rings:
        # A flat ring leaves through the NICs of one domain, which `stages` stages share.
        domain_nodes = topology.gpus_per_domain[cluster] // topology.gpus_per_node[cluster]
        return nic_rate * domain_nodes / (rings * stages)

    # A hierarchical reduction may use the NICs of all nodes at once.
    all_nodes = topology.gpu_counts[cluster] // topology.gpus_per_node[cluster]
    return nic_rate * all_nodes / rings
