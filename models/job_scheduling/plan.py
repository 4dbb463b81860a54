"""The plan, and its replay from event to event with equal tasks that start together as one."""

import math
from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.artefacts import Plan
from planner.models.base.record import Count, Name, Number
from planner.models.job_scheduling.instance import MOST_TASKS, JobScheduling, ticks

Rule = Literal["fifo", "fair", "shortest_work", "shortest_remaining", "hold", "order"]

RULES: dict[Rule, str] = {
    "fifo": "the job that arrived first (Spark's default)",
    "fair": "the job with the fewest running tasks (Spark's FAIR with a pool per job)",
    "shortest_work": "the job with the least total work",
    "shortest_remaining": "the job with the least work not yet started",
}
"""Who gets a free core, by the rules that know nothing of later arrivals."""
SPARK_RULES: tuple[Rule, ...] = ("fifo", "fair")


class DispatchPlan(Plan):
    """A free core goes to the first job with a ready task; ties go to the earlier arrival."""

    kind: Literal["dispatch"] = "dispatch"
    executors: Count
    """Number of executors used."""
    rule: Rule
    """The rule that ranks the jobs."""
    order: tuple[Name, ...] = ()
    """For the rule `order`: every job once, the most urgent first."""
    width: Annotated[Number, Field(gt=0, le=1e6)] = 3.0
    """For the rule `hold`, which is `shortest_remaining` with fewer moves: a job takes up to
    width * sqrt(work / move_delay) cores, and while it has tasks left only shorter jobs get them.
    """


PLANS = (DispatchPlan,)


Jobs = Sequence[int]

FREE = -1
"""In place of the last job of a core that any job gets without delay."""


class Replay:
    """What happens under a plan that names the right jobs; times in ticks, jobs as in the view.

    With `until` it stops once these jobs are complete, and only their figures hold. With
    `in_spark` stages are ordered as under `scheduler: spark`, whatever the instance says.
    """

    def __init__(
        self,
        instance: JobScheduling,
        plan: DispatchPlan,
        *,
        bars: bool = False,
        until: Jobs = (),
        in_spark: bool = False,
    ) -> None:
        view = instance.view
        self._stages, self._rule, self._delay = view.stages, plan.rule, ticks(instance.move_delay)
        self._jobs = jobs = len(view.names)
        self.end = [0] * jobs
        self.moves = 0
        self.bars: list[tuple[int, int, int, list[int]]] | None = [] if bars else None
        """(start, end, stage, cores) of tasks that start together, if asked for."""
        rank = {name: at for at, name in enumerate(plan.order)}
        by_work = plan.rule in ("shortest_work", "shortest_remaining", "hold")
        first = view.work if by_work else [rank.get(name, 0) for name in view.names]
        # A key is priority * jobs + job: whole numbers compare faster than pairs.
        self._key = [priority * jobs + job for job, priority in enumerate(first)]
        self._queue: list[int] = []  # sorted keys of the jobs that have a ready task
        # Spark prefers the lowest stage ID; the view numbers stages by their critical path.
        as_listed = in_spark or instance.scheduler == "spark"
        self._stage_rank = [stage.position if as_listed else 0 for stage in view.stages]
        self._ready: list[list[tuple[int, int]]] = [[] for _ in range(jobs)]  # (rank, stage)
        self._unstarted = [stage.runs[::-1] for stage in view.stages]
        self._free = list(range(min(plan.executors * instance.cores, instance.tasks)))[::-1]
        self._idle: OrderedDict[int, list[int]] = OrderedDict()  # by last job, where moves cost
        # (time, stage, cores that it gives back); without cores the stage becomes ready.
        self._events: list[tuple[int, int, list[int]]] = sorted(
            (view.arrival[stage.job] + stage.wait, at, [])
            for at, stage in enumerate(view.stages)
            if not stage.parents
        )
        self._room = [0] * jobs  # cores that a job may still take under `hold`
        if holds := plan.rule == "hold" and self._delay > 0:
            # k = sqrt(work / delay) minimises work / k + k * delay: its own time, and the moves.
            self._room = [math.ceil(plan.width * math.sqrt(w / self._delay)) for w in view.work]
        awaited = {at for job in until or range(jobs) for at in view.stages_of[job]}
        self._run(self._dispatch_held if holds else self._dispatch, awaited)
        self.completion = [end - begin for end, begin in zip(self.end, view.arrival, strict=True)]
        self.total = sum(self.completion)

    def _run(self, dispatch: Callable[[int], None], awaited: set[int]) -> None:
        events, stages, is_fair = self._events, self._stages, self._rule == "fair"
        unfinished = [sum(count for _, count in stage.runs) for stage in stages]
        blocked = [len(stage.parents) for stage in stages]
        while awaited:
            now, at, cores = heappop(events)
            job = stages[at].job
            if not cores:
                if not self._ready[job]:
                    insort(self._queue, self._key[job])
                heappush(self._ready[job], (self._stage_rank[at], at))
            elif self._delay:
                self._idle.setdefault(job, []).extend(cores)
                self._idle.move_to_end(job)
            else:
                self._free += cores
            if is_fair:
                self._shift(job, -len(cores))
            unfinished[at] -= len(cores)
            if not unfinished[at]:
                self.end[job] = now
                awaited.discard(at)
                for child in stages[at].children:
                    blocked[child] -= 1
                    if not blocked[child]:
                        heappush(events, (now + stages[child].wait, child, []))
            if not events or events[0][0] > now:
                dispatch(now)

    def _dispatch(self, now: int) -> None:
        queue, idle = self._queue, self._idle
        while queue and (self._free or idle):
            job, most = queue[0] % self._jobs, MOST_TASKS
            if self._rule == "fair" and len(queue) > 1:
                most = (queue[1] - queue[0]) // self._jobs + 1  # until it overtakes the next
            last = job if job in idle else FREE if self._free else next(iter(idle))
            self._start(now, job, last, most)

    def _dispatch_held(self, now: int) -> None:
        idle, ready = self._idle, self._ready
        for key in self._queue[:]:
            job = key % self._jobs
            while ready[job] and (job in idle or self._room[job]):
                if job in idle:
                    self._start(now, job, job, MOST_TASKS)
                    continue
                last = FREE if self._free else max(idle, key=self._claim, default=job)
                if last != FREE and self._claim(last) <= self._claim(job):
                    break
                self._start(now, job, last, self._room[job])
            if ready[job] and self._room[job]:
                break  # what this job cannot take, no longer one can
        for job in list(idle):
            while ready[job] and job in idle:
                self._start(now, job, job, MOST_TASKS)

    def _claim(self, job: int) -> float:
        """Return the rank by which a job keeps its cores: last, once all its tasks have started."""
        return self._key[job] if self._key[job] >= self._jobs else math.inf

    def _start(self, now: int, job: int, last: int, most: int) -> None:
        """Start up to `most` equal tasks of a job on idle cores whose `last` job was this one."""
        ready, pool = self._ready[job], self._free if last == FREE else self._idle[last]
        _, at = ready[0]
        runs = self._unstarted[at]
        time, left = runs.pop()
        count = min(left, len(pool), most)
        cores = pool[-count:]
        del pool[-count:]
        if not pool:
            self._idle.pop(last, None)
        if last != job:
            self._room[job] -= count
            if last != FREE:
                self._room[last] += count
                now, self.moves = now + self._delay, self.moves + count
        heappush(self._events, (now + time, at, cores))
        if self.bars is not None:
            self.bars.append((now, now + time, at, cores))
        if left > count:
            runs.append((time, left - count))
        elif not runs:
            heappop(ready)
            if not ready:
                del self._queue[bisect_left(self._queue, self._key[job])]
        if self._rule in ("fair", "shortest_remaining", "hold"):
            self._shift(job, count if self._rule == "fair" else -count * time)

    def _shift(self, job: int, priority: int) -> None:
        old = self._key[job]
        self._key[job] = new = old + priority * self._jobs
        if self._ready[job]:
            del self._queue[bisect_left(self._queue, old)]
            insort(self._queue, new)
