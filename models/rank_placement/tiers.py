"""The leaves and pods of a fabric."""

from dataclasses import dataclass
from typing import Self

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.descriptions.hostlist import natural
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.cabling import Cabling
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine


@dataclass(frozen=True, eq=False)
class Tiers:
    """A pod is a set of leaves with the switches that join them."""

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
        tiers = [tier for tier in (fabric.up, fabric.down, fabric.core) if tier is not None]
        rates = [tier.sum(axis=-1).reshape(len(tier), -1) for tier in tiers]
        is_intact = all(rate.size and rate.all() and (rate == rate[:, :1]).all() for rate in rates)
        return cls(cabling, np.arange(fabric.leaves), is_intact)

    def pods(self) -> IntArray:
        """Return the lowest switch in the pod of each switch."""
        ends = np.array([self.cabling.tail, self.cabling.head])
        ends = ends[:, np.isin(ends, self.leaves).any(axis=0)]
        tail, head = ends.ravel(), ends[::-1].ravel()
        lowest = np.arange(len(self.cabling.switches))
        while (lowest[tail] != lowest[head]).any():
            np.minimum.at(lowest, head, lowest[tail])
        return lowest

    def names_above(self, hosts: IntArray) -> tuple[list[str], list[str]]:
        """Return the pod and the leaf of some hosts; a pod is named after its first leaf."""
        switch = self.cabling.host_switch[hosts]
        leaves = [self.cabling.switches[at] for at in switch.tolist()]
        pod = dict(zip(leaves, self.pods()[switch].tolist(), strict=True))
        first = {pod[leaf]: leaf for leaf in sorted(pod, key=natural, reverse=True)}
        return [f"pod-of-{first[pod[leaf]]}" for leaf in leaves], leaves
