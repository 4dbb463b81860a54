"""Equal splits of few flows: only those that overflow their links in an unsplit routing."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.grouping import rank_by
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.construction import FIT_FACTOR, merge_subflows

MAX_PLACEMENTS = 50_000
"""Most subflows that are placed for one target time, over all numbers of pieces."""


def split_overflow(routes: Routes, unsplit: Routed, time: float, run: Run) -> Iterator[Routed]:
    """Yield plans that aim at `time`, with the overflowing flows split into ever more pieces."""
    kept, overflow = separate_overflow(routes, unsplit, time)
    placements = 0
    for pieces in range(2, routes.count + 1):
        placements += pieces * len(overflow.flow)
        if not 0 < placements <= MAX_PLACEMENTS or run.stopping() is not None:
            return
        yield _spread(routes, kept, overflow, time, pieces)


def separate_overflow(routes: Routes, unsplit: Routed, time: float) -> tuple[Routed, Routed]:
    """Return the flows that fit within `time`, and the others; each link keeps its largest."""
    flows = unsplit.take(np.argsort(-unsplit.size, kind="stable"))
    fits = np.ones(len(flows.flow), dtype=bool)

    for link in routes.links(flows.flow, flows.route):
        # Flows that overflow an earlier tier leave, and so load this one no longer.
        order = np.argsort(link, kind="stable")
        size = np.where(fits, flows.size, 0.0)[order]
        total = np.cumsum(size)
        first_on_link = np.arange(len(order)) - rank_by(link[order])
        load = total - (total - size)[first_on_link]
        fits[order] &= load <= routes.rate[link[order]] * time * FIT_FACTOR

    return flows.take(np.flatnonzero(fits)), flows.take(np.flatnonzero(~fits))


def _spread(routes: Routes, kept: Routed, overflow: Routed, time: float, pieces: int) -> Routed:
    """Move each overflowing flow; if it fits nowhere, split it over its `pieces` widest paths."""
    residual = routes.rate * time - routes.loads(kept)
    rows = []
    for flow, size in zip(overflow.flow, overflow.size, strict=True):
        links = routes.every(np.array([flow]))[:, 0]
        is_open = routes.rate[links].min(axis=0) > 0
        fits_unsplit = residual[links].min(axis=0).max() * FIT_FACTOR >= size
        count = 1 if fits_unsplit else min(pieces, int(is_open.sum()))

        # Paths may share links, so their widths change with every piece.
        for _ in range(count):
            route = np.where(is_open, residual[links].min(axis=0), -np.inf).argmax()
            is_open[route] = False
            residual[links[:, route]] -= size / count
            rows.append((flow, route, size / count))

    return merge_subflows(kept, Routed._make(map(np.array, zip(*rows, strict=True))))
