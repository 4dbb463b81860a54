"""Tabu search (Glover 1989) that moves and swaps parts until no link is late."""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.routed.moves import FITS

PATIENCE = 400
"""Moves without a gain until a search ends."""
TRIED, PARTNERS = 24, 512
"""Parts of a late link that are tried for a move, and parts that they may swap with."""
PENALTY = 5
"""What the weight of a link rises by when no move of a whole flow helps it."""
NEUTRAL = 1e-7
"""Share of the cost by which a move of whole flows may raise it: more than what breaks ties."""
TABU = 4
"""A part that was moved rests for up to so many moves."""
AIMS = (1.0, 0.3, 0.05)
"""Shares of the gap that `balance` tries to close in one search."""


def balance(routes: Routes, parts: Routed, floor: float, run: Run) -> Iterator[Routed]:
    """Yield ever faster placements of whole flows, down to the time `floor`.

    A search that aims at an unreachable time spreads the overload over many links instead of
    lowering the highest. So the later searches aim closer to the best time found.
    """
    time = routes.time(parts)
    for aim in AIMS:
        while time > floor * FITS and run.stopping() is None:
            target = time - aim * (time - floor)
            found = relieve(routes, parts, target, run, whole=True)
            reached = routes.time(found)
            if reached * FITS >= time:
                break
            parts = found
            time = reached
            yield parts


def relieve(
    routes: Routes,
    parts: Routed,
    time: float,
    run: Run,
    *,
    movable: NDArray[np.bool_] | None = None,
    apart: bool = False,
    whole: bool = False,
) -> Routed:
    """Move parts off links that need longer than `time`; return the fastest plan that was seen.

    The search lowers the sum of squared overloads; moves without a gain follow alternating paths.

    Parameters
    ----------
    movable
        By part: whether it may move. By default all may.
    apart
        No two parts of a flow come to share a path. The parts must be sorted by flow.
    whole
        The parts are unsplittable flows. Each may also swap routes with a smaller one, and takes
        no route on which it alone is late. Where every move harms, none is made, and the weight of
        the late link rises instead.
    """
    state, rng = _Placement(routes, parts, time), run.rng("relieve")
    flow, route, use = parts.flow, state.route, state.use
    rests = np.zeros(len(flow))
    rests[[] if movable is None else ~movable] = np.inf
    best, least, found, move, gained = (np.inf, np.inf), np.inf, route.copy(), 0, 0
    # A step that also tries swaps sees more of a small instance.
    patience = min(PATIENCE, (5 if whole else 20) * len(flow))
    while move - gained < patience and run.stopping() is None:
        over, move = np.flatnonzero(use > FITS), move + 1
        cost = float(_overload(use[over]).sum())
        if (score := (round(float(use.max()), 10), cost * FITS)) < best:
            best, found = (score[0], cost), route.copy()
        if not len(over):
            break
        least, gained = (cost, move) if cost < least * 0.999 else (least, gained)
        link = over[use[over].argmax() if move % 2 else rng.integers(len(over))]
        on, beside = state.around(link)
        on = rng.permutation(on[rests[on] <= move])[:TRIED]
        change, crowding = state.moving(on, link)
        change += 1e-9 * cost * (crowding + rng.random(change.shape) / 10)
        for row, part in enumerate(on if apart else ()):
            change[row, route[slice(*np.searchsorted(flow, flow[part] + np.arange(2)))]] = np.inf
        if whole:
            is_late = state.is_late_alone(on)
            change[is_late] = np.inf
            beside = rng.permutation(beside[rests[beside] <= move])[:PARTNERS]
            swapping = state.swapping(on, beside)
            swapping[is_late[:, route[beside]]] = np.inf
            swapping += 1e-9 * cost * (len(routes.tiers) + rng.random(swapping.shape))
            change = np.hstack([change, swapping])
        lowest = change.min(initial=np.inf)
        if whole and lowest >= 0:
            # With fixed weights the search circles among the links that are cheap to overload.
            state.weight[link] += PENALTY
        if np.isinf(lowest) or (whole and lowest > NEUTRAL * cost):
            continue
        row, column = divmod(int(change.argmin()), change.shape[1])
        new_routes = {on[row]: column}
        if column >= routes.count:
            partner = beside[column - routes.count]
            new_routes = {on[row]: route[partner], partner: route[on[row]]}
        for part, new_route in new_routes.items():
            state.move(part, new_route)
            rests[part] = move + 2 + rng.integers(TABU)
    return parts._replace(route=found)


class _Placement:
    """The routes of parts, and what changing them does to the sum of squared overloads."""

    def __init__(self, routes: Routes, parts: Routed, time: float) -> None:
        self._routes, self._flow, self._size = routes, parts.flow, parts.size
        self._links = routes.links(parts.flow, parts.route)
        self._scale = np.zeros_like(routes.rate)
        np.divide(1 / time, routes.rate, out=self._scale, where=routes.rate > 0)
        self.route = parts.route.copy()
        self.use = routes.loads(parts) * self._scale
        """Use[link]: its load as a share of what it carries in `time`."""
        self.weight = np.ones_like(self.use)
        """Weight[link] of its squared overload."""

    def around(self, link: int) -> tuple[IntArray, IntArray]:
        """Return the parts on a link, and those on the other links of its leaf, pod or host."""
        tier = np.searchsorted(self._routes.first, link, side="right") - 1
        width, links = self._routes.tiers[tier][0].size, self._links[tier]
        first = link - (link - self._routes.first[tier]) % width
        near = np.flatnonzero((links >= first) & (links < first + width))
        return near[links[near] == link], near[links[near] != link]

    def moving(self, parts: IntArray, link: int) -> tuple[FloatArray, FloatArray]:
        """Return change[part, route] if parts leave their link, and the use of the new links."""
        here, size = self._links[:, parts, None], self._size[parts, None]
        there = self._routes.every(self._flow[parts])
        change = self._shift(here, there, size)
        change[(there == link).any(axis=0)] = np.inf
        return change, (self.use[there] + size * self._scale[there]).sum(axis=0)

    def swapping(self, parts: IntArray, partners: IntArray) -> FloatArray:
        """Return change[part, partner] if the two swap routes; only smaller partners help."""
        part, partner = parts[:, None], partners[None, :]
        there = self._routes.links(self._flow[part], self.route[partner])
        back = self._routes.links(self._flow[partner], self.route[part])
        # Where the two trade links, only the difference of their sizes moves.
        is_traded = there == self._links[:, partner]
        size, smaller = self._size[part], self._size[partner]
        change = self._shift(self._links[:, part], there, size - smaller * is_traded)
        change += self._shift(self._links[:, partner], back, smaller * ~is_traded)
        change[size <= smaller] = np.inf
        return change

    def is_late_alone(self, parts: IntArray) -> NDArray[np.bool_]:
        """Return by [part, route] whether the part overloads the route even if that is empty."""
        slowest = self._scale[self._routes.every(self._flow[parts])].max(axis=0)
        return np.asarray(self._size[parts, None] * slowest > FITS)

    def _shift(self, here: IntArray, there: IntArray, size: FloatArray) -> FloatArray:
        """Return the change if sizes move between links[tier, ...]; infinite without a path."""
        use, scale = self.use, self._scale
        entering = _overload(use[there] + size * scale[there]) - _overload(use[there])
        leaving = _overload(use[here] - size * scale[here]) - _overload(use[here])
        rise = self.weight[there] * entering + self.weight[here] * leaving
        has_path = self._routes.rate[there].all(axis=0)
        return np.where(has_path, (rise * (there != here)).sum(axis=0), np.inf)

    def move(self, part: int, route: int) -> None:
        """Put a part on another route."""
        old, new = self._links[:, part], self._routes.links(self._flow[[part]], np.array([route]))
        self.use[old] -= self._size[part] * self._scale[old]
        self.use[new] += self._size[part] * self._scale[new]
        self._links[:, [part]] = new
        self.route[part] = route


def _overload(use: FloatArray) -> FloatArray:
    return np.square(np.maximum(use - 1, 0.0))
