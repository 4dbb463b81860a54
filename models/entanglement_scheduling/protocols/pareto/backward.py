"""Backward (as-late-as-possible) list scheduling of a protocol tree, with limited backtracking.

The tasks of a tree are generations of entangled pairs on the links of a chain (its leaves), swaps
and distillations. Each of the two qubits of a pair, called a half, must be held from its generation
until an operation consumes it. A generation uses a communication qubit at both nodes; each half
then either stays there or moves to a storage qubit. Node v has the qubit pools 2v (communication)
and 2v + 1 (storage).

The root is placed first, then its inputs, and so on. When a generation is reached, it is therefore
known how long both its halves must be held, and it takes the latest slots with free qubits. If an
input does not fit, its consumer moves one slot earlier and tries again.

Time runs backwards here: it counts slots before the end of the protocol. A task that ends at `end`
starts at `end + duration`, and a larger number is an earlier time.
"""

from typing import Literal, NamedTuple

from planner.models.entanglement_scheduling.protocols.chain import Chain, ProtocolBuilder
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import ProtocolTree, Task, flatten

Order = Literal["short", "long", "left", "right"]
"""Priority rule: which of an operation's two inputs is placed first, and so gets the later slots.

`short` and `long` refer to the input's critical path, `left` and `right` to its position.
"""
ORDERS: tuple[Order, ...] = ("short", "long", "left", "right")
BASE_TRIALS = 40
"""A tree is abandoned after this many placements, plus `TRIALS_PER_TASK` per operation. Both are
tuning values."""
TRIALS_PER_TASK = 6
NEVER = 1 << 40
"""A slot further back than any operation."""
MAX_TASKS = 150
"""Largest tree that is scheduled, since the search is recursive."""


class Use(NamedTuple):
    """The times, in slots before the end, that later operations impose on one half of a pair."""

    release: int
    """When its qubit becomes free again: the end of the operation that consumes the half."""
    ready: int
    """When it must be ready: the start of the next operation that acts on it."""


def place_backward(chain: Chain, tree: ProtocolTree) -> list[ProtocolBuilder]:
    """Return one schedule of a tree for each priority rule that succeeds.

    Storage qubits are preferred. If no rule succeeds that way, communication qubits are.
    """
    tasks = flatten(tree)
    if len(tasks) > MAX_TASKS:
        return []

    orders = _distinct_orders(tasks)
    for prefers_storage in (True, False):
        raise_if_stopped()
        builders = [
            _BackwardScheduler(chain, tasks, order, prefers_storage=prefers_storage).run()
            for order in orders
        ]
        feasible = [builder for builder in builders if builder is not None]
        if feasible:
            return feasible
    return []


def _distinct_orders(tasks: list[Task]) -> list[Order]:
    """Return `ORDERS` without those that arrange all inputs of a tree as an earlier one does."""
    pairs = [_inputs(tasks, task) for task in tasks if task.kind != "link"]
    distinct: dict[tuple[bool, ...], Order] = {}
    for order in ORDERS:
        arrangement = tuple(_has_priority(tasks, order, *pair) for pair in pairs)
        distinct.setdefault(arrangement, order)
    return list(distinct.values())


def _inputs(tasks: list[Task], task: Task) -> tuple[int, int]:
    """Return the two inputs of an operation, the left one first in a swap."""
    first, second = task.inputs
    if task.kind == "swap" and tasks[first].begin != task.begin:
        return second, first
    return first, second


def _has_priority(tasks: list[Task], order: Order, first: int, second: int) -> bool:
    """Return whether the task `first` is placed before the task `second` under a priority rule."""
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


def _saturated_intervals(spans: list[tuple[int, int]], capacity: int) -> list[tuple[int, int]]:
    """Return the sorted intervals in which `capacity` spans overlap; more never do."""
    if len(spans) < capacity:
        return []
    if capacity == 1:
        return sorted(spans)

    events = [(begin, 1) for begin, _ in spans] + [(end, -1) for _, end in spans]
    saturated: list[tuple[int, int]] = []
    in_use = 0
    full_since = 0
    for slot, step in sorted(events):
        in_use += step
        if in_use == capacity and step > 0:
            full_since = slot
        elif in_use == capacity - 1 and step < 0:
            saturated.append((full_since, slot))
    return saturated


class _BackwardScheduler:
    """The partial schedule of one tree under one priority rule."""

    def __init__(
        self, chain: Chain, tasks: list[Task], order: Order, *, prefers_storage: bool
    ) -> None:
        self.chain = chain
        self.tasks = tasks
        self.order = order
        self.prefers_storage = prefers_storage
        self.trials_left = BASE_TRIALS + TRIALS_PER_TASK * len(tasks)

        self.capacity: list[int] = []
        """Per pool, its number of qubits."""
        for communication, storage in zip(chain.communication, chain.storage, strict=True):
            self.capacity += (communication, storage)
        self.reserved: list[list[tuple[int, int]]] = [[] for _ in self.capacity]
        """Per pool, the reserved intervals, in the order of reservation."""
        self.full: list[list[tuple[int, int]]] = [[] for _ in self.capacity]
        """Per pool, the intervals in which all its qubits are taken, in ascending order."""
        self.undo_log: list[tuple[int, list[tuple[int, int]]]] = []
        """Per reservation, its pool and the pool's previous entry of `full`."""

        self.end_slot = [0] * len(tasks)
        """Slot before the end at which each task ends."""
        self.stored = [(True, True)] * len(tasks)
        """For each generation, whether its left and its right half move to storage."""

    def run(self) -> ProtocolBuilder | None:
        """Return the schedule in forward time, or `None` if the trials run out."""
        root = len(self.tasks) - 1
        delivery = Use(release=0, ready=0)
        if not self.place(root, delivery, delivery):
            return None

        starts = self.left_shifted_starts()
        earliest = min(starts)
        builder = ProtocolBuilder(self.chain)
        for task, start, stored in zip(self.tasks, starts, self.stored, strict=True):
            begin = start - earliest
            match task.kind:
                case "link":
                    builder.link(task.begin, task.setting, begin, stored)
                case "swap":
                    builder.swap(task.inputs[0], task.inputs[1], begin)
                case "distil":
                    builder.distil(task.inputs[0], task.inputs[1], begin, task.scheme)
        return builder

    def place(self, index: int, left: Use, right: Use) -> bool:
        """Place a task and its subtree in time for the uses of its halves; return if it fits."""
        self.trials_left -= 1
        if self.trials_left < 0:
            return False

        match self.tasks[index].kind:
            case "link":
                return self.place_link(index, left, right)
            case "swap":
                return self.place_swap(index, left, right)
            case "distil":
                return self.place_distil(index, left, right)

    def place_link(self, index: int, left: Use, right: Use) -> bool:
        """Place a generation with the storage option that lets it end latest."""
        task = self.tasks[index]
        duration = self.chain.settings[task.begin][task.setting].slots

        best_end = NEVER
        best_stored = None
        for stored in self.storage_options(task):
            end = self.latest_end(task, duration, left, right, stored)
            if end is not None and end < best_end:
                best_end = end
                best_stored = stored
            if end == max(left.ready, right.ready):  # No option can end later.
                break
        if best_stored is None:
            return False

        self.end_slot[index] = best_end
        self.stored[index] = best_stored
        start = best_end + duration
        nodes = (task.begin, task.end)
        for node, use, is_stored in zip(nodes, (left, right), best_stored, strict=True):
            if is_stored:
                self.reserve(2 * node, best_end, start)
                self.reserve(2 * node + 1, use.release, start)
            else:
                self.reserve(2 * node, use.release, start)
        return True

    def storage_options(self, task: Task) -> list[tuple[bool, bool]]:
        """Return the choices of whether to store each half, the preferred one first."""
        both_ways = (self.prefers_storage, not self.prefers_storage)
        at_left = both_ways if self.chain.storage[task.begin] else (False,)
        at_right = both_ways if self.chain.storage[task.end] else (False,)
        return [(left, right) for left in at_left for right in at_right]

    def latest_end(
        self, task: Task, duration: int, left: Use, right: Use, stored: tuple[bool, bool]
    ) -> int | None:
        """Return the latest end of a generation for which qubits are free; `None` if none is."""
        left_stored, right_stored = stored
        left_pool = 2 * task.begin
        right_pool = 2 * task.end

        # The pool that holds a half needs a free qubit all the way from generation to release.
        # Going back from the release, the first full slot thus limits how early the start can be.
        # As time runs backwards, `earliest_start` is an upper limit on `end + duration`.
        earliest_start = min(
            self.next_full_slot(left_pool + 1 if left_stored else left_pool, left.release),
            self.next_full_slot(right_pool + 1 if right_stored else right_pool, right.release),
        )

        # A stored half also needs a communication qubit during the generation itself. `clash` is
        # the earliest slot of the generation without one, or -1. Retry with an end just before it.
        end = max(left.ready, right.ready)
        while end + duration <= earliest_start:
            clash = max(
                self.last_full_slot(left_pool, end, end + duration) if left_stored else -1,
                self.last_full_slot(right_pool, end, end + duration) if right_stored else -1,
            )
            if clash < 0:
                return end
            end = clash + 1
        return None

    def place_swap(self, index: int, left: Use, right: Use) -> bool:
        """Place a swap, moving it earlier slot by slot until both inputs fit."""
        task = self.tasks[index]
        duration = self.chain.physics.swap_slots
        left_input, right_input = _inputs(self.tasks, task)

        # A swap measures the two inner halves, at the node where its inputs meet. It does not act
        # on the outer halves `left` and `right`, so it need not end before they are `ready`, but
        # only by the time that either is released. In backward time, the maximum is the earlier.
        end = max(left.release, right.release)
        while self.trials_left > 0:
            self.end_slot[index] = end
            inner = Use(end, end + duration)
            if self.place_both((left_input, left, inner), (right_input, inner, right)):
                return True
            end += 1
            self.give_up_if_blocked(task, (left, right), end + duration)
        return False

    def place_distil(self, index: int, left: Use, right: Use) -> bool:
        """Place a distillation, moving it earlier slot by slot until both inputs fit."""
        task = self.tasks[index]
        duration = self.chain.physics.distil_slots
        surviving_input, measured_input = task.inputs

        end = max(left.ready, right.ready)
        while self.trials_left > 0:
            self.end_slot[index] = end
            start = end + duration
            # All four halves must be ready at `start`. The surviving ones keep their qubits until
            # their later release, and the measured ones only until `end`.
            surviving = (surviving_input, Use(left.release, start), Use(right.release, start))
            measured = Use(end, start)
            if self.place_both(surviving, (measured_input, measured, measured)):
                return True
            end += 1
            self.give_up_if_blocked(task, (left, right), end + duration)
        return False

    def give_up_if_blocked(self, task: Task, uses: tuple[Use, Use], start: int) -> None:
        """End the search if a task can start neither at slot `start` nor earlier.

        Each half of its pair is held in one pool from before the task's start until its release.
        Moving the task earlier only lengthens that time, so all further trials would fail.
        """
        for node, use in zip((task.begin, task.end), uses, strict=True):
            pools = [pool for pool in (2 * node, 2 * node + 1) if self.capacity[pool]]
            if all(self.next_full_slot(pool, use.release) <= start for pool in pools):
                self.trials_left = 0

    def place_both(self, first: tuple[int, Use, Use], second: tuple[int, Use, Use]) -> bool:
        """Place both inputs of a task or neither; each is given as the arguments of `place`."""
        first_task, second_task = first[0], second[0]
        if not _has_priority(self.tasks, self.order, first_task, second_task):
            first, second = second, first

        mark = len(self.undo_log)
        if self.place(*first) and self.place(*second):
            return True
        self.undo_to(mark)
        return False

    def next_full_slot(self, pool: int, slot: int) -> int:
        """Return the smallest slot >= `slot` in which a pool is full, or `NEVER`."""
        for full_begin, full_end in self.full[pool]:
            if full_end > slot:
                return full_begin if full_begin > slot else slot
        return NEVER

    def last_full_slot(self, pool: int, begin: int, end: int) -> int:
        """Return the largest slot of [begin, end) in which a pool is full, or -1."""
        for full_begin, full_end in reversed(self.full[pool]):
            if full_begin < end:
                return min(full_end, end) - 1 if full_end > begin else -1
        return -1

    def reserve(self, pool: int, begin: int, end: int) -> None:
        """Take one qubit of a pool in the slots [begin, end)."""
        self.undo_log.append((pool, self.full[pool]))
        self.reserved[pool].append((begin, end))
        self.full[pool] = _saturated_intervals(self.reserved[pool], self.capacity[pool])

    def undo_to(self, mark: int) -> None:
        """Cancel all but the first `mark` reservations."""
        while len(self.undo_log) > mark:
            pool, full = self.undo_log.pop()
            self.reserved[pool].pop()
            self.full[pool] = full

    def left_shifted_starts(self) -> list[int]:
        """Return the starts in forward time, with swaps and distillations as early as possible.

        Slot 0 is the end of the protocol, so the starts are negative. The schedule stays feasible,
        since an earlier swap or distillation only frees qubits sooner.
        """
        starts: list[int] = []
        ready: list[tuple[int, int]] = []  # Per task, when its left and right half are ready.
        for index, task in enumerate(self.tasks):
            if task.kind == "link":
                end = -self.end_slot[index]
                start = end - self.chain.settings[task.begin][task.setting].slots
                ready.append((end, end))
            elif task.kind == "swap":
                left_input, right_input = _inputs(self.tasks, task)
                left_outer, left_inner = ready[left_input]
                right_inner, right_outer = ready[right_input]
                start = max(left_inner, right_inner)
                ready.append((left_outer, right_outer))
            else:
                first, second = task.inputs
                start = max(*ready[first], *ready[second])
                end = start + self.chain.physics.distil_slots
                ready.append((end, end))
            starts.append(start)
        return starts
