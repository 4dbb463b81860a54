"""The leaves and pods of a fabric.

A leaf is a switch of the lowest tier. A pod is a set of leaves with the switches directly above
them that join them.
"""

from dataclasses import dataclass
from typing import Self

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.descriptions.hostlist import natural
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.cabling import Cabling
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine


@dataclass(frozen=True, eq=False)
class Tiers:
    """Which switches of a fabric are leaves, and whether its tiers are uniform."""

    cabling: Cabling
    leaves: IntArray
    is_intact: bool = False
    """Whether each leaf and each pod has equal links to all switches above it. An even split then
    loads these links alike, so the bytes that leave and enter give the time without any paths."""

    @classmethod
    def of(cls, topology: LeafSpine | Graph, cabling: Cabling) -> Self:
        """Return the tiers; the leaves of a graph are its switches with hosts."""
        if isinstance(topology, Graph):
            return cls(cabling, cabling.host_switch)

        fabric = compile_fabric(topology)
        is_intact = all(
            _is_uniform(tier) for tier in (fabric.up, fabric.down, fabric.core) if tier is not None
        )
        return cls(cabling, np.arange(fabric.leaves), is_intact)

    def pods(self) -> IntArray:
        """Return for each switch the lowest number of a switch in its pod."""
        # Pods are the connected components of the links that touch a leaf, in either direction.
        tail, head = self.cabling.tail, self.cabling.head
        touches_leaf = np.isin(tail, self.leaves) | np.isin(head, self.leaves)
        one_end = np.append(tail[touches_leaf], head[touches_leaf])
        other_end = np.append(head[touches_leaf], tail[touches_leaf])

        # Label propagation: each switch takes the lowest label of its neighbours.
        label = np.arange(len(self.cabling.switches))
        while (label[one_end] != label[other_end]).any():
            np.minimum.at(label, other_end, label[one_end])
        return label

    def names_above(self, hosts: IntArray) -> tuple[list[str], list[str]]:
        """Return the pod and the leaf of some hosts; a pod is named after its first leaf."""
        switches = self.cabling.host_switch[hosts]
        leaves = [self.cabling.switches[switch] for switch in switches.tolist()]
        pod_of = dict(zip(leaves, self.pods()[switches].tolist(), strict=True))

        # In reverse order, a pod's first leaf overwrites the others.
        first_leaf = {pod_of[leaf]: leaf for leaf in sorted(pod_of, key=natural, reverse=True)}
        return [f"pod-of-{first_leaf[pod_of[leaf]]}" for leaf in leaves], leaves


def _is_uniform(tier: FloatArray) -> bool:
    """Return whether each leaf or pod has the same positive rate to every switch above it.

    `tier` has the link rates. Its first axis is the leaf or pod, and its last the parallel links.
    """
    rates = tier.sum(axis=-1).reshape(len(tier), -1)
    return bool(rates.size and rates.all() and (rates == rates[:, :1]).all())
