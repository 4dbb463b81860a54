"""The neighbourhood of tabu search: moves and swaps of subflows, and their change in cost.

A link's utilisation is its load divided by the bytes that it can carry in the target time. The cost
of a routing is the sum over the links of weight * max(utilisation - 1, 0) ** 2. A *move* gives one
subflow another route, and a *swap* exchanges the routes of a subflow and its *partner*.
"""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK

MAX_PARTNERS = 512
"""Most subflows that are tried as partners for a swap."""


class Placement:
    """The current route of each subflow, with the change in cost of moves and swaps.

    `subflows` has the columns `flow`, `route` and `size`, and is sorted by flow. `time` is the
    target time.
    """

    def __init__(self, routes: Routes, subflows: Routed, time: float) -> None:
        self._routes = routes
        self._flow = subflows.flow
        self.size = subflows.size
        self.route = subflows.route.copy()
        self.links = routes.links(subflows.flow, subflows.route)
        """Link[tier, subflow] of the current routes."""

        self.scale = np.zeros_like(routes.rate)
        """Utilisation[link] per byte, 1 / (rate * time); 0 for a link that is down."""
        np.divide(1 / time, routes.rate, out=self.scale, where=routes.rate > 0)
        self.utilisation = routes.loads(subflows) * self.scale
        self.weight = np.ones_like(self.utilisation)
        """Weight[link] of its squared overload, which the search may change."""

    def subflows_near(self, link: int) -> tuple[IntArray, IntArray]:
        """Return the subflows on a link, and their *neighbours*, which are the partners for swaps.

        The neighbours are on the other links of the same node (a leaf, pod or host) in that tier.
        """
        tier = self.tier_of(link)
        links = self.links[tier]

        # Within a tier, the links are numbered node by node, from `first_of_tier` on. Every node
        # has the same number of them, so the rates of node 0 give that number.
        first_of_tier = self._routes.tier_start[tier]
        rates_by_node = self._routes.tiers[tier]
        links_per_node = rates_by_node[0].size
        first_link = link - (link - first_of_tier) % links_per_node

        at_node = np.flatnonzero((links >= first_link) & (links < first_link + links_per_node))
        return at_node[links[at_node] == link], at_node[links[at_node] != link]

    def move_costs(
        self, subflows: IntArray, link: int, tie_weight: float, rng: np.random.Generator
    ) -> FloatArray:
        """Return the cost change[subflow, route] of moves; infinite unless they avoid `link`.

        To break ties, a route also costs `tie_weight` times the sum of its links' utilisations
        after the move, plus a little noise.
        """
        size = self.size[subflows, None]
        old_links = self.links[:, subflows, None]
        new_links = self._routes.every(self._flow[subflows])  # Link[tier, subflow, route].

        change: FloatArray = self._shift_cost(old_links, new_links, size).sum(axis=0)
        change[(new_links == link).any(axis=0)] = np.inf

        new_utilisation = self.utilisation[new_links] + size * self.scale[new_links]
        change += tie_weight * (new_utilisation.sum(axis=0) + rng.random(change.shape) / 10)
        return change

    def forbid_routes_of_siblings(self, subflows: IntArray, change: FloatArray) -> None:
        """Make change[subflow, route] infinite where the subflow's flow uses that route already."""
        flow = self._flow
        for row, subflow in enumerate(subflows):
            # The subflows of one flow are consecutive.
            start, end = np.searchsorted(flow, [flow[subflow], flow[subflow] + 1])
            change[row, self.route[start:end]] = np.inf

    def swap_costs(self, subflows: IntArray, partners: IntArray) -> FloatArray:
        """Return the cost change[tier, subflow, partner] if the two swap routes."""
        subflow, partner = subflows[:, None], partners[None, :]
        size, partner_size = self.size[subflow], self.size[partner]
        new_links = self._routes.links(self._flow[subflow], self.route[partner])
        new_partner_links = self._routes.links(self._flow[partner], self.route[subflow])

        # In a tier where the subflow takes over its partner's link, the two trade links. That
        # counts as one shift, by the difference of their sizes. Elsewhere each shifts its own size.
        is_traded = new_links == self.links[:, partner]
        shift = np.where(is_traded, size - partner_size, size)
        partner_shift = np.where(is_traded, 0.0, partner_size)

        change = self._shift_cost(self.links[:, subflow], new_links, shift)
        change += self._shift_cost(self.links[:, partner], new_partner_links, partner_shift)
        return change

    def with_swaps(
        self,
        move_change: FloatArray,
        subflows: IntArray,
        neighbours: IntArray,
        tie_weight: float,
        rng: np.random.Generator,
    ) -> tuple[FloatArray, IntArray]:
        """Extend move_change[subflow, route] by a column for each of a sample of swap partners.

        Returns the extended table and the partners. A change is infinite where the subflow alone
        would overload its new route, or where the partner is not smaller.
        """
        size = self.size
        is_too_slow = self._overloads_alone(subflows)
        move_change = np.where(is_too_slow, np.inf, move_change)

        is_smaller = size[neighbours] < size[subflows].max(initial=0.0)
        partners = rng.permutation(neighbours[is_smaller])[:MAX_PARTNERS]
        swap_change = self.swap_costs(subflows, partners).sum(axis=0)
        swap_change[size[subflows, None] <= size[partners]] = np.inf

        # A swap gives the subflow its partner's route, so these columns are [subflow, partner].
        swap_change[is_too_slow[:, self.route[partners]]] = np.inf

        # Ties are broken as for moves, by the sum of the utilisations along the new route. A swap
        # counts as if all of those links were exactly full.
        utilisation_sum = len(self._routes.tiers)
        swap_change += tie_weight * (utilisation_sum + rng.random(swap_change.shape))
        return np.hstack([move_change, swap_change]), partners

    def apply_cheapest(
        self, change: FloatArray, subflows: IntArray, partners: IntArray
    ) -> list[int]:
        """Make the move or swap with the least `change`, and return the subflows that moved.

        `change` has a row per subflow, and a column per route followed by one per partner.
        """
        row, column = divmod(int(change.argmin()), change.shape[1])
        subflow = int(subflows[row])
        if column < self._routes.count:
            self.move(subflow, column)
            return [subflow]

        partner = int(partners[column - self._routes.count])
        self.swap(subflow, partner)
        return [subflow, partner]

    def _overloads_alone(self, subflows: IntArray) -> NDArray[np.bool_]:
        """Return by [subflow, route] whether the subflow overloads even the empty route."""
        # Take the slowest link of each route over the tiers.
        bottleneck_scale = self.scale[self._routes.every(self._flow[subflows])].max(axis=0)
        return np.asarray(self.size[subflows, None] * bottleneck_scale > TIME_SLACK)

    def tier_of(self, link: int) -> int:
        """Return the tier to which a link belongs."""
        return int(np.searchsorted(self._routes.tier_start, link, side="right")) - 1

    def _shift_cost(self, old_links: IntArray, new_links: IntArray, size: FloatArray) -> FloatArray:
        """Return the cost change[tier, ...] if `size` moves from old to new links[tier, ...].

        The change is infinite where the new link is down.
        """
        on_new = self.utilisation[new_links]
        on_old = self.utilisation[old_links]
        on_new_after = on_new + size * self.scale[new_links]
        on_old_after = on_old - size * self.scale[old_links]
        entering = squared_overload(on_new_after) - squared_overload(on_new)
        leaving = squared_overload(on_old_after) - squared_overload(on_old)

        change = self.weight[new_links] * entering + self.weight[old_links] * leaving
        change = np.where(new_links != old_links, change, 0.0)
        cost_change: FloatArray = np.where(self._routes.rate[new_links] > 0, change, np.inf)
        return cost_change

    def swap(self, subflow: int, partner: int) -> None:
        """Give each of two subflows the route of the other."""
        route = self.route[subflow]
        self.move(subflow, self.route[partner])
        self.move(partner, route)

    def move(self, subflow: int, route: int) -> None:
        """Put a subflow on another route."""
        old_links = self.links[:, subflow]
        new_links = self._routes.links(self._flow[[subflow]], np.array([route]))
        self.utilisation[old_links] -= self.size[subflow] * self.scale[old_links]
        self.utilisation[new_links] += self.size[subflow] * self.scale[new_links]
        self.links[:, [subflow]] = new_links
        self.route[subflow] = route


def squared_overload(utilisation: FloatArray) -> FloatArray:
    """Return the unweighted cost of links with a given utilisation."""
    return np.square(np.maximum(utilisation - 1, 0.0))
