"""Search for an order in which few bytes leave the groups.

A layout lays pieces of the groups, one after another, along a path through the grid of stages and
positions. The best layouts are improved by rearranging their pieces, then by swapping nodes.
With several levels, each is first searched within the groups of those before it. Then pieces move
freely, to choose among orders that are equal on the first levels.
"""

import functools
import itertools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
from scipy import sparse

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.rank_placement.certificate import CountingCertificate
from planner.models.rank_placement.groups import Grouping
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Answer, Run

LAYOUTS_IMPROVED = 12
LATER_LAYOUTS_IMPROVED = 3
LATER_WORK = 10_000_000
"""The limits of the stages after the first."""
REARRANGEMENTS = 1500
"""Trials per layout. Larger jobs get fewer, so that the trials handle at most `WORK` entries."""
SWEEPS = 12
"""Swaps tried per layout and position, within the same limit."""
WORK = 30_000_000
PIECE_WORK = 20
"""Entries that take as long to handle as one piece."""
LEVEL_WEIGHT = 1e-4
"""Weight of a level relative to the one before it, where a search sees several."""


def solve_on_groups(grouping: Grouping, run: Run) -> Answer:
    """Return the best order found, with the bound. It is never worse than a baseline."""
    job = grouping.allocation
    proof = CountingCertificate(value=grouping.bound[0])
    reported = None
    for order in _incumbents(grouping, run):
        if order is not reported:
            reported = order
            least = grouping.by_level(order)[0]
            best = Answer(plan=OrderPlan.of(job, order), objective=least, certificate=proof)
            run.report("search", answer=best, bound=proof.value)
        if _at_bounds(grouping.levels, order, run):
            break
        if reason := run.stopping():
            return replace(best, stopped_by=reason, deterministic=False)
    return best


def _at_bounds(levels: Sequence[Grouping], order: IntArray, run: Run) -> bool:
    return all(x.leaving(order).sum() <= x.bound[0] * (1 + run.budget.gap) for x in levels)


def _incumbents(grouping: Grouping, run: Run) -> Iterator[IntArray]:
    """Yield the best order so far: first of the usual ones, then after every step of the search."""
    job, levels, rng = grouping.allocation, grouping.levels, run.rng("groups")
    best = grouping.best_of([job.as_given(), job.by_name(), grouping.best_fit(), job.by_leaf()])
    yield best
    # A stage has the level whose groups it moves, the levels it keeps, and those it improves.
    nested = [(level, levels[:at], (level,)) for at, level in enumerate(levels)]
    free = [(level, (), levels) for level in levels if grouping.further]
    for moved, kept, improved in (*nested, *free, *nested[1:]):
        if _at_bounds(improved, best, run):
            continue
        search = GroupSearch(moved, kept, improved, best, rng)
        for order in search.orders():
            # The sorted one spares the lower levels, in case the run ends before their stages.
            tried = [order, search.sorted_within_groups(order)] if grouping.further else [order]
            best = grouping.best_of([best, *(each[: job.nodes] for each in tried)])
            yield best
            if _at_bounds(improved, best, run):
                break


@dataclass(frozen=True, eq=False)
class Layout:
    """Pieces of groups along a path. The candidates past the end of the path stay unused."""

    path: IntArray
    """All positions, then the spare ones; sorted by pool."""
    pieces: list[IntArray]
    """The candidates of each piece."""


class GroupSearch:
    """Orders here list all candidates: those after the job's positions are spare."""

    def __init__(
        self,
        moved: Grouping,
        kept: Sequence[Grouping],
        improved: Sequence[Grouping],
        start: IntArray,
        rng: np.random.Generator,
    ) -> None:
        self.allocation = moved.allocation
        self.traffic = moved.traffic
        self.group = moved.group
        self.members = moved.members
        self.shares = moved.bound[1]
        self.improved = [(LEVEL_WEIGHT**at, level.group) for at, level in enumerate(improved)]
        self.is_first = not kept and len(improved) == 1
        labels = np.column_stack([self.allocation.pool, *(level.group for level in kept)])
        self.pool = np.unique(labels, axis=0, return_inverse=True)[1].ravel()
        """Pool[candidate], split by the kept groups. A position keeps its pool in `start`."""
        self.start = np.append(start, np.setdiff1d(np.arange(len(self.group)), start))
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
        """Return the weighted bytes that leave the groups of the improved levels."""
        total = 0.0
        for weight, level in self.improved:
            group = level[order]
            is_cut = group.take(self.pairs.row) != group.take(self.pairs.col)
            total += weight * float((self.pairs.data * is_cut).sum())
        return total

    def orders(self) -> Iterator[IntArray]:
        """Yield promising orders."""
        scored = []
        for layout in self._layouts():
            order = self._laid(layout)
            scored.append((self.leaving(order), layout))
            yield order
        scored.sort(key=lambda each: each[0])
        size = (self.pairs.nnz + len(self.group)) * len(self.improved)
        work = WORK if self.is_first else LATER_WORK
        swaps = min(SWEEPS * self.allocation.nodes, work // size)
        for _, layout in scored[: LAYOUTS_IMPROVED if self.is_first else LATER_LAYOUTS_IMPROVED]:
            trials = work // (size + PIECE_WORK * len(layout.pieces))
            order = self._rearranged(layout, min(REARRANGEMENTS, trials))
            yield order
            yield self._swapped(order, swaps)
        yield self._swapped(self.start, swaps)

    def sorted_within_groups(self, order: IntArray) -> IntArray:
        """Return the order in which each group fills the same positions by path."""
        by_path = self.allocation.by_path
        positions, ranks = (np.lexsort((self.pool[x], self.group[x])) for x in (order, by_path))
        return np.asarray(by_path[ranks][np.argsort(positions)])

    def _layouts(self) -> Iterator[Layout]:
        stages = self.traffic.pipeline
        width = self.allocation.width
        experts = self.traffic.expert_group
        heights = {stages, *(h for h in (1, 2, 3, 4, 6, 8, 16) if h < stages)}
        sizes = np.bincount(self.group)
        pieces = functools.cache(lambda unit: [self._pieces(unit, x) for x in (sizes, self.shares)])
        for height, step in itertools.product(sorted(heights), sorted({1, experts})):
            path = self._path(height, step)
            for unit in sorted({1, step, height * step, width, height * width}):
                yield from (Layout(path, each) for each in pieces(unit))

    def _path(self, height: int, step: int) -> IntArray:
        """Return a path to and fro along strips of `height` stages, `step` columns at a time."""
        stage, column = np.divmod(np.arange(self.allocation.nodes), self.allocation.width)
        strip = stage // height
        block = np.where(strip % 2, -1, 1) * (column // step)
        downwards = np.where(block % 2, -stage, stage)
        spare = np.arange(self.allocation.nodes, len(self.group))
        path = np.concatenate([np.lexsort((column, downwards, block, strip)), spare])
        return path[np.argsort(self.pool[self.start[path]], kind="stable")]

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
        order[layout.path] = ranking[np.argsort(self.pool[ranking], kind="stable")]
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
        pool = self.pool[order]
        cuts = [(weight, Cut(self.between, level[order])) for weight, level in self.improved]
        for one in self.rng.integers(self.allocation.nodes, size=trials):
            if not any(cut.is_on_border[one] for _, cut in cuts):
                continue
            saved = np.sum([weight * cut.savings(one) for weight, cut in cuts], axis=0)
            group = self.group[order]
            saved[(group == group[one]) | (pool != pool[one])] = -np.inf
            if saved.max() < 0:
                continue
            other = self.rng.choice(np.flatnonzero(saved == saved.max()))
            order[[one, other]] = order[[other, one]]
            cuts = [(weight, Cut(self.between, level[order])) for weight, level in self.improved]
        return order


class Cut:
    """The Kernighan-Lin gains of swaps, for the `group` of each position on one level."""

    def __init__(self, between: sparse.csr_array, group: IntArray) -> None:
        self.between, self.group = between, group
        rows = np.repeat(np.arange(len(group)), np.diff(between.indptr))
        is_inside = group[rows] == group[between.indices]
        self.kept = np.bincount(rows, between.data * is_inside, len(group))
        self.is_on_border = np.bincount(rows[~is_inside], minlength=len(group)) > 0

    def savings(self, one: int) -> FloatArray:
        """Return the bytes saved by swapping the position `one` with each other."""
        between, group = self.between, self.group
        row = slice(between.indptr[one], between.indptr[one + 1])
        partners = between.indices[row]
        one_to_group = np.bincount(group[partners], between.data[row], len(group))
        to_ones_group = between @ (group == group[one])
        saved = one_to_group[group] - self.kept[one] + to_ones_group - self.kept
        saved[partners] -= 2 * between.data[row]
        return np.where(group == group[one], 0.0, saved)
