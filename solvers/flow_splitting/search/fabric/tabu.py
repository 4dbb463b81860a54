"""Tabu search (Glover 1989) that moves and swaps subflows until no link exceeds a target time.

A link's utilisation is its load over what it carries in the target time, and the cost is the
weighted sum of squared utilisations above 1. Each iteration picks an overloaded link and makes the
best move of one of its subflows, which is then tabu for a few iterations.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR

PATIENCE = 400
"""Iterations without progress after which a search ends."""
MAX_CANDIDATES, MAX_PARTNERS = 24, 512
"""Subflows of an overloaded link that are tried for a move, and their swap partners."""
PENALTY = 5
"""Increase of a link's weight when no move of an unsplittable flow relieves it."""
NEUTRAL = 1e-7
"""Relative increase of the cost up to which a move is neutral; it exceeds `TIE_NOISE`."""
TABU_TENURE = 4
"""Range of the random number of iterations for which a moved subflow is tabu."""
GAP_SHARES = (1.0, 0.1)
"""Shares of the gap that `minimise_time` tries to close in one search."""
MIN_DOUBLE_SWAP_FLOWS = 6
"""Subflows on an overloaded link from which two swaps at once are tried first."""
MAX_IDLE_ITERATIONS = 3
"""Iterations without a move of unsplittable flows after which the least harmful one is made."""
PROGRESS_FACTOR = 0.999
"""An iteration makes progress if it lowers the cost by this factor."""
TIE_NOISE = 1e-9
"""Weight, relative to the cost, of the terms that break ties between moves."""


def minimise_time(
    routes: Routes, subflows: Routed, lower_bound: float, run: Run
) -> Iterator[Routed]:
    """Yield ever faster placements of unsplit flows, down to the time `lower_bound`.

    A search that aims at an unreachable time spreads the overload over many links instead of
    lowering the highest. So the later searches aim closer to the best time found.
    """
    time = routes.time(subflows)
    # The least time that a move or a swap takes off a link.
    least_size = np.diff(np.unique(subflows.size), prepend=0.0).min(initial=np.inf)
    min_gain = least_size / max(tier.max() for tier in routes.tiers)
    for gap_share in GAP_SHARES:
        while time > lower_bound * FIT_FACTOR and run.stopping() is None:
            gain = gap_share * (time - lower_bound)
            candidate = tabu_search(routes, subflows, time - gain, run, unsplittable=True)
            reached = routes.time(candidate)
            if reached * FIT_FACTOR >= time:
                if gain <= min_gain * FIT_FACTOR:
                    return  # A closer aim would ask for the same placements.
                break
            subflows = candidate
            time = reached
            yield subflows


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
    """Move subflows off links that need longer than `time`; return the fastest plan that was seen.

    The search lowers the sum of squared overloads; moves without a gain follow alternating paths.

    Parameters
    ----------
    movable
        By subflow: whether it may move. By default all may.
    distinct_paths
        No two subflows of a flow come to share a path. The subflows must be sorted by flow.
    unsplittable
        The subflows are unsplittable flows. Each may also swap routes with a smaller one, and takes
        no route that it alone overloads. Where every move harms, the weight of the overloaded link
        rises, and a move is made only after `MAX_IDLE_ITERATIONS` such steps.
    """
    state, rng = _Placement(routes, subflows, time), run.rng("relieve")
    flow, route, utilisation = subflows.flow, state.route, state.utilisation
    tabu_until = np.zeros(len(flow)) if movable is None else np.where(movable, 0.0, np.inf)
    best, best_route = (np.inf, np.inf), route.copy()
    least_cost = np.inf
    iteration = last_progress = last_move = 0
    # A step that also tries swaps sees more of a small instance.
    patience = min(PATIENCE, (2 if unsplittable else 20) * len(flow))
    while iteration - last_progress < patience and run.stopping() is None:
        iteration += 1
        overloaded = np.flatnonzero(utilisation > FIT_FACTOR)
        cost = float(_squared_overload(utilisation[overloaded]).sum())
        peak = round(float(utilisation.max()), 10)
        if (peak, cost * FIT_FACTOR) < best:
            best, best_route = (peak, cost), route.copy()
        if not len(overloaded):
            break
        is_progress = cost < least_cost * PROGRESS_FACTOR
        least_cost, last_progress = (
            (cost, iteration) if is_progress else (least_cost, last_progress)
        )
        # Alternate between the most overloaded link and a random one.
        link = overloaded[
            utilisation[overloaded].argmax() if iteration % 2 else rng.integers(len(overloaded))
        ]
        candidates, neighbours = state.subflows_near(link)
        candidates = rng.permutation(candidates[tabu_until[candidates] <= iteration])[
            :MAX_CANDIDATES
        ]
        neighbours = neighbours[tabu_until[neighbours] <= iteration]
        if (
            unsplittable
            and len(candidates) >= MIN_DOUBLE_SWAP_FLOWS
            and state.swap_twice(link, candidates, neighbours, rng)
        ):
            last_move = iteration
            continue
        change, crowding = state.move_costs(candidates, link)
        change += TIE_NOISE * cost * (crowding + rng.random(change.shape) / 10)
        for row, subflow in enumerate(candidates if distinct_paths else ()):
            siblings = slice(*np.searchsorted(flow, [flow[subflow], flow[subflow] + 1]))
            change[row, route[siblings]] = np.inf
        if unsplittable:
            is_too_slow = state.overloads_alone(candidates)
            change[is_too_slow] = np.inf
            smaller, swap_costs = state.swaps_with_smaller(candidates, neighbours, is_too_slow, rng)
            swap_costs += TIE_NOISE * cost * (len(routes.tiers) + rng.random(swap_costs.shape))
            change = np.hstack([change, swap_costs])
        lowest = change.min(initial=np.inf)
        if unsplittable and lowest >= 0:
            # With fixed weights the search circles among the links that are cheap to overload.
            state.weight[link] += PENALTY
        if np.isinf(lowest) or (
            unsplittable and lowest > NEUTRAL * cost and iteration - last_move < MAX_IDLE_ITERATIONS
        ):
            continue
        last_move = iteration
        row, column = divmod(int(change.argmin()), change.shape[1])
        moved = [candidates[row]]
        if column < routes.count:
            state.move(candidates[row], column)
        else:
            moved.append(smaller[column - routes.count])
            state.swap(*moved)
        tabu_until[moved] = [iteration + 2 + rng.integers(TABU_TENURE) for _ in moved]
    return subflows._replace(route=best_route)


class _Placement:
    """The routes of subflows, and what changing them does to the sum of squared overloads."""

    def __init__(self, routes: Routes, subflows: Routed, time: float) -> None:
        self._routes, self._flow, self._size = routes, subflows.flow, subflows.size
        self._links = routes.links(subflows.flow, subflows.route)
        self._scale = np.zeros_like(routes.rate)
        np.divide(1 / time, routes.rate, out=self._scale, where=routes.rate > 0)
        self.route = subflows.route.copy()
        self.utilisation = routes.loads(subflows) * self._scale
        """Load[link] as a share of what the link carries in `time`."""
        self.weight = np.ones_like(self.utilisation)
        """Weight[link] of its squared overload."""

    def subflows_near(self, link: int) -> tuple[IntArray, IntArray]:
        """Return the subflows on a link, and those on the other links of its leaf, pod or host."""
        tier = self._tier(link)
        width, links = self._routes.tiers[tier][0].size, self._links[tier]
        first = link - (link - self._routes.first[tier]) % width
        near = np.flatnonzero((links >= first) & (links < first + width))
        return near[links[near] == link], near[links[near] != link]

    def move_costs(self, subflows: IntArray, link: int) -> tuple[FloatArray, FloatArray]:
        """Return the cost change[subflow, route] of leaving `link`, and the new utilisation."""
        old_links, size = self._links[:, subflows, None], self._size[subflows, None]
        new_links = self._routes.every(self._flow[subflows])
        change = self._shift_cost(old_links, new_links, size).sum(axis=0)
        change[(new_links == link).any(axis=0)] = np.inf
        return change, (self.utilisation[new_links] + size * self._scale[new_links]).sum(axis=0)

    def swap_costs(self, subflows: IntArray, partners: IntArray) -> FloatArray:
        """Return change[tier, subflow, partner] if the two swap routes."""
        subflow, partner = subflows[:, None], partners[None, :]
        new_links = self._routes.links(self._flow[subflow], self.route[partner])
        partner_links = self._routes.links(self._flow[partner], self.route[subflow])
        # Where the two trade links, only the difference of their sizes moves.
        is_traded = new_links == self._links[:, partner]
        size, other = self._size[subflow], self._size[partner]
        change = self._shift_cost(
            self._links[:, subflow], new_links, np.where(is_traded, size - other, size)
        )
        change += self._shift_cost(
            self._links[:, partner], partner_links, np.where(is_traded, 0.0, other)
        )
        return change

    def swaps_with_smaller(
        self,
        subflows: IntArray,
        neighbours: IntArray,
        is_too_slow: NDArray[np.bool_],
        rng: np.random.Generator,
    ) -> tuple[IntArray, FloatArray]:
        """Return a sample of smaller neighbours, and the cost change[subflow, partner] of swaps."""
        size = self._size
        is_smaller = size[neighbours] < size[subflows].max(initial=0.0)
        partners = rng.permutation(neighbours[is_smaller])[:MAX_PARTNERS]
        change = self.swap_costs(subflows, partners).sum(axis=0)
        change[size[subflows, None] <= size[partners]] = np.inf
        change[is_too_slow[:, self.route[partners]]] = np.inf
        return partners, change

    def swap_twice(
        self, link: int, subflows: IntArray, neighbours: IntArray, rng: np.random.Generator
    ) -> bool:
        """Balance an overloaded link with an emptier one by two swaps; return whether it did.

        One swap shifts the difference of two sizes, which is too coarse for the last millionths.
        Sums of two differences are much denser. `subflows` are on the link, and `neighbours` on the
        other links of its leaf, pod or host.
        """
        utilisation, scale, tier = self.utilisation, self._scale, self._tier(link)
        links = self._links[tier, neighbours]
        emptier = np.unique(links[utilisation[links] * FIT_FACTOR < utilisation[link]])
        if not len(emptier):
            return False
        # The emptiest link gains most; the others get their turn in case no swaps fit that one.
        other = emptier[utilisation[emptier].argmin()] if rng.integers(2) else rng.choice(emptier)
        partners = neighbours[links == other][:MAX_PARTNERS]
        change = self.swap_costs(subflows, partners)
        # Judged one at a time, the swaps must overload no link of another tier.
        is_harmless = (np.delete(change, tier, axis=0) <= 0).all(axis=0)
        row, column = np.nonzero(is_harmless & np.isfinite(change[tier]))
        if len(row) < 2:
            return False
        shift = self._size[subflows[row]] - self._size[partners[column]]
        balancing_shift = (utilisation[link] - utilisation[other]) / (scale[link] + scale[other])
        # Pair each swap with the smallest one that brings their total up to `balancing_shift`.
        order = np.argsort(shift)
        second = order[
            np.searchsorted(shift[order], balancing_shift - shift).clip(max=len(order) - 1)
        ]
        miss = np.abs(shift + shift[second] - balancing_shift)
        miss[(row == row[second]) | (column == column[second])] = np.inf
        first = int(miss.argmin())
        if miss[first] >= balancing_shift:
            return False
        for swap in (first, second[first]):
            self.swap(subflows[row[swap]], partners[column[swap]])
        return True

    def overloads_alone(self, subflows: IntArray) -> NDArray[np.bool_]:
        """Return by [subflow, route] whether the subflow overloads even the empty route."""
        slowest = self._scale[self._routes.every(self._flow[subflows])].max(axis=0)
        return np.asarray(self._size[subflows, None] * slowest > FIT_FACTOR)

    def _tier(self, link: int) -> int:
        return int(np.searchsorted(self._routes.first, link, side="right")) - 1

    def _shift_cost(self, old_links: IntArray, new_links: IntArray, size: FloatArray) -> FloatArray:
        """Return change[tier, ...] if sizes move between links[tier, ...]; infinite if down."""
        utilisation, scale = self.utilisation, self._scale
        entering = _squared_overload(
            utilisation[new_links] + size * scale[new_links]
        ) - _squared_overload(utilisation[new_links])
        leaving = _squared_overload(
            utilisation[old_links] - size * scale[old_links]
        ) - _squared_overload(utilisation[old_links])
        rise = self.weight[new_links] * entering + self.weight[old_links] * leaving
        return np.where(self._routes.rate[new_links] > 0, rise * (new_links != old_links), np.inf)

    def swap(self, subflow: int, partner: int) -> None:
        """Give each of two subflows the route of the other."""
        route = self.route[subflow]
        self.move(subflow, self.route[partner])
        self.move(partner, route)

    def move(self, subflow: int, route: int) -> None:
        """Put a subflow on another route."""
        old = self._links[:, subflow]
        new = self._routes.links(self._flow[[subflow]], np.array([route]))
        self.utilisation[old] -= self._size[subflow] * self._scale[old]
        self.utilisation[new] += self._size[subflow] * self._scale[new]
        self._links[:, [subflow]] = new
        self.route[subflow] = route


def _squared_overload(utilisation: FloatArray) -> FloatArray:
    return np.square(np.maximum(utilisation - 1, 0.0))
