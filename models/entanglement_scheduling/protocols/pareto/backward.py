"""Maps a tree from its end backwards: every operation as late as what uses it allows.

Going backwards, when a generation is placed it is known until when each of its halves is held.
Time is counted here in slots before the end of the protocol.
"""

from typing import Literal, NamedTuple

from planner.models.entanglement_scheduling.protocols.chain import Chain, Placing
from planner.models.entanglement_scheduling.protocols.time_limit import check_patience
from planner.models.entanglement_scheduling.protocols.tree import Task, Tree, lay_out

Order = Literal["short", "long", "left", "right"]
"""Which of two inputs is placed first, thus last in time."""
ORDERS: tuple[Order, ...] = ("short", "long", "left", "right")
TRIALS = 40
"""Placements of operations before a tree is given up, and this many for each of them:"""
TRIALS_PER_TASK = 6
FAR = 1 << 40
"""A slot before everything."""
MOST_TASKS = 150
"""Operations of a tree that is mapped at all; it is walked by recursion."""


class Use(NamedTuple):
    """When the half of a pair is used."""

    free: int
    """Slot before the end from which on it is held: the end of the operation that consumes it."""
    ready: int
    """Slot before the end at which it must be ready: the start of what acts on it next."""


def place_backward(chain: Chain, tree: Tree) -> list[Placing]:
    """Return the operations of a tree on slots, once for each order of its inputs that fits.

    Halves go to storage where there is room; if no order fits then, only those that have to wait.

    Parameters
    ----------
    chain
        The part of a network that the tree is laid on.
    tree
        What to map.

    """
    tasks = lay_out(tree)
    if len(tasks) > MOST_TASKS:
        return []
    orders = _distinct_orders(tasks)
    for store in (True, False):
        check_patience()
        placings = [_Backward(chain, tasks, order, store=store).run() for order in orders]
        if found := [placing for placing in placings if placing is not None]:
            return found
    return []


def _distinct_orders(tasks: list[Task]) -> list[Order]:
    """Return `ORDERS` without those that arrange all inputs of a tree as an earlier one does."""
    pairs = [_inputs(tasks, task) for task in tasks if task.kind != "link"]
    found: dict[tuple[bool, ...], Order] = {}
    for order in ORDERS:
        found.setdefault(tuple(_comes_last(tasks, order, *pair) for pair in pairs), order)
    return list(found.values())


def _inputs(tasks: list[Task], task: Task) -> tuple[int, int]:
    """Return the two inputs of an operation, the left one first in a swap."""
    first, second = task.inputs
    if task.kind == "swap" and tasks[first].begin != task.begin:
        return second, first
    return first, second


def _comes_last(tasks: list[Task], order: Order, first: int, second: int) -> bool:
    """Return whether the first of two inputs is placed first."""
    one, other = tasks[first], tasks[second]
    match order:
        case "short":
            return one.path_time < other.path_time
        case "long":
            return one.path_time > other.path_time
        case "left":
            return (one.begin, first) < (other.begin, second)
        case "right":
            return (one.begin, first) > (other.begin, second)


def _stacked(spans: list[tuple[int, int]], most: int) -> list[tuple[int, int]]:
    """Return, in order, where `most` half-open intervals meet; more of them never do."""
    if len(spans) < most:
        return []
    if most == 1:
        return sorted(spans)
    found, level, since = list[tuple[int, int]](), 0, 0
    for slot, step in sorted([(a, 1) for a, _ in spans] + [(b, -1) for _, b in spans]):
        level += step
        if level == most and step > 0:
            since = slot
        elif level == most - 1 and step < 0:
            found.append((since, slot))
    return found


class _Backward:
    def __init__(self, chain: Chain, tasks: list[Task], order: Order, *, store: bool) -> None:
        self.chain = chain
        self.tasks = tasks
        self.order = order
        self.store = store
        self.capacity = [
            count for both in zip(chain.communication, chain.storage, strict=True) for count in both
        ]
        self.used: list[list[tuple[int, int]]] = [[] for _ in self.capacity]
        """Per pool, the slots before the end that were taken, in the order of `taken`."""
        self.full: list[list[tuple[int, int]]] = [[] for _ in self.capacity]
        """Per pool, the intervals in which all its qubits are taken, in ascending order."""
        self.taken: list[tuple[int, list[tuple[int, int]]]] = []
        """Pools of what was taken, in order, and where they were full before; to be given back."""
        self.at = [0] * len(tasks)
        """Slot before the end at which each task ends."""
        self.stored = [(True, True)] * len(tasks)
        self.trials = TRIALS + TRIALS_PER_TASK * len(tasks)

    def run(self) -> Placing | None:
        end = Use(0, 0)
        if not self.place(len(self.tasks) - 1, end, end):
            return None
        starts = self.pulled_back()
        first = min(starts)
        placing = Placing(self.chain)
        for task, start, stored in zip(self.tasks, starts, self.stored, strict=True):
            begin = start - first
            match task.kind:
                case "link":
                    placing.link(task.begin, task.setting, begin, stored)
                case "swap":
                    placing.swap(task.inputs[0], task.inputs[1], begin)
                case "distil":
                    placing.distil(task.inputs[0], task.inputs[1], begin, task.scheme)
        return placing

    def place(self, number: int, left: Use, right: Use) -> bool:
        """Place a task and all below it, before the uses of its two halves."""
        self.trials -= 1
        if self.trials < 0:
            return False
        match self.tasks[number].kind:
            case "link":
                return self.place_link(number, left, right)
            case "swap":
                return self.place_swap(number, left, right)
            case "distil":
                return self.place_distil(number, left, right)

    def place_link(self, number: int, left: Use, right: Use) -> bool:
        task = self.tasks[number]
        duration = self.chain.settings[task.begin][task.setting].slots
        best: tuple[int, tuple[bool, bool]] | None = None
        for flags in self.flags(task):
            until = self.latest(task, duration, (left, right), flags)
            if until is not None and (best is None or until < best[0]):
                best = (until, flags)
            if until == max(left.ready, right.ready):
                break
        if best is None:
            return False
        self.at[number], self.stored[number] = best
        until, flags = best
        for node, use, stored in zip((task.begin, task.end), (left, right), flags, strict=True):
            self.take(2 * node, until if stored else use.free, until + duration)
            if stored:
                self.take(2 * node + 1, use.free, until + duration)
        return True

    def flags(self, task: Task) -> list[tuple[bool, bool]]:
        """Return the ways to keep the two halves, the preferred one first."""
        ways = [
            [kept for kept in (self.store, not self.store) if not kept or self.chain.storage[node]]
            for node in (task.begin, task.end)
        ]
        return [(first, second) for first in ways[0] for second in ways[1]]

    def latest(
        self, task: Task, duration: int, uses: tuple[Use, Use], flags: tuple[bool, bool]
    ) -> int | None:
        """Return the slot before the end at which a generation may end at the latest."""
        left, right = uses
        left_pool = 2 * task.begin
        right_pool = 2 * task.end
        until = max(left.ready, right.ready)
        # A held qubit must be free from the use on; so far back may the generation reach.
        reach = min(
            self.full_from(left_pool + flags[0], left.free),
            self.full_from(right_pool + flags[1], right.free),
        )
        while until + duration <= reach:
            clash = max(
                self.clash(left_pool, until, until + duration) if flags[0] else -1,
                self.clash(right_pool, until, until + duration) if flags[1] else -1,
            )
            if clash < 0:
                return until
            until = clash + 1
        return None

    def place_swap(self, number: int, left: Use, right: Use) -> bool:
        task = self.tasks[number]
        duration = self.chain.physics.swap_slots
        first, second = _inputs(self.tasks, task)
        until = max(left.free, right.free)
        while self.trials > 0:
            inner = Use(until, until + duration)
            self.at[number] = until
            if self.place_both((first, left, inner), (second, inner, right)):
                return True
            until += 1
            self.give_up_if_blocked(task, (left, right), until + duration)
        return False

    def place_distil(self, number: int, left: Use, right: Use) -> bool:
        task = self.tasks[number]
        duration = self.chain.physics.distil_slots
        until = max(left.ready, right.ready)
        while self.trials > 0:
            spent, acts = Use(until, until + duration), until + duration
            kept = (Use(left.free, acts), Use(right.free, acts))
            self.at[number] = until
            first, second = task.inputs
            if self.place_both((first, *kept), (second, spent, spent)):
                return True
            until += 1
            self.give_up_if_blocked(task, (left, right), until + duration)
        return False

    def give_up_if_blocked(self, task: Task, uses: tuple[Use, Use], start: int) -> None:
        """Spend all trials if a task can start neither at slot `start` nor further back.

        Each half of its pair is held in one pool from before its start until the use. Moving the
        task back only lengthens that time, so its retries would use up the trials in vain.
        """
        for node, use in zip((task.begin, task.end), uses, strict=True):
            pools = [pool for pool in (2 * node, 2 * node + 1) if self.capacity[pool]]
            if all(self.full_from(pool, use.free) <= start for pool in pools):
                self.trials = 0

    def place_both(self, first: tuple[int, Use, Use], second: tuple[int, Use, Use]) -> bool:
        """Place two inputs, the one that is to come last in time before the other."""
        mark = len(self.taken)
        if _comes_last(self.tasks, self.order, first[0], second[0]):
            first, second = second, first
        if self.place(*second) and self.place(*first):
            return True
        self.give_back(mark)
        return False

    def full_from(self, pool: int, begin: int) -> int:
        """Return the first slot from `begin` back in which a pool is full; far back if none is."""
        for first, end in self.full[pool]:
            if end > begin:
                return first if first > begin else begin
        return FAR

    def clash(self, pool: int, begin: int, end: int) -> int:
        """Return the slot furthest back, of some, in which a pool is full; -1 if none is."""
        for first, after in reversed(self.full[pool]):
            if first < end:
                return min(after, end) - 1 if after > begin else -1
        return -1

    def take(self, pool: int, begin: int, end: int) -> None:
        self.taken.append((pool, self.full[pool]))
        self.used[pool].append((begin, end))
        self.full[pool] = _stacked(self.used[pool], self.capacity[pool])

    def give_back(self, mark: int) -> None:
        while len(self.taken) > mark:
            pool, full = self.taken.pop()
            self.used[pool].pop()
            self.full[pool] = full

    def pulled_back(self) -> list[int]:
        """Return starts, counted from the end (negative), of swaps and distillations at once.

        Earlier than it was placed, an operation frees its qubits earlier and takes none longer.
        """
        starts: list[int] = []
        ready: list[tuple[int, int]] = []
        for number, task in enumerate(self.tasks):
            if task.kind == "link":
                start = -self.at[number] - self.duration(task)
                ready.append((-self.at[number], -self.at[number]))
            elif task.kind == "swap":
                one, other = task.inputs
                if self.tasks[one].begin != task.begin:
                    one, other = other, one
                start = max(ready[one][1], ready[other][0])
                ready.append((ready[one][0], ready[other][1]))
            else:
                one, other = task.inputs
                start = max(*ready[one], *ready[other])
                ready.append((start + self.duration(task),) * 2)
            starts.append(start)
        return starts

    def duration(self, task: Task) -> int:
        match task.kind:
            case "link":
                return self.chain.settings[task.begin][task.setting].slots
            case "swap":
                return self.chain.physics.swap_slots
            case "distil":
                return self.chain.physics.distil_slots
