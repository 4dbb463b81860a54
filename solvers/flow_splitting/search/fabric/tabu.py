"""Tabu search (Glover 1989) that moves and swaps subflows until no link exceeds a target time.

A link's utilisation is its load divided by the bytes that it can carry in the target time. The cost
of a routing is the sum over the links of max(utilisation - 1, 0) ** 2. Each iteration picks an
overloaded link and makes the best move of one of its subflows, which may then not move again (it
is tabu) for a few iterations. When moves are compared, each link's term has a weight, which rises
while the link stays overloaded.

A route is the number of a path, and has one link in each tier. A tier is one layer of links in one
direction, such as all uplinks of the leaves.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR

# The constants below are tuning values.
PATIENCE = 400
"""Iterations without progress after which a search ends."""
PATIENCE_PER_SUBFLOW, PATIENCE_PER_SUBFLOW_WITH_SWAPS = 20, 2
"""A small instance gets only this many per subflow. An iteration with swaps sees more of it."""
PROGRESS_FACTOR = 0.999
"""An iteration makes progress if it lowers the cost by this factor."""
MAX_CANDIDATES = 24
"""Most subflows of an overloaded link that are tried for a move."""
MAX_PARTNERS = 512
"""Most subflows that are tried as partners for a swap."""
PENALTY = 5
"""Increase of a link's weight when no move of an unsplittable flow relieves it."""
MIN_TABU_TENURE, TABU_TENURE_RANGE = 2, 4
"""A moved subflow may move again after the minimum plus a random number of iterations."""
GAP_SHARES = (1.0, 0.1)
"""Shares of the gap that `minimise_time` tries to close in one search."""
MIN_DOUBLE_SWAP_FLOWS = 6
"""Subflows on an overloaded link from which two swaps at once are tried first."""
MAX_IDLE_ITERATIONS = 3
"""Iterations without a move of unsplittable flows after which the least harmful one is made."""
TIE_NOISE = 1e-9
"""Weight, relative to the cost, of the terms that break ties between moves."""
NEUTRAL = 1e-7
"""Relative increase of the cost up to which a move is neutral; it exceeds `TIE_NOISE`."""

_NO_SUBFLOWS = np.zeros(0, dtype=np.int64)


def minimise_time(
    routes: Routes, subflows: Routed, lower_bound: float, run: Run
) -> Iterator[Routed]:
    """Yield ever faster routings of unsplit flows, from `subflows` down to the time `lower_bound`.

    A search that aims at an unreachable time spreads the overload over many links instead of
    lowering the highest. So once the bound is missed, searches aim closer to the best time found.
    """
    best_time = routes.time(subflows)
    min_gain = _least_gain(routes, subflows)

    for gap_share in GAP_SHARES:
        # `FIT_FACTOR` is just above 1, and allows for rounding errors in comparisons.
        while best_time > lower_bound * FIT_FACTOR and run.stopping() is None:
            wanted_gain = gap_share * (best_time - lower_bound)
            candidate = tabu_search(
                routes, subflows, best_time - wanted_gain, run, unsplittable=True
            )
            candidate_time = routes.time(candidate)

            has_failed = candidate_time * FIT_FACTOR >= best_time
            if has_failed and wanted_gain <= min_gain * FIT_FACTOR:
                # The least gain of a move would have sufficed, so a closer target is no easier.
                return
            if has_failed:
                break  # Aim at the next, smaller share of the gap.

            subflows = candidate
            best_time = candidate_time
            yield subflows


def _least_gain(routes: Routes, subflows: Routed) -> float:
    """Return the least time by which a move or a swap can relieve a link.

    A move takes a flow's size off a link, and a swap the difference of two sizes. Sizes of 4, 7 and
    9 thus shift at least 2, which saves least time on the fastest link.
    """
    min_shift = np.diff(np.unique(subflows.size), prepend=0.0).min(initial=np.inf)
    max_rate = max(tier.max() for tier in routes.tiers)
    return float(min_shift / max_rate)


def tabu_search(
    routes: Routes,
    subflows: Routed,
    time: float,
    run: Run,
    *,
    movable: NDArray[np.bool_] | None = None,
    distinct_paths: bool = False,
    unsplittable: bool = False,
) -> Routed:
    """Move subflows off the links that need longer than the target `time`.

    Moves without a gain are made too, so an overload can travel along an alternating path to a link
    with free capacity.

    Parameters
    ----------
    subflows
        The initial routing. Only its routes change.
    movable
        By subflow: whether it may move. By default all may.
    distinct_paths
        Whether to keep the subflows of a flow on different paths. They must be sorted by flow.
    unsplittable
        Whether the subflows are unsplittable flows. The search then also swaps the routes of two
        flows, and raises the weights of the links that it cannot relieve.

    Returns
    -------
    The fastest routing that was seen, which may miss the target.
    """
    placement = _Placement(routes, subflows, time)
    utilisation = placement.utilisation  # Moves update this array in place.
    rng = run.rng("relieve")

    tabu_until = np.zeros(len(subflows.flow))
    if movable is not None:
        tabu_until[~movable] = np.inf

    best_route = placement.route.copy()
    best_peak = best_cost = np.inf
    cost_at_last_progress = np.inf
    iteration = last_progress = last_move = 0

    patience = _patience(len(subflows.flow), with_swaps=unsplittable)
    while iteration - last_progress < patience and run.stopping() is None:
        iteration += 1
        overloaded = np.flatnonzero(utilisation > FIT_FACTOR)
        cost = float(_squared_overload(utilisation[overloaded]).sum())
        peak = round(float(utilisation.max()), 10)  # Rounding errors must not decide a tie.

        # The best routing has the lowest peak utilisation, and at an equal peak the lowest cost.
        if peak < best_peak or (peak == best_peak and cost * FIT_FACTOR < best_cost):
            best_peak, best_cost = peak, cost
            best_route = placement.route.copy()
        if not len(overloaded):
            break
        if cost < cost_at_last_progress * PROGRESS_FACTOR:
            cost_at_last_progress = cost
            last_progress = iteration

        # Choose a link, and the subflows on it and beside it that are not tabu.
        link = _choose_link(overloaded, utilisation, iteration, rng)
        on_link, neighbours = placement.subflows_near(link)
        candidates = rng.permutation(on_link[tabu_until[on_link] <= iteration])[:MAX_CANDIDATES]
        neighbours = neighbours[tabu_until[neighbours] <= iteration]

        tries_double_swap = unsplittable and len(candidates) >= MIN_DOUBLE_SWAP_FLOWS
        if tries_double_swap and placement.swap_twice(link, candidates, neighbours, rng):
            last_move = iteration
            continue

        # `change` is the change in cost of each move, by [candidate, route].
        tie_weight = TIE_NOISE * cost
        change = placement.move_costs(candidates, link, tie_weight, rng)
        if distinct_paths:
            placement.forbid_routes_of_siblings(candidates, change)

        partners = _NO_SUBFLOWS
        if unsplittable:
            change, partners = placement.with_swaps(change, candidates, neighbours, tie_weight, rng)

        best_change = change.min(initial=np.inf)
        if unsplittable and best_change >= 0:
            # Nothing relieves the link. With fixed weights, the search would now circle among the
            # links that are cheap to overload.
            placement.weight[link] += PENALTY

            # A harmful move waits, since the rising weights may make another one worthwhile.
            is_harmful = best_change > NEUTRAL * cost
            if is_harmful and iteration - last_move < MAX_IDLE_ITERATIONS:
                continue
        if np.isinf(best_change):  # All moves are forbidden.
            continue

        last_move = iteration
        for subflow in placement.apply_cheapest(change, candidates, partners):
            tabu_until[subflow] = iteration + MIN_TABU_TENURE + rng.integers(TABU_TENURE_RANGE)

    return subflows._replace(route=best_route)


def _patience(subflow_count: int, *, with_swaps: bool) -> int:
    """Return the number of iterations without progress after which a search ends."""
    per_subflow = PATIENCE_PER_SUBFLOW_WITH_SWAPS if with_swaps else PATIENCE_PER_SUBFLOW
    return min(PATIENCE, per_subflow * subflow_count)


def _choose_link(
    overloaded: IntArray, utilisation: FloatArray, iteration: int, rng: np.random.Generator
) -> int:
    """Return the most overloaded link in odd iterations, and a random overloaded one in others."""
    if iteration % 2 == 1:
        return int(overloaded[utilisation[overloaded].argmax()])
    return int(overloaded[rng.integers(len(overloaded))])


class _Placement:
    """The current route of each subflow, with the change in cost of moves and swaps."""

    def __init__(self, routes: Routes, subflows: Routed, time: float) -> None:
        self._routes = routes
        self._flow = subflows.flow
        self._size = subflows.size
        self.route = subflows.route.copy()
        self._links = routes.links(subflows.flow, subflows.route)
        """Link[tier, subflow] of the current routes."""

        self._scale = np.zeros_like(routes.rate)
        """Utilisation[link] per byte, 1 / (rate * time); 0 for a link that is down."""
        np.divide(1 / time, routes.rate, out=self._scale, where=routes.rate > 0)
        self.utilisation = routes.loads(subflows) * self._scale
        self.weight = np.ones_like(self.utilisation)
        """Weight[link] of its squared overload."""

    def subflows_near(self, link: int) -> tuple[IntArray, IntArray]:
        """Return the subflows on a link, and their *neighbours*, which are the partners for swaps.

        The neighbours are on the other links of the same node (a leaf, pod or host) in that tier.
        """
        tier = self._tier(link)
        links = self._links[tier]

        # Within a tier, the links are numbered node by node.
        first_of_tier = self._routes.first[tier]
        rates_by_node = self._routes.tiers[tier]
        links_per_node = rates_by_node[0].size
        first_link = link - (link - first_of_tier) % links_per_node

        at_node = np.flatnonzero((links >= first_link) & (links < first_link + links_per_node))
        return at_node[links[at_node] == link], at_node[links[at_node] != link]

    def move_costs(
        self, subflows: IntArray, link: int, tie_weight: float, rng: np.random.Generator
    ) -> FloatArray:
        """Return the cost change[subflow, route] of moves; infinite unless they avoid `link`.

        A term of the order of `tie_weight` favours the least utilised route, or a random one.
        """
        size = self._size[subflows, None]
        old_links = self._links[:, subflows, None]
        new_links = self._routes.every(self._flow[subflows])  # Link[tier, subflow, route].

        change: FloatArray = self._shift_cost(old_links, new_links, size).sum(axis=0)
        change[(new_links == link).any(axis=0)] = np.inf

        new_utilisation = self.utilisation[new_links] + size * self._scale[new_links]
        change += tie_weight * (new_utilisation.sum(axis=0) + rng.random(change.shape) / 10)
        return change

    def forbid_routes_of_siblings(self, subflows: IntArray, change: FloatArray) -> None:
        """Make change[subflow, route] infinite where the subflow's flow uses that route already."""
        flow = self._flow
        for row, subflow in enumerate(subflows):
            start, end = np.searchsorted(flow, [flow[subflow], flow[subflow] + 1])
            change[row, self.route[start:end]] = np.inf

    def swap_costs(self, subflows: IntArray, partners: IntArray) -> FloatArray:
        """Return the cost change[tier, subflow, partner] if the two swap routes."""
        subflow, partner = subflows[:, None], partners[None, :]
        size, partner_size = self._size[subflow], self._size[partner]
        new_links = self._routes.links(self._flow[subflow], self.route[partner])
        new_partner_links = self._routes.links(self._flow[partner], self.route[subflow])

        # In a tier where the subflow takes over its partner's link, the two trade links. That
        # counts as one shift, by the difference of their sizes. Elsewhere each shifts its own size.
        is_traded = new_links == self._links[:, partner]
        shift = np.where(is_traded, size - partner_size, size)
        partner_shift = np.where(is_traded, 0.0, partner_size)

        change = self._shift_cost(self._links[:, subflow], new_links, shift)
        change += self._shift_cost(self._links[:, partner], new_partner_links, partner_shift)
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
        size = self._size
        is_too_slow = self._overloads_alone(subflows)
        move_change = np.where(is_too_slow, np.inf, move_change)

        is_smaller = size[neighbours] < size[subflows].max(initial=0.0)
        partners = rng.permutation(neighbours[is_smaller])[:MAX_PARTNERS]
        swap_change = self.swap_costs(subflows, partners).sum(axis=0)
        swap_change[size[subflows, None] <= size[partners]] = np.inf
        swap_change[is_too_slow[:, self.route[partners]]] = np.inf

        # Ties are broken as for moves, by the sum of the utilisations along the new route. A swap
        # counts as if all of those links were exactly full.
        utilisation_sum = len(self._routes.tiers)
        swap_change += tie_weight * (utilisation_sum + rng.random(swap_change.shape))
        return np.hstack([move_change, swap_change]), partners

    def apply_cheapest(
        self, change: FloatArray, subflows: IntArray, partners: IntArray
    ) -> list[int]:
        """Make the move or swap with the least `change`, and return the subflows that moved."""
        row, column = divmod(int(change.argmin()), change.shape[1])
        subflow = int(subflows[row])
        if column < self._routes.count:
            self.move(subflow, column)
            return [subflow]

        partner = int(partners[column - self._routes.count])
        self.swap(subflow, partner)
        return [subflow, partner]

    def swap_twice(
        self, link: int, subflows: IntArray, neighbours: IntArray, rng: np.random.Generator
    ) -> bool:
        """Balance an overloaded link with an emptier one by two swaps; return whether it did.

        One swap shifts the difference of two sizes, which is too coarse to remove an overload of a
        few millionths. Sums of two differences are much denser. `subflows` are on the link.
        """
        other_link = self._choose_emptier_link(link, neighbours, rng)
        if other_link is None:
            return False
        tier = self._tier(link)
        partners = neighbours[self._links[tier, neighbours] == other_link][:MAX_PARTNERS]

        # List the swaps that, taken alone, raise the cost in no other tier. Swap i exchanges the
        # routes of outgoing[i] and incoming[i].
        change = self.swap_costs(subflows, partners)
        is_harmless = (np.delete(change, tier, axis=0) <= 0).all(axis=0)
        row, column = np.nonzero(is_harmless & np.isfinite(change[tier]))
        outgoing, incoming = subflows[row], partners[column]
        if len(outgoing) < 2:
            return False

        # Shifting `balancing_shift` bytes would give both links the same utilisation.
        difference = self.utilisation[link] - self.utilisation[other_link]
        balancing_shift = difference / (self._scale[link] + self._scale[other_link])

        # Give each swap the second one that completes that shift. The two must not share a subflow.
        shift = self._size[outgoing] - self._size[incoming]
        second = _complements(shift, balancing_shift)
        imbalance = np.abs(shift + shift[second] - balancing_shift)
        imbalance[(outgoing == outgoing[second]) | (incoming == incoming[second])] = np.inf

        first = int(imbalance.argmin())
        if imbalance[first] >= balancing_shift:  # No closer to balance than without any swap.
            return False
        for swap in (first, second[first]):
            self.swap(outgoing[swap], incoming[swap])
        return True

    def _choose_emptier_link(
        self, link: int, neighbours: IntArray, rng: np.random.Generator
    ) -> int | None:
        """Return a link of the `neighbours` that is less utilised than `link`, or `None`."""
        utilisation = self.utilisation
        neighbour_links = self._links[self._tier(link), neighbours]
        is_emptier = utilisation[neighbour_links] * FIT_FACTOR < utilisation[link]
        emptier_links = np.unique(neighbour_links[is_emptier])
        if not len(emptier_links):
            return None

        # The emptiest link gains most. Half the time a random one is tried, in case no swaps fit.
        if rng.integers(2):
            return int(emptier_links[utilisation[emptier_links].argmin()])
        return int(rng.choice(emptier_links))

    def _overloads_alone(self, subflows: IntArray) -> NDArray[np.bool_]:
        """Return by [subflow, route] whether the subflow overloads even the empty route."""
        bottleneck_scale = self._scale[self._routes.every(self._flow[subflows])].max(axis=0)
        return np.asarray(self._size[subflows, None] * bottleneck_scale > FIT_FACTOR)

    def _tier(self, link: int) -> int:
        return int(np.searchsorted(self._routes.first, link, side="right")) - 1

    def _shift_cost(self, old_links: IntArray, new_links: IntArray, size: FloatArray) -> FloatArray:
        """Return the cost change[tier, ...] if `size` moves from old to new links[tier, ...].

        The change is infinite where the new link is down.
        """
        on_new = self.utilisation[new_links]
        on_old = self.utilisation[old_links]
        on_new_after = on_new + size * self._scale[new_links]
        on_old_after = on_old - size * self._scale[old_links]
        entering = _squared_overload(on_new_after) - _squared_overload(on_new)
        leaving = _squared_overload(on_old_after) - _squared_overload(on_old)

        change = self.weight[new_links] * entering + self.weight[old_links] * leaving
        change = np.where(new_links != old_links, change, 0.0)
        return np.where(self._routes.rate[new_links] > 0, change, np.inf)

    def swap(self, subflow: int, partner: int) -> None:
        """Give each of two subflows the route of the other."""
        route = self.route[subflow]
        self.move(subflow, self.route[partner])
        self.move(partner, route)

    def move(self, subflow: int, route: int) -> None:
        """Put a subflow on another route."""
        old_links = self._links[:, subflow]
        new_links = self._routes.links(self._flow[[subflow]], np.array([route]))
        self.utilisation[old_links] -= self._size[subflow] * self._scale[old_links]
        self.utilisation[new_links] += self._size[subflow] * self._scale[new_links]
        self._links[:, [subflow]] = new_links
        self.route[subflow] = route


def _complements(values: FloatArray, total: float) -> IntArray:
    """Return for each value the index of the smallest one that brings their sum up to `total`.

    If none does, it is that of the largest. Values of [1, 4, 6] and a total of 8 give [2, 1, 1].
    """
    order = np.argsort(values)
    position = np.searchsorted(values[order], total - values)
    return np.asarray(order[position.clip(max=len(order) - 1)])


def _squared_overload(utilisation: FloatArray) -> FloatArray:
    return np.square(np.maximum(utilisation - 1, 0.0))
