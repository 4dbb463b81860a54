"""Serial schedule generation in earliest-deadline-first order, with qubits as resources.

Repetition k of a task is released in slot k * period, and its deadline is the next release. Each
repetition is placed, without preemption, in the earliest slot from its release at which its qubits
are free. RCPSP-NP-EDF reserves a qubit only while the protocol holds it, RCPSP-NP-FPR for the full
protocol (arXiv 2111.13124). `QubitCalendar` finds the slots, and `ReleaseQueue` gives the order.

A task is one demand with its protocol, which takes `length` slots. The schedule covers the
hyperperiod, the least common multiple of the periods. `tick` raises an exception once time is up.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence

from planner.solvers.entanglement_scheduling.common.edf.admission import Tick, hyperperiod
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask, Span

Spans = Iterable[tuple[int, int, int]]
"""(qubit, first slot, slot after the last), counted from the start of a protocol."""


class QubitCalendar:
    """One bit set per qubit, in which bit t says that slot t is reserved.

    A span is an interval in which a protocol holds one qubit. It cannot begin in a slot if any of
    its own slots would be reserved: with a length of 3, the reserved slot 7 blocks 5, 6 and 7. The
    blocked slots are thus the reserved ones extended backwards (dilated) by shifts of the bit set.
    """

    def __init__(self) -> None:
        """Begin with every slot free."""
        self._taken: defaultdict[int, int] = defaultdict(int)

    def take(self, spans: Spans, start: int) -> None:
        """Reserve the spans of a protocol that starts in slot `start`."""
        taken = self._taken
        for qubit, begin, end in spans:
            taken[qubit] |= ((1 << (end - begin)) - 1) << (start + begin)

    def earliest(self, spans: Spans, first: int, last: int) -> int | None:
        """Return the earliest start in first..last at which all spans are free, if any."""
        count = last - first + 1
        if count <= 0:
            return None

        # Bit i of `blocked` is set if the protocol cannot start in slot first + i.
        taken = self._taken
        blocked = 0
        for qubit, begin, end in spans:
            length = end - begin
            # Keep the slots that the span covers for some start; bit 0 is slot first + begin.
            busy = (taken[qubit] >> (first + begin)) & ((1 << (count + length - 1)) - 1)
            if not busy:
                continue

            # Bit i of `busy` says that one of the `dilated` slots from i on is reserved. Each shift
            # doubles that range, until it is the span's length.
            dilated = 1
            while dilated < length:
                step = min(dilated, length - dilated)
                busy |= busy >> step
                dilated += step
            blocked |= busy

        feasible = ~blocked & ((1 << count) - 1)
        if not feasible:
            return None
        lowest_bit = feasible & -feasible
        return first + lowest_bit.bit_length() - 1

    def last_taken(self, qubit: int, first: int, end: int) -> int | None:
        """Return the slot after a qubit's last reserved slot in [first, end), if it has one."""
        if end <= first:
            return None
        busy = (self._taken[qubit] >> first) & ((1 << (end - first)) - 1)
        return first + busy.bit_length() if busy else None


class ReleaseQueue:
    """The queue of released repetitions of some tasks, as the published code fills it.

    Schedules are built repetition by repetition, so there is no clock. A repetition counts as
    released once a scheduled one holds a shared qubit up to its release time or later. If the queue
    is empty, the next releases are taken. Ties go to the lower `rank`: a task's label, and then its
    order of arrival. Throughout, `index` is a position in `tasks`.
    """

    def __init__(self, tasks: Sequence[PeriodicTask]) -> None:
        """Begin before anything is released."""
        self._tasks = tasks
        horizon = hyperperiod(tasks)
        self._repetitions = [horizon // task.period for task in tasks]
        self._next_repetition = [0] * len(tasks)

        # Heap of (deadline, rank, task, repetition).
        self._released: list[tuple[int, tuple[str, int], int, int]] = []

        # Heaps of future (release, task, repetition), for all tasks and per qubit. Entries that
        # were released through another heap are deleted lazily.
        self._future = [(0, index, 0) for index in range(len(tasks))]
        self._future_on: defaultdict[int, list[tuple[int, int, int]]] = defaultdict(list)
        for index, task in enumerate(tasks):
            for qubit in task.qubits:
                self._future_on[qubit].append((0, index, 0))

    def pop(self) -> tuple[int, int] | None:
        """Return the next (position in `tasks`, repetition), or `None` after the last."""
        while not self._released and self._future:
            next_release, _, _ = self._future[0]
            self._release(self._pop_due(self._future, next_release))
        if not self._released:
            return None

        _, _, index, repetition = heapq.heappop(self._released)
        return index, repetition

    def advance(self, reserved_until: Iterable[tuple[int, int]]) -> None:
        """Release at most one repetition per task, given (qubit, end) of new reservations."""
        due: set[int] = set()
        for qubit, end in reserved_until:
            future = self._future_on[qubit]
            if future and future[0][0] <= end:  # The next release on this qubit has been reached.
                due |= self._pop_due(future, end)
        self._release(due)

    def _pop_due(self, future: list[tuple[int, int, int]], until: int) -> set[int]:
        """Pop a heap's entries up to a slot, and return the tasks of those not yet released."""
        due = set()
        while future and future[0][0] <= until:
            _, index, repetition = heapq.heappop(future)
            if self._next_repetition[index] == repetition:
                due.add(index)
        return due

    def _release(self, indices: Iterable[int]) -> None:
        """Queue the next repetition of these tasks, and note the release of the one after it."""
        for index in indices:
            task = self._tasks[index]
            repetition = self._next_repetition[index]
            deadline = (repetition + 1) * task.period
            heapq.heappush(self._released, (deadline, task.rank, index, repetition))

            self._next_repetition[index] += 1
            if self._next_repetition[index] < self._repetitions[index]:
                successor = (deadline, index, repetition + 1)
                heapq.heappush(self._future, successor)
                for qubit in task.qubits:
                    heapq.heappush(self._future_on[qubit], successor)


def np_edf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts of each repetition, or `None` where one misses its deadline."""
    return _serial_schedule(tasks, [task.spans for task in tasks], tick)


def np_fpr(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts with every qubit reserved for the whole length, or `None`."""
    return _serial_schedule(tasks, [task.whole_length for task in tasks], tick)


def _serial_schedule(
    tasks: Sequence[PeriodicTask], spans: Sequence[tuple[Span, ...]], tick: Tick
) -> dict[int, list[int]] | None:
    """Return the starts by demand, or `None` if a deadline is missed; task i reserves spans[i]."""
    calendar = QubitCalendar()
    releases = ReleaseQueue(tasks)
    # `task.index` is the number of the task's demand, and not its position in `tasks`.
    starts: dict[int, list[int]] = {task.index: [] for task in tasks}

    while (job := releases.pop()) is not None:
        tick()
        position, repetition = job
        task = tasks[position]
        release = repetition * task.period
        latest_start = release + task.period - task.length
        start = calendar.earliest(spans[position], release, latest_start)
        if start is None:
            return None

        calendar.take(spans[position], start)
        starts[task.index].append(start)
        releases.advance([(qubit, start + end) for qubit, _, end in spans[position]])
    return starts
