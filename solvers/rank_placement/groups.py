"""Search for an order in which few bytes leave the groups.

A layout lays pieces of the groups, one after another, along a path through the grid of stages and
positions. The best layouts are improved by rearranging their pieces, then by swapping nodes.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, replace

import numpy as np
from scipy import sparse

from planner.models.base.arrays import IntArray
from planner.models.rank_placement.certificate import CountingCertificate
from planner.models.rank_placement.groups import Grouping
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Answer, Run

LAYOUTS_IMPROVED = 12
REARRANGEMENTS = 1500
"""Trials per layout. Larger jobs get fewer, so that the trials handle at most `WORK` entries."""
SWEEPS = 12
"""Swaps tried per layout and position, within the same limit."""
WORK = 30_000_000


def solve_on_groups(grouping: Grouping, run: Run) -> Answer:
    """Return the best order found, with the bound. It is never worse than a baseline."""
    job = grouping.allocation
    bound, shares = grouping.bound
    proof = CountingCertificate(value=bound)
    usual = grouping.best_of([job.as_given(), job.by_name(), grouping.best_fit()])
    searched = GroupSearch(grouping, run.rng("groups")).orders(shares)
    least = np.inf
    for order in itertools.chain([usual], searched):
        if (leaving := float(grouping.leaving(order).sum())) < least:
            least = leaving
            plan = OrderPlan.of(job, order[: job.nodes])
            best = Answer(plan=plan, objective=least, certificate=proof)
            run.report("search", answer=best, bound=bound)
        if least <= bound * (1 + run.budget.gap):
            break
        if reason := run.stopping():
            return replace(best, stopped_by=reason, deterministic=False)
    return best


@dataclass(frozen=True, eq=False)
class Layout:
    """Pieces of groups along a path. The candidates past the end of the path stay unused."""

    path: IntArray
    """All positions, then the spare ones; sorted by pool."""
    pieces: list[IntArray]
    """The candidates of each piece."""


class GroupSearch:
    """Orders here list all candidates: those after the job's positions are spare."""

    def __init__(self, grouping: Grouping, rng: np.random.Generator) -> None:
        self.allocation = grouping.allocation
        self.traffic = grouping.traffic
        self.group = grouping.group
        self.members = grouping.members
        self.rng = rng
        phases = self.allocation.phases
        shape = (len(self.group), len(self.group))
        sent = sum(
            (sparse.csr_array((p.size, (p.source, p.target)), shape) for p in phases),
            sparse.csr_array(shape),
        )
        self.between = sparse.csr_array(sent + sent.T)
        """Bytes between two positions, both ways together."""
        self.pairs = sparse.triu(self.between, format="coo")

    def leaving(self, order: IntArray) -> float:
        """Return the bytes that leave the groups."""
        group = self.group[order]
        is_cut = group.take(self.pairs.row) != group.take(self.pairs.col)
        return float((self.pairs.data * is_cut).sum())

    def orders(self, shares: IntArray) -> Iterator[IntArray]:
        """Yield promising orders; `shares` has the bound's number of nodes for each group."""
        layouts = sorted(self._layouts(shares), key=lambda each: self.leaving(self._laid(each)))
        yield self._laid(layouts[0])
        size = self.pairs.nnz + len(self.group)
        for layout in layouts[:LAYOUTS_IMPROVED]:
            order = self._rearranged(layout, min(REARRANGEMENTS, WORK // size))
            yield order
            yield self._swapped(order, min(SWEEPS * self.allocation.nodes, WORK // size))

    def _layouts(self, shares: IntArray) -> Iterator[Layout]:
        stages = self.traffic.pipeline
        width = self.allocation.width
        experts = self.traffic.expert_group
        heights = {stages, *(h for h in (1, 2, 3, 4, 6, 8, 16) if h < stages)}
        for height, step in itertools.product(sorted(heights), sorted({1, experts})):
            path = self._path(height, step)
            for unit in sorted({1, step, height * step, width, height * width}):
                yield Layout(path, self._pieces(unit, np.bincount(self.group)))
                yield Layout(path, self._pieces(unit, shares))

    def _path(self, height: int, step: int) -> IntArray:
        """Return a path to and fro along strips of `height` stages, `step` columns at a time."""
        stage, column = np.divmod(np.arange(self.allocation.nodes), self.allocation.width)
        strip = stage // height
        block = np.where(strip % 2, -1, 1) * (column // step)
        downwards = np.where(block % 2, -stage, stage)
        spare = np.arange(self.allocation.nodes, len(self.group))
        path = np.concatenate([np.lexsort((column, downwards, block, strip)), spare])
        return path[np.argsort(self.allocation.pool[path], kind="stable")]

    def _pieces(self, unit: int, shares: IntArray) -> list[IntArray]:
        """Return each group's share in whole units, then the remainders, then what is left."""
        kinds: tuple[list[IntArray], ...] = ([], [], [])
        for members, share in zip(self.members, shares, strict=True):
            cuts = [share // unit * unit, share]
            for kind, piece in zip(kinds, np.split(members, cuts), strict=True):
                kind += [piece] * (len(piece) > 0)
        return [piece for kind in kinds for piece in sorted(kind, key=len, reverse=True)]

    def _laid(self, layout: Layout) -> IntArray:
        ranking = np.concatenate(layout.pieces)
        order = np.empty_like(ranking)
        order[layout.path] = ranking[np.argsort(self.allocation.pool[ranking], kind="stable")]
        return order

    def _rearranged(self, layout: Layout, trials: int) -> IntArray:
        """Return the order after random swaps and moves of pieces that add no bytes."""
        order = self._laid(layout)
        least = self.leaving(order)
        for _ in range(trials):
            pieces = list(layout.pieces)
            one, other = self.rng.integers(len(pieces), size=2)
            if self.rng.random() < 0.5:
                pieces[one], pieces[other] = pieces[other], pieces[one]
            else:
                pieces.insert(other, pieces.pop(one))
            trial = Layout(layout.path, pieces)
            laid = self._laid(trial)
            if (leaving := self.leaving(laid)) <= least:
                layout = trial
                order = laid
                least = leaving
        return order

    def _swapped(self, order: IntArray, trials: int) -> IntArray:
        """Return the order after giving random positions their best swap that adds no bytes."""
        order = order.copy()
        group = self.group[order]
        pool = self.allocation.pool
        between = self.between
        rows = np.repeat(np.arange(len(order)), np.diff(between.indptr))
        kept = np.bincount(rows, between.data * (group[rows] == group[between.indices]), len(order))
        for one in self.rng.integers(self.allocation.nodes, size=trials):
            row = slice(between.indptr[one], between.indptr[one + 1])
            partners = between.indices[row]
            if (group[partners] == group[one]).all():
                continue
            one_to_group = np.bincount(group[partners], between.data[row], len(self.members))
            to_ones_group = between @ (group == group[one])
            saved = one_to_group[group] - kept[one] + to_ones_group - kept
            saved[partners] -= 2 * between.data[row]
            saved[(group == group[one]) | (pool != pool[one])] = -np.inf
            if saved.max() < 0:
                continue
            other = self.rng.choice(np.flatnonzero(saved == saved.max()))
            order[[one, other]] = order[[other, one]]
            group[[one, other]] = group[[other, one]]
            is_inside = group[rows] == group[between.indices]
            kept = np.bincount(rows, between.data * is_inside, len(order))
        return order
