"""Greedy rip-up and reroute: subflows leave overloaded links and are split over free capacity.

A target time gives each link a capacity. Each round evicts the subflows that relieve most overload,
and reinserts them largest first, splitting only those that fit on no single path.
"""

import itertools

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR, merge_subflows

PATIENCE = 8
"""Rounds without progress after which the repair ends."""
PROGRESS_FACTOR = 0.9
"""A round makes progress if it lowers the total overload by this factor."""
SPLIT_BONUS, SIZE_PENALTY, NOISE = 1e-3, 1e-6, 1e-8
"""Ties in eviction go to flows that are split already, then to small subflows, then by chance."""


def repair_overloads(
    routes: Routes, subflows: Routed, time: float, run: Run, fixed_load: FloatArray | float = 0.0
) -> Routed | None:
    """Evict few subflows from failed or overloaded links, and reinsert them, aiming at `time`.

    A subflow that fits nowhere displaces others in the next round, so the result may still miss the
    target. It is `None` if the run stops first. `fixed_load` is the load[link] of other traffic.
    """
    limit, rng, best = routes.rate * time, run.rng("pour"), None
    least_excess, stalled, overflows = np.inf, 0, np.zeros(len(routes.flows))
    while stalled < PATIENCE:
        is_evicted = routes.width(subflows.flow, subflows.route) == 0
        links = routes.links(subflows.flow, subflows.route)
        is_split = np.bincount(subflows.flow) > 1
        residual = limit - fixed_load - routes.loads(subflows.take(np.flatnonzero(~is_evicted)))
        residual[limit == 0] = 0.0
        overloaded = np.flatnonzero(residual < (1 - FIT_FACTOR) * limit)
        if not is_evicted.any():
            excess = -residual[overloaded].sum()
            stalled += 1
            if excess < PROGRESS_FACTOR * least_excess:
                best, least_excess, stalled = subflows, excess, 0
            if not len(overloaded):
                break
        for link in itertools.takewhile(lambda _: run.stopping() is None, overloaded):
            tier = np.searchsorted(routes.first, link, side="right") - 1
            on_link = np.flatnonzero(links[tier] == link)
            while residual[link] < (1 - FIT_FACTOR) * limit[link] and len(
                on_link := on_link[~is_evicted[on_link]]
            ):
                relief = np.clip(-residual[links[:, on_link]], 0.0, subflows.size[on_link]).sum(
                    axis=0
                )
                bonus = np.where(is_split[subflows.flow[on_link]], SPLIT_BONUS, 0.0)
                relief *= 1 + bonus + NOISE * rng.random(len(on_link))
                score = SIZE_PENALTY * subflows.size[on_link] - relief
                subflow = on_link[np.lexsort((score, overflows[subflows.flow[on_link]]))[0]]
                is_evicted[subflow] = True
                residual[links[:, subflow]] += subflows.size[subflow]
        # On a common dummy route, the evicted subflows of a flow merge into one.
        evicted = merge_subflows(
            subflows._replace(route=np.zeros_like(subflows.route)).take(np.flatnonzero(is_evicted))
        )
        reinserted = _reinsert(
            routes, evicted.take(np.argsort(-evicted.size, kind="stable")), residual, overflows, run
        )
        if run.stopping() is not None:
            break
        subflows = merge_subflows(subflows.take(np.flatnonzero(~is_evicted)), reinserted)
    return best


def _reinsert(
    routes: Routes, evicted: Routed, residual: FloatArray, overflows: FloatArray, run: Run
) -> Routed:
    """Insert flows into residual[link], which is updated; overflows[flow] counts the failures.

    The first pass routes those that fit unsplit. The others fill their widest paths, and finish on
    the narrowest one that holds the remainder.
    """
    rows, waiting = [], list(range(len(evicted.flow)))
    for may_split in (False, True):
        batch, waiting = waiting, []
        for subflow in itertools.takewhile(lambda _: run.stopping() is None, batch):
            flow, remaining = evicted.flow[subflow], float(evicted.size[subflow])
            links = routes.every(np.array([flow]))[:, 0]
            tolerance = 1e-10 * routes.flows.size[flow]
            while remaining:
                width = residual[links].min(axis=0)
                fits = (width >= remaining - tolerance) & (width > 0)
                route, size = int(width.argmax()), remaining
                if not (fits[route] or may_split):
                    waiting.append(subflow)
                    break
                if width[route] <= tolerance:  # All paths are full: add the least overload.
                    shortfall = np.maximum(remaining - residual[links], 0.0).sum(axis=0)
                    route = int(
                        np.where(routes.rate[links].all(axis=0), shortfall, np.inf).argmin()
                    )
                    overflows[flow] += 1
                elif not fits[route]:
                    size = float(width[route])
                elif may_split:
                    route = int(np.where(fits, width, np.inf).argmin())
                rows.append((flow, route, size))
                residual[links[:, route]] -= size
                remaining -= size
    flow_of, route_of, size_of = np.array(rows, dtype=np.float64).reshape(-1, 3).T
    return Routed(flow_of.astype(np.int64), route_of.astype(np.int64), size_of)
