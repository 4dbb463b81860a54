"""The switches of a fabric and the links between them, with the labels that constraints use."""

import functools
from collections import defaultdict
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.plan_quantity import Column
from planner.models.descriptions.switch_names import switch_selection
from planner.models.flow_splitting.network.fabric_names import FabricNames
from planner.models.flow_splitting.network.routes import CORE_DOWN, LEAF_DOWN, NO_PATH, Routes
from planner.models.flow_splitting.plans.next_hops import link_tails
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.leaf_spine import LeafSpine


class Switches:
    """The leaves, spines and core switches of a view's fabric, numbered from 0.

    Attributes
    ----------
    routes
        The numbering of the links, with their full rates.
    tail, head
        By link, the switch that it leaves and enters; -1 for placeholders and the ports of NICs.
    working
        The links between switches that are up.
    names, positions
        By switch, its name and its place, such as `pod0/spine3`. They differ if it has a real name.
    """

    def __init__(self, topology: LeafSpine, view: View) -> None:
        assert view.fabric is not None
        routes = self.routes = Routes(view.fabric)
        self.tiers = range(1 + (LEAF_DOWN if view.fabric.core is None else CORE_DOWN))
        """The tiers whose links join two switches."""
        links = np.arange(NO_PATH + 1, routes.tier_start[len(self.tiers)])
        self.working = links[routes.rate[links] > 0]

        _, first, switch = np.unique(link_tails(routes)[links], True, True)
        self.tail = np.full(len(routes.rate), -1)
        self.tail[links] = switch

        # Each upward tier is followed by the downward one, which has the same links in reverse.
        self.head = np.full_like(self.tail, -1)
        for tier in self.tiers:
            self.head[self.links_of(tier)] = self.tail[self.links_of(tier ^ 1)]

        def names_in(named: LeafSpine) -> list[str]:
            names = FabricNames(named, is_striped=view.is_striped)
            return [names.link(routes, link).tail for link in links[first].tolist()]

        self.names = self.positions = names_in(topology)
        if getattr(topology, "real_names", None):
            self.positions = names_in(topology.model_copy(update={"real_names": {}}))

    def links_of(self, tier: int) -> slice:
        """Return the links of a tier."""
        return slice(*self.routes.tier_start[tier : tier + 2])

    def column(self, switches: IntArray, of_cell: IntArray) -> Column:
        """Return the column of some switches; `of_cell` has positions among them.

        A name without its plane or pod stands for that switch in each.
        """
        names = [self.names[switch] for switch in switches.tolist()]
        positions = [self.positions[switch] for switch in switches.tolist()]
        selection = switch_selection(names, positions)
        return Column(names, of_cell, selection.aliases, selection.fallbacks)

    @functools.cached_property
    def link_names(self) -> Sequence[str]:
        """The names of the working links, and then of those that are down."""
        names = {}
        lanes: dict[tuple[int, int], int] = defaultdict(int)
        for link, (tail, head) in enumerate(np.column_stack([self.tail, self.head]).tolist()):
            if tail >= 0:
                lanes[tail, head] += 1
                suffix = f" ({lanes[tail, head]})" if lanes[tail, head] > 1 else ""
                names[link] = f"{self.names[tail]} -> {self.names[head]}{suffix}"
        return [*(names.pop(link) for link in self.working.tolist()), *names.values()]
