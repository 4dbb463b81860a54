"""Tabu search over the sequences on machines, for job shops and projects like them.

A move takes an activity of the critical path to the front or the back of its block on one machine,
or the first or last of a block inside. Moves are rated by heads and tails (Balas, Vazacopoulos
1998; Zhang, Li, Guan, Rao 2007).
"""

import random
from collections.abc import Callable, Iterator
from itertools import pairwise

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.view import View
from planner.solvers.rcpsp.generation import has_cycle

_TENURE = (4, 10)
"""Range of the moves for which a reversed pair may not be reversed again."""
_PATIENCE = 2500
"""Moves without a gain after which the search returns to its best schedule."""

Move = tuple[list[int], bool]
"""Consecutive activities of a machine, and whether the first goes last or the last first."""


def is_shop(view: View) -> bool:
    """Return whether every activity needs at most one resource, and needs it alone.

    Lags must not form a cycle, or let an activity start before its predecessor.
    """
    held = view.demand * (view.duration > 0)[:, None]
    is_exclusive = (held == 0) | (2 * held > view.capacity)
    has_machines = held.any() and is_exclusive.all() and (np.count_nonzero(held, axis=1) <= 1).all()
    return bool(has_machines and (view.arcs[:, 2] >= 0).all()) and not has_cycle(view)


class Tabu:
    """The search on a project that `is_shop`. Index n stands for no activity."""

    def __init__(self, view: View, start: IntArray, rng: np.random.Generator) -> None:
        self._none = count = view.activities
        self._random = random.Random(int(rng.integers(2**62)))
        self._duration: list[int] = [*view.duration.tolist(), 0]
        self._users = [np.flatnonzero(work) for work in view.energy.T]
        self._entering: list[list[tuple[int, int]]] = [[] for _ in range(count)]
        self._leaving: list[list[tuple[int, int]]] = [[] for _ in range(count)]
        for source, target, lag in view.arcs.tolist():
            self._entering[target].append((source, lag))
            self._leaving[source].append((target, lag))
        self._head = [0] * (count + 1)
        self._tail = [0] * (count + 1)
        """From the start of an activity to the end of the project."""
        self._moves = 0
        self.restart(start)

    @property
    def start(self) -> IntArray:
        """The current schedule (n,)."""
        return np.array(self._head[:-1], np.int64)

    def restart(self, start: IntArray) -> None:
        """Go on from the sequences of a schedule (n,)."""
        none = self._none
        self._before = [none] * (none + 1)
        self._after = [none] * (none + 1)
        for users in self._users:
            self._link([none, *users[np.argsort(start[users])].tolist(), none])
        self._order = self._topological()
        self._update(0, none - 1)
        self._tabu: dict[tuple[int, int], int] = {}
        """The move until which the first of a pair may not be put before the second."""
        self._best = self.start
        self._gained = self._moves
        self.makespan = max(self._tail)
        """Of the best schedule since the restart."""

    def improvements(self, moves: int, stop: Callable[[], bool]) -> Iterator[IntArray]:
        """Make some moves, and yield each schedule (n,) that is the best since the restart."""
        for _ in range(moves):
            if stop():
                return
            self._moves += 1
            if self._moves - self._gained > _PATIENCE:
                self.restart(self._best)
            move = self._choose()
            if move is not None:
                self._make(move)
            length = max(self._tail)
            if length <= self.makespan:
                self._best = self.start
            if length < self.makespan:
                self.makespan, self._gained = length, self._moves
                yield self._best

    def _link(self, sequence: list[int]) -> None:
        for first, second in pairwise(sequence):
            self._after[first] = second
            self._before[second] = first

    def _topological(self) -> list[int]:
        none = self._none
        waiting = [len(arcs) + (self._before[at] != none) for at, arcs in enumerate(self._entering)]
        order = [each for each, count in enumerate(waiting) if not count]
        waiting.append(-1)
        for each in order:
            for target in [self._after[each], *(target for target, _ in self._leaving[each])]:
                waiting[target] -= 1
                if not waiting[target]:
                    order.append(target)
        return order

    def _update(self, first: int, last: int) -> None:
        """Recompute the heads from a place in the order on, and the tails up to another."""
        head, tail, duration = self._head, self._tail, self._duration
        before, after, entering, leaving = self._before, self._after, self._entering, self._leaving
        # Most time is spent here; comparisons are twice as fast as calls of `max`.
        for each in self._order[first:]:
            other = before[each]
            longest = head[other] + duration[other]
            for other, lag in entering[each]:
                if head[other] + lag > longest:
                    longest = head[other] + lag
            head[each] = longest
        for each in self._order[last::-1]:
            longest = tail[after[each]] + duration[each]
            for other, lag in leaving[each]:
                if tail[other] + lag > longest:
                    longest = tail[other] + lag
            tail[each] = longest

    def _blocks(self) -> list[list[int]]:
        """Return a random critical path, split where it leaves a machine."""
        tail, duration = self._tail, self._duration
        length, choice = max(tail), self._random.choice
        first = tail.index(length)
        if tail.count(length) > 1:
            first = choice([each for each, time in enumerate(tail) if time == length])
        blocks = [[first]]
        while tail[each := blocks[-1][-1]] > duration[each]:
            by_lag = [
                other for other, lag in self._leaving[each] if tail[other] + lag == tail[each]
            ]
            is_queued = tail[self._after[each]] + duration[each] == tail[each]
            if is_queued and (not by_lag or self._random.random() < 0.5):
                blocks[-1].append(self._after[each])
            else:
                blocks.append([choice(by_lag)])
        return blocks

    def _candidates(self) -> Iterator[Move]:
        for block in self._blocks():
            size = len(block)
            parts = [block[:end] for end in range(2, size + 1)]
            parts += [block[begin:] for begin in range(1, size - 1)]
            for part in parts:
                yield part, True
                if len(part) > 2:
                    yield part, False

    def _choose(self) -> Move | None:
        """Return the best move that is not tabu or beats the record; or else a random one."""
        best, least, forbidden = None, float("inf"), []
        until, now = self._tabu.get, self._moves
        for move in self._candidates():
            part, is_forward = move
            if not self._is_acyclic(part, is_forward):
                continue
            length = self._estimate(move)
            if length >= least:
                continue
            if length >= self.makespan and any(until(pair, 0) > now for pair in _reversed(move)):
                forbidden.append(move)
            else:
                best, least = move, length
        return self._random.choice(forbidden) if best is None and forbidden else best

    def _is_acyclic(self, part: list[int], is_forward: bool) -> bool:
        """Return whether no path of lags can join the moved activity and those it passes."""
        if is_forward:
            last = part[-1]
            for other, _ in self._leaving[part[0]]:
                if self._head[other] <= self._head[last] and self._tail[other] >= self._tail[last]:
                    return False
            return True
        first = part[0]
        for other, _ in self._entering[part[-1]]:
            if self._head[other] >= self._head[first] and self._tail[other] <= self._tail[first]:
                return False
        return True

    def _estimate(self, move: Move) -> int:
        """Return the longest path through the moved activities if the others kept their times."""
        head, tail, duration = self._head, self._tail, self._duration
        before, after = self._before[move[0][0]], self._after[move[0][-1]]
        time, longest = head[before] + duration[before], 0
        for each in _moved(move):
            for other, lag in self._entering[each]:
                if head[other] + lag > time:
                    time = head[other] + lag
            for other, lag in self._leaving[each]:
                if time + lag + tail[other] > longest:
                    longest = time + lag + tail[other]
            time += duration[each]
        return max(longest, time + tail[after])

    def _make(self, move: Move) -> None:
        part, is_forward = move
        until = self._moves + self._random.randint(*_TENURE)
        for first, second in _reversed(move):
            self._tabu[second, first] = until
        self._link([self._before[part[0]], *_moved(move), self._after[part[-1]]])
        # The moved activity takes along what depends on it within this stretch of the order.
        first, last = self._order.index(part[0]), self._order.index(part[-1])
        stretch = self._order[first : last + 1]
        arcs, neighbour = self._entering, self._before
        if not is_forward:
            stretch.reverse()
            arcs, neighbour = self._leaving, self._after
        taken, left = {stretch[0]: None}, []
        for each in stretch[1:]:
            if neighbour[each] in taken or any(other in taken for other, _ in arcs[each]):
                taken[each] = None
            else:
                left.append(each)
        self._order[first : last + 1] = [*left, *taken][:: 1 if is_forward else -1]
        self._update(first, last)


def _moved(move: Move) -> list[int]:
    """Return the activities of a move in their new sequence."""
    part, is_forward = move
    return [*part[1:], part[0]] if is_forward else [part[-1], *part[:-1]]


def _reversed(move: Move) -> list[tuple[int, int]]:
    """Return the pairs whose order a move reverses, in their new order."""
    part, is_forward = move
    if is_forward:
        return [(each, part[0]) for each in part[1:]]
    return [(part[-1], each) for each in part[:-1]]
