"""The traffic of each class of flows through each spine or core switch of a fabric."""

import functools
from collections.abc import Collection, Iterator, Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.base.plan_quantity import Cells, Column
from planner.models.base.quantities import SIZE
from planner.models.flow_splitting.costs.constraints.switches import Switches
from planner.models.flow_splitting.network.fabric_names import FabricNames
from planner.models.flow_splitting.network.routes import CORE_DOWN, CORE_UP, LEAF_UP, Routes
from planner.models.flow_splitting.plan import pinned_part, uses_ecmp
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import server_ports

COLUMNS = ("job", "source", "target", "spine", "core")


class Passages:
    """The entries [class, switch] that a constraint with the given `columns` needs.

    Flows with the same labels in these columns form a class. The switches are the core switches if
    `core` is a column, and otherwise the spines. The flows of all steps are numbered in one list.
    """

    def __init__(
        self,
        topology: LeafSpine,
        view: View,
        switches: Switches,
        jobs: Sequence[str],
        columns: Collection[str],
    ) -> None:
        assert view.fabric is not None
        self._topology, self._view, self._switches, self._jobs = topology, view, switches, jobs

        self._has_cores = view.fabric.core is not None
        self._is_of_cores = self._has_cores and "core" in columns
        self._tiers = [CORE_UP] if self._is_of_cores else [LEAF_UP]
        """The tiers whose links enter the switches."""
        if self._has_cores and not self._is_of_cores:
            self._tiers.append(CORE_DOWN)
        self.switches = np.unique(switches.head[switches.links_of(self._tiers[0])])

        self._flow_columns = dict(self._columns_of_flows())
        key = np.zeros(sum(len(step.traffic) for step in view.steps), dtype=np.int64)
        for name, column in self._flow_columns.items():
            if name in columns:
                key = key * len(column.labels) + column.of_cell
        _, self._first_flow, self.class_of_flow = np.unique(key, True, True)
        self.shape = (len(self._first_flow), len(self.switches))

    def _columns_of_flows(self) -> Iterator[tuple[str, Column]]:
        """Yield the columns of the flows. An end without a host has the name of its leaf."""
        flows = [step.flows for step in self._view.steps]
        if flows[0].job is not None:
            yield "job", Column(self._jobs, flows[0].job)

        servers = server_ports(self._topology)
        server_of_nic = np.zeros(max(1, len(self._topology.host_names())), dtype=np.int64)
        for number, ports in enumerate(servers.values()):
            server_of_nic[ports] = number

        leaves = FabricNames(self._topology, is_striped=self._view.is_striped).leaves
        for name in ("source", "target"):
            host = np.concatenate([getattr(each, f"{name}_host") for each in flows])
            # The ports of a striped NIC are hosts of their own, plane by plane.
            label = server_of_nic[host % len(server_of_nic)]
            if (host >= 0).all():
                yield name, Column(list(servers), label)
                continue

            leaf = np.concatenate([getattr(each, name) for each in flows])
            label = np.where(host < 0, len(servers) + leaf, label)
            yield name, Column([*servers, *leaves], label)

    @functools.cached_property
    def cells(self) -> Cells:
        """A cell for each entry. A flow's columns are valid only if they define the classes."""
        entry = np.arange(self.shape[0] * self.shape[1])
        flow_class, switch = np.unravel_index(entry, self.shape)
        columns = {
            name: column._replace(of_cell=column.of_cell[self._first_flow][flow_class])
            for name, column in self._flow_columns.items()
        }
        if self._is_of_cores:
            columns["core"] = self._switches.column(self.switches, switch)
            columns["spine"] = self._spines_below(switch)
        else:
            columns["spine"] = self._switches.column(self.switches, switch)
        return Cells(columns, entry, SIZE)

    def _spines_below(self, core: IntArray) -> Column:
        """Return the place of the spines below each core switch, which is the same in all pods."""
        places = [self._switches.positions[switch].split("/")[-2] for switch in self.switches]
        labels, of_core = np.unique(places, return_inverse=True)
        return Column(labels.tolist(), of_core[core])

    def selection(self, entries: IntArray) -> tuple[BoolArray, BoolArray]:
        """Return which flows some entries have, and which links touch their switches."""
        flow_class, switch = np.unravel_index(entries, self.shape)
        ends = np.array([self._switches.tail, self._switches.head])
        is_touching = np.isin(ends, self.switches[switch]).any(axis=0)
        return np.isin(self.class_of_flow, flow_class), np.asarray(is_touching)

    def traffic(self, plan: FabricPlan) -> FloatArray:
        """Return the bytes[entry] of a valid plan in all steps and repeats."""
        view = self._view
        assert view.fabric is not None
        traffic = np.zeros(self.shape)
        first_flow = 0
        listed = list_subflows(view, pinned_part(plan) if uses_ecmp(plan) else plan)
        for step, subflows in zip(view.steps, listed, strict=True):
            routes = Routes(view.fabric, subflows.flows)
            flow_class = self.class_of_flow[first_flow : first_flow + len(routes.flows)]
            first_flow += len(routes.flows)

            # ECMP takes over the flows that are pinned to a failed link.
            pinned = subflows.routed(routes)
            if uses_ecmp(plan):
                pinned = pinned.take(np.flatnonzero(routes.width(pinned.flow, pinned.route)))
                hashed = np.setdiff1d(routes.flows_to_route, pinned.flow)
                traffic += step.repeat * self._spread(routes, hashed, flow_class[hashed])

            links = routes.links(pinned.flow, pinned.route)
            for switch in self._switch_of_link[links[self._tiers]]:
                enters = switch >= 0
                entry = flow_class[pinned.flow[enters]] * self.shape[1] + switch[enters]
                traffic += step.repeat * sum_by(entry, pinned.size[enters], *self.shape)
        return traffic.ravel()

    def _spread(self, routes: Routes, flow: IntArray, flow_class: IntArray) -> FloatArray:
        """Return the bytes[class, switch] of hashed flows, equally on their ends' working links."""
        traffic = np.zeros(self.shape)
        for tier in self._tiers:
            links = self._switches.links_of(tier)
            ends = len(routes.tiers[tier])
            works = (routes.rate[links] > 0).reshape(ends, -1)
            share = works / works.sum(axis=1, keepdims=True).clip(min=1)

            switch = self._switch_of_link[links].reshape(ends, -1)
            end_and_switch = np.arange(ends)[:, None] * self.shape[1] + switch
            share_of_switch = sum_by(end_and_switch.ravel(), share.ravel(), ends, self.shape[1])

            end = routes.ends[tier][flow]
            class_and_end = (flow_class * ends + end)[end >= 0]
            sent = sum_by(class_and_end, routes.flows.size[flow[end >= 0]], self.shape[0], ends)
            traffic += sent @ share_of_switch
        return traffic

    @functools.cached_property
    def _switch_of_link(self) -> IntArray:
        """By link, the position in `switches` of the switch that it enters, or else -1."""
        head = self._switches.head
        return np.where(np.isin(head, self.switches), self.switches.searchsorted(head), -1)
