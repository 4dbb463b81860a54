"""Equal striping of each flow over the ports of its NICs, on a fabric with several planes.

Each NIC has one port in every plane. NCCL merges these ports, opens the queue pairs of a connection
on each, and sends equally on all of them (transport/net_ib/connect.cc). A stripe is the share of a
flow between two ports of the same plane. If a stripe has no path, the others share its bytes. Where
the planes are joined at the spines, such a flow also uses the pairs of ports in different planes.

The stripes are ordinary flows on the unfolded fabric, in which each plane's copy of a leaf is a
leaf of its own, and port p of NIC n is the host p * NICs + n.
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Flows, Pins, Step, count_of
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies, unfold_planes


class _Stripes(NamedTuple):
    """Stripes as columns: the flow of each, and the planes of its sending and receiving port."""

    flow: IntArray
    source_plane: IntArray
    target_plane: IntArray


class Striping:
    """Divides flows between NICs into stripes, which are flows on the unfolded `fabric`."""

    def __init__(self, topology: LeafSpine) -> None:
        folded = compile_fabric(topology)
        assert folded.port is not None  # The rate[NIC, plane] of the ports; 0 for a failed one.
        self.fabric = unfold_planes(topology)
        self._leaf_copy = leaf_copies(topology)  # The unfolded leaf[plane, leaf].
        self._nics, self._planes = folded.port.shape
        self._is_joined = not folded.has_separate_planes
        # Whether the port of each unfolded host works. An end without a NIC has the host -1, and
        # so reads the appended `True`.
        self._port_works = np.append(folded.port.T.ravel() > 0, True)

    def of(self, step: Step) -> Step | None:
        """Return the step with a flow for each stripe; `None` if some flow has no path at all.

        Each stripe gets an equal share of its flow's size, and the same job, phase, pinned spine
        and number of connections as the flow.
        """
        flows = step.flows
        stripes = self._choose_planes(flows)
        flow = stripes.flow
        stripes_per_flow = np.bincount(flow, minlength=len(flows))
        if not stripes_per_flow.all():
            return None

        striped_flows = replace(
            self._between_ports(flows, stripes),
            size=(flows.size / stripes_per_flow)[flow],
            names=None if flows.names is None else _stripe_names(flows.names, stripes),
            job=None if flows.job is None else flows.job[flow],
            phase=None if flows.phase is None else flows.phase[flow],
            stripe_of=flow,
            pins=None if flows.pins is None else _pins_of_stripes(flows.pins, flow),
        )
        return replace(step, traffic=striped_flows, connections=count_of(step.connections, flow))

    def _choose_planes(self, flows: Flows) -> _Stripes:
        """Return the stripes of all flows, leaving out those without a path."""
        sender, receiver = flows.nics  # -1 for an end without a NIC.
        uses_nic = np.maximum(sender, receiver) >= 0
        changes_leaf = flows.source != flows.target
        uses_network = uses_nic | changes_leaf
        is_same_plane = np.eye(self._planes, dtype=bool)

        # A flow on the network has a stripe within each plane in which it has a path.
        within = self._working(flows, np.flatnonzero(uses_network), np.argwhere(is_same_plane))
        groups = [within]

        # On joined planes, a flow that has lost a stripe also uses ports of different planes.
        if self._is_joined:
            has_lost_stripe = np.bincount(within.flow, minlength=len(flows)) < self._planes
            affected = np.flatnonzero(uses_network & has_lost_stripe)
            groups.append(self._working(flows, affected, np.argwhere(~is_same_plane)))

        # A flow within a server uses no port, and stays in one piece.
        within_servers = np.flatnonzero(~uses_network)
        first_plane = np.zeros_like(within_servers)
        groups.append(_Stripes(within_servers, first_plane, first_plane))
        return _Stripes._make(np.concatenate(column) for column in zip(*groups, strict=True))

    def _working(self, flows: Flows, among: IntArray, plane_pairs: IntArray) -> _Stripes:
        """Return the stripes that have a path, of all flows `among` and all `plane_pairs`.

        Each row of `plane_pairs` is a source plane and a target plane.
        """
        # The candidates are all combinations, in the order [pair of planes, flow].
        source_plane, target_plane = plane_pairs.T.repeat(len(among), axis=1)
        flow = np.tile(among, len(plane_pairs))
        candidates = self._between_ports(flows, _Stripes(flow, source_plane, target_plane))

        sender, receiver = candidates.nics
        works = self._port_works[sender] & self._port_works[receiver]
        without_path = Routes(self.fabric, candidates).cut_off()
        works[without_path] = False
        return _Stripes(flow[works], source_plane[works], target_plane[works])

    def _between_ports(self, flows: Flows, stripes: _Stripes) -> Flows:
        """Return the stripes as flows on the unfolded fabric, each with its flow's full size."""
        flow, source_plane, target_plane = stripes

        def port(nic: IntArray, plane: IntArray) -> IntArray:
            """Return the unfolded host of each stripe, given nic[flow] and plane[stripe]."""
            host: IntArray = np.where(nic[flow] < 0, -1, plane * self._nics + nic[flow])
            return host

        # A relay is a host of the sending server that takes the flow over and sends it on its NIC.
        return Flows(
            source=self._leaf_copy[source_plane, flows.source[flow]],
            target=self._leaf_copy[target_plane, flows.target[flow]],
            size=flows.size[flow],
            source_host=port(flows.source_host, source_plane),
            target_host=port(flows.target_host, target_plane),
            relay=None if flows.relay is None else port(flows.relay, source_plane),
        )


def _pins_of_stripes(pins: Pins, flow_of_stripe: IntArray) -> Pins:
    """Return pins that keep every stripe on the spine of its flow, in the stripe's own plane."""
    key = {
        stripe: pins.key[flow]
        for stripe, flow in enumerate(flow_of_stripe.tolist())
        if flow in pins.key
    }
    return replace(pins, key=key, spine=pins.spine[flow_of_stripe])


def _stripe_names(flow_names: tuple[str, ...], stripes: _Stripes) -> tuple[str, ...]:
    """Return names such as `backup/plane1`, or `backup/plane0-1` for a change of planes."""
    names = []
    for flow, source, target in zip(*(column.tolist() for column in stripes), strict=True):
        planes = f"plane{source}" if source == target else f"plane{source}-{target}"
        names.append(f"{flow_names[flow]}/{planes}")
    return tuple(names)
