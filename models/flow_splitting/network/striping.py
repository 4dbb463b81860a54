"""Equal striping of each flow over the ports of its NICs, on a fabric with unfolded planes.

NCCL merges the ports of a NIC, opens the queue pairs of a connection on each, and sends equally on
all of them (transport/net_ib/connect.cc). A stripe joins two ports of the same plane. Where one of
these is down or cut off, the others share its bytes; joined planes then use all pairs of ports.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Pins, Step, count_of
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies, unfold_planes


class Striping:
    """Divides flows between NICs into stripes, which are flows on the unfolded `fabric`."""

    def __init__(self, topology: LeafSpine) -> None:
        folded = compile_fabric(topology)
        assert folded.port is not None
        self.fabric = unfold_planes(topology)
        self._leaf = leaf_copies(topology)
        self._nics, self._planes = folded.port.shape
        self._is_joined = not folded.keeps_lane
        # The last entry serves the host -1, an end without a NIC.
        self._port_works = np.append(folded.port.T.ravel() > 0, True)

    def of(self, step: Step) -> Step | None:
        """Return the step with a flow for each stripe; `None` if some flow has no path at all."""
        flows = step.flows
        flow, source_plane, target_plane = self._choose_planes(flows)
        count = np.bincount(flow, minlength=len(flows))
        if not count.all():
            return None
        names = None
        if flows.names is not None:
            rows = zip(flow.tolist(), source_plane.tolist(), target_plane.tolist(), strict=True)
            names = tuple(f"{flows.names[at]}/{_planes_name(a, b)}" for at, a, b in rows)
        stripes = replace(
            self._between_ports(flows, flow, source_plane, target_plane),
            size=(flows.size / count)[flow],
            names=names,
            job=None if flows.job is None else flows.job[flow],
            stripe_of=flow,
            pins=flows.pins and _pins_of_stripes(flows.pins, flow),
        )
        return replace(step, traffic=stripes, connections=count_of(step.connections, flow))

    def _choose_planes(self, flows: Flows) -> IntArray:
        """Return the rows flow, source plane and target plane, with a column for each stripe."""
        uses_network = (np.maximum(*flows.nics) >= 0) | (flows.source != flows.target)
        is_same_plane = np.eye(self._planes, dtype=bool)
        stripes = self._working(flows, np.flatnonzero(uses_network), np.argwhere(is_same_plane))
        if self._is_joined:
            has_lost_one = np.bincount(stripes[0], minlength=len(flows)) < self._planes
            affected = np.flatnonzero(uses_network & has_lost_one)
            across = self._working(flows, affected, np.argwhere(~is_same_plane))
            stripes = np.hstack([stripes, across])
        within_servers = np.flatnonzero(~uses_network)
        first_plane = np.zeros_like(within_servers)
        return np.hstack([stripes, np.stack([within_servers, first_plane, first_plane])])

    def _working(self, flows: Flows, among: IntArray, planes: IntArray) -> IntArray:
        """Return those stripes of the flows `among` between planes[pair, 2] that have a path."""
        stripes = np.vstack([np.tile(among, len(planes)), planes.T.repeat(len(among), axis=1)])
        candidates = self._between_ports(flows, *stripes)
        sender, receiver = candidates.nics
        works = self._port_works[sender] & self._port_works[receiver]
        works[Routes(self.fabric, candidates).cut_off()] = False
        return stripes.compress(works, axis=1)

    def _between_ports(
        self, flows: Flows, flow: IntArray, source_plane: IntArray, target_plane: IntArray
    ) -> Flows:
        def port(nic: IntArray, plane: IntArray) -> IntArray:
            return np.where(nic[flow] < 0, -1, plane * self._nics + nic[flow])

        return Flows(
            source=self._leaf[source_plane, flows.source[flow]],
            target=self._leaf[target_plane, flows.target[flow]],
            size=flows.size[flow],
            source_host=port(flows.source_host, source_plane),
            target_host=port(flows.target_host, target_plane),
            relay=None if flows.relay is None else port(flows.relay, source_plane),
        )


def _pins_of_stripes(pins: Pins, flow: IntArray) -> Pins:
    """Return pins that keep the stripes of flow[stripe] on its spine, each in its own plane."""
    key = {stripe: pins.key[at] for stripe, at in enumerate(flow.tolist()) if at in pins.key}
    return replace(pins, key=key, spine=pins.spine[flow])


def _planes_name(source: int, target: int) -> str:
    return f"plane{source}" if source == target else f"plane{source}-{target}"
