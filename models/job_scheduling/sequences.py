"""Schedules as sequences of tasks on cores, and the search through all of them."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import NamedTuple

from planner.models.job_scheduling.instance import JobScheduling, ticks

FEW_TASKS = 10
"""Tasks up to which all schedules are searched."""
MOST_STATES = 30_000
"""States after which the search gives up: under a second."""
NO_JOB = -1

Steps = tuple[tuple[int, int], ...]
"""Stage and core of each task, in the order of dispatch."""


class Core(NamedTuple):
    """When a core is free, in ticks, and whose task it ran last, if moves cost time."""

    free: int
    job: int


class State(NamedTuple):
    """A partial schedule. No core is free before the last dispatch, so tasks start in order."""

    cores: tuple[Core, ...]
    started: tuple[int, ...]
    """Number of tasks, by stage."""
    end: tuple[int, ...]
    """Last end of these tasks, by stage."""


class Sequencer:
    """Extends partial schedules task by task; stages and jobs are numbered as in the view."""

    def __init__(self, instance: JobScheduling, executors: int) -> None:
        self.view = view = instance.view
        self.delay = ticks(instance.move_delay)
        self.times = [[time for time, count in s.runs for _ in range(count)] for s in view.stages]
        cores = (Core(0, NO_JOB),) * min(executors * instance.cores, instance.tasks)
        zeros = (0,) * len(view.stages)
        self.empty = State(cores, started=zeros, end=zeros)

    def may_start(self, state: State, at: int) -> bool:
        """Return whether a stage has a task left, and its parents have none."""
        left = [len(self.times[s]) - state.started[s] for s in (at, *self.view.stages[at].parents)]
        return left[0] > 0 and not any(left[1:])

    def _ready(self, end: Sequence[int], at: int) -> int:
        stage = self.view.stages[at]
        arrival = self.view.arrival[stage.job]
        return stage.wait + max((end[parent] for parent in stage.parents), default=arrival)

    def then(self, state: State, at: int, core: int) -> State:
        """Return the state after the next task of a stage was given to a core."""
        job = self.view.stages[at].job
        now = max(state.cores[core].free, self._ready(state.end, at))
        move = 0 if state.cores[core].job in (NO_JOB, job) else self.delay
        finish = now + move + self.times[at][state.started[at]]
        cores = [each if each.free >= now else Core(now, each.job) for each in state.cores]
        cores[core] = Core(finish, job if self.delay else NO_JOB)
        started = list(state.started)
        end = list(state.end)
        started[at] += 1
        end[at] = max(end[at], finish)
        return State(tuple(cores), tuple(started), tuple(end))

    def choices(self, state: State) -> Iterator[tuple[int, int]]:
        """Yield stage and core; of the cores with the same last job, the earliest is best."""
        latest_first = sorted(range(len(state.cores)), key=state.cores.__getitem__)[::-1]
        earliest = {state.cores[core].job: core for core in latest_first}
        for at in range(len(self.times)):
            if self.may_start(state, at):
                yield from ((at, core) for core in earliest.values())

    def bound(self, state: State) -> int:
        """Return a bound on the sum of completion times; it is exact for a whole schedule.

        The k-th open job ends no sooner than its paths allow, nor than the k least works take.
        """
        now = min(state.cores).free
        end = list(state.end)
        work = [0] * len(self.view.names)
        for at, stage in enumerate(self.view.stages):
            if left := self.times[at][state.started[at] :]:
                end[at] = max(end[at], max(now, self._ready(end, at)) + max(left))
                work[stage.job] += sum(left)
        ends = [max(end[own.start : own.stop]) for own in self.view.stages_of]
        by_path = sorted(each for each, left in zip(ends, work, strict=True) if left)
        by_work = (
            now + done // len(state.cores) for done in accumulate(sorted(filter(None, work)))
        )
        closed = sum(ends) - sum(by_path)
        return closed + sum(map(max, by_path, by_work)) - sum(self.view.arrival)


@dataclass(frozen=True, slots=True)
class Best:
    """The best schedule that the search found."""

    total: int
    """Sum of the completion times in ticks."""
    steps: Steps
    is_optimal: bool


def best_sequence(
    instance: JobScheduling, executors: int, is_over: Callable[[], object] = lambda: False
) -> Best:
    """Search all schedules depth first, with the most promising task first."""
    sequencer = Sequencer(instance, executors)
    best_total = math.inf
    best_steps: Steps = ()
    seen: set[object] = set()
    stack: list[tuple[int, Steps, State]] = [(0, (), sequencer.empty)]
    while stack and len(seen) < MOST_STATES and not (best_steps and is_over()):
        bound, steps, state = stack.pop()
        if bound >= best_total:
            continue
        if len(steps) == instance.tasks:
            best_total, best_steps = bound, steps
        children = []
        for step in sequencer.choices(state):
            child = sequencer.then(state, *step)
            if (key := (*sorted(child.cores), child.started, child.end)) not in seen:
                seen.add(key)
                children.append((sequencer.bound(child), (*steps, step), child))
        stack += sorted(children, reverse=True)
    return Best(int(best_total), best_steps, is_optimal=not stack)
