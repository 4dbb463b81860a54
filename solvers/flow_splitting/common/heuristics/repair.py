"""Greedy rip-up and reroute: subflows leave overloaded links and are split over free capacity.

A target time gives each link the capacity rate * time. Its residual is that capacity minus its
load, and is negative if the link is overloaded. Each round has two steps:

1. Evict all subflows from failed links, and from each overloaded link the subflows that relieve
   most overload, until the link is within its capacity.
2. Reinsert them largest first, splitting only those that fit on no single path.

A subflow that fits nowhere overflows: it takes the path that ends up least overloaded. Later
rounds evict its flow last, so that it displaces other flows.

A path has one link in each tier, which is one direction of one layer of links. For a tier that it
skips, it has a placeholder link of infinite rate, which is never overloaded.
"""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR, merge_subflows

# These constants are tuning values.
PATIENCE = 8
"""Rounds without progress after which the repair ends."""
PROGRESS_FACTOR = 0.9
"""A round makes progress if it lowers the total overload by this factor."""
SPLIT_BONUS = 1e-3
"""Relative preference for evicting a subflow of a flow that is split already."""
SIZE_PENALTY = 1e-6
"""Weight of a subflow's size, so that the smaller of two equally useful subflows is evicted."""
NOISE = 1e-8
"""Relative size of the random term that breaks the remaining ties in eviction."""

_SIZE_TOLERANCE = 1e-10
"""Share of a flow's size that is rounding error."""


def repair_overloads(
    routes: Routes, subflows: Routed, time: float, run: Run, fixed_load: FloatArray | float = 0.0
) -> Routed | None:
    """Move and split few subflows, so that no link needs longer than `time`.

    Parameters
    ----------
    subflows
        The routing to repair. It may use links that are down.
    fixed_load
        Load[link] of other traffic, which stays in place.

    Returns
    -------
    Routed or None
        The subflows of the last round that made progress, which may still miss the target. `None`
        if the run stops before all subflows have working paths.
    """
    capacity = routes.rate * time
    min_residual = (1 - FIT_FACTOR) * capacity  # Just below zero, to allow for rounding error.
    rng = run.rng("pour")
    overflows = np.zeros(len(routes.flows))  # How often each flow has fitted nowhere.

    best = None
    best_overload = np.inf
    stalled_rounds = 0
    while stalled_rounds < PATIENCE:
        # Evict the subflows on failed paths, whose slowest link (`routes.width`) has the rate 0.
        # A failed link then counts as exactly full, even if `fixed_load` has traffic on it.
        is_evicted = routes.width(subflows.flow, subflows.route) == 0
        residual = capacity - fixed_load - routes.loads(subflows.take(np.flatnonzero(~is_evicted)))
        residual[capacity == 0] = 0.0
        overloaded = np.flatnonzero(residual < min_residual)

        # Only a routing that uses no failed link is a candidate for the result.
        if not is_evicted.any():
            overload = -residual[overloaded].sum()
            stalled_rounds += 1
            if overload < PROGRESS_FACTOR * best_overload:
                best = subflows
                best_overload = overload
                stalled_rounds = 0
            if not len(overloaded):
                break

        _evict(
            routes, subflows, is_evicted, overloaded, residual, min_residual, overflows, rng, run
        )

        # On a common dummy route, the evicted subflows of a flow merge into one.
        unrouted = subflows._replace(route=np.zeros_like(subflows.route))
        evicted = merge_subflows(unrouted.take(np.flatnonzero(is_evicted)))
        largest_first = evicted.take(np.argsort(-evicted.size, kind="stable"))
        reinserted = _reinsert(routes, largest_first, residual, overflows, run)
        if run.stopping() is not None:
            break
        subflows = merge_subflows(subflows.take(np.flatnonzero(~is_evicted)), reinserted)
    return best


def _evict(
    routes: Routes,
    subflows: Routed,
    is_evicted: NDArray[np.bool_],
    overloaded: IntArray,
    residual: FloatArray,
    min_residual: FloatArray,
    overflows: FloatArray,
    rng: np.random.Generator,
    run: Run,
) -> None:
    """Evict subflows until each of the `overloaded` links has at least its `min_residual`.

    Updates is_evicted[subflow] and residual[link] in place.
    """
    links = routes.links(subflows.flow, subflows.route)  # By [tier of the fabric, subflow].
    is_split = np.bincount(subflows.flow) > 1

    for link in overloaded:
        if run.stopping() is not None:
            return

        # Links are numbered tier by tier, and `routes.first` holds the first link of each tier.
        tier = np.searchsorted(routes.first, link, side="right") - 1
        on_link = np.flatnonzero(links[tier] == link)
        while residual[link] < min_residual[link]:
            on_link = on_link[~is_evicted[on_link]]
            if not len(on_link):
                break

            # The relief of a subflow is the overload that its eviction removes from all its links.
            # The score is the negative relief, with three small terms that break ties.
            flow = subflows.flow[on_link]
            size = subflows.size[on_link]
            relief = np.clip(-residual[links[:, on_link]], 0.0, size).sum(axis=0)
            bonus = np.where(is_split[flow], SPLIT_BONUS, 0.0)
            relief *= 1 + bonus + NOISE * rng.random(len(on_link))
            score = SIZE_PENALTY * size - relief

            # Among the flows with the fewest overflows, evict the subflow with the lowest score.
            subflow = on_link[np.lexsort((score, overflows[flow]))[0]]
            is_evicted[subflow] = True
            residual[links[:, subflow]] += subflows.size[subflow]


def _reinsert(
    routes: Routes, evicted: Routed, residual: FloatArray, overflows: FloatArray, run: Run
) -> Routed:
    """Return new subflows for the evicted traffic; update residual[link] and overflows[flow].

    Here, the width of a path is the smallest residual of its links. The first pass puts each
    subflow on its widest path if it fits there unsplit, and postpones it otherwise. The second pass
    splits the postponed ones: each fills one widest path after another until the remainder fits on
    some path, and puts that remainder on the narrowest such path.
    """
    placed = []
    waiting = list(range(len(evicted.flow)))
    for may_split in (False, True):
        postponed = []
        for subflow in waiting:
            if run.stopping() is not None:
                break

            flow = evicted.flow[subflow]
            remaining = float(evicted.size[subflow])
            links = routes.every(np.array([flow]))[:, 0]  # By [tier of the fabric, route].
            tolerance = _SIZE_TOLERANCE * routes.flows.size[flow]
            while remaining:
                width = residual[links].min(axis=0)
                fits = (width >= remaining - tolerance) & (width > 0)
                widest = int(width.argmax())
                if not may_split and not fits[widest]:
                    postponed.append(subflow)
                    break

                size = remaining
                if width[widest] <= tolerance:  # All paths are full.
                    route = _least_overloaded_route(routes, links, residual, remaining)
                    overflows[flow] += 1
                elif not fits[widest]:  # Second pass: split off as much as the widest path holds.
                    route = widest
                    size = float(width[widest])
                elif may_split:  # Second pass: the remainder fits.
                    route = int(np.where(fits, width, np.inf).argmin())
                else:  # First pass: the subflow fits unsplit.
                    route = widest

                placed.append((flow, route, size))
                residual[links[:, route]] -= size
                remaining -= size
        waiting = postponed

    flow_of, route_of, size_of = np.array(placed, dtype=np.float64).reshape(-1, 3).T
    return Routed(flow_of.astype(np.int64), route_of.astype(np.int64), size_of)


def _least_overloaded_route(
    routes: Routes, links: IntArray, residual: FloatArray, size: float
) -> int:
    """Return the working route in links[tier, route] that is least overloaded with `size` added."""
    overload = np.maximum(size - residual[links], 0.0).sum(axis=0)
    is_working = routes.rate[links].all(axis=0)
    return int(np.where(is_working, overload, np.inf).argmin())
