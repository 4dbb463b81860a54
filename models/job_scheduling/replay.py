"""Discrete-event simulation of a dispatch plan.

A job is a graph of stages, and a stage is ready once its parents have ended and its wait is over.
Idle cores go to the first job with a ready task. A core that *moves* to another job than that of
its last task first pays the move delay. The plan's rule says which job is first:

- `fifo`: the earliest; `fair`: that with the fewest running tasks; `order`: as the plan lists them;
- `shortest_work`, `shortest_remaining`: that with the least work in all, or not yet started;
- `hold`: as `shortest_remaining`, but a job takes a limited number of cores, to save moves;
- `reserve`: as `shortest_remaining`, but long tasks leave some cores to short ones.

The rule `sequence` instead lists every task with its core.
"""

import math
from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import NamedTuple

from planner.models.job_scheduling.instance import MAX_TASKS, JobScheduling, ticks
from planner.models.job_scheduling.plan import DispatchPlan
from planner.models.job_scheduling.sequences import NO_JOB, Sequencer

_REMAINING_WORK_RULES = ("shortest_remaining", "hold", "reserve")
"""The rules whose priority value is the work that a job has not yet started."""

_FREE = -1
"""Stands for the pool of cores that any job can take without a move delay."""


class Batch(NamedTuple):
    """Equal tasks of one stage that run at the same time, one on each of the cores.

    For speed, they share a single event.
    """

    start: int
    end: int
    stage: int
    cores: list[int]


class Replay:
    """The simulation of a well-formed plan, which runs when the object is created.

    Times are in integer ticks. Jobs and stages are numbered as in `instance.view`.

    Parameters
    ----------
    record_batches
        Whether to fill `batches`.
    until
        If not empty, stop once these jobs have ended. Only their results are then valid.
    in_spark
        Whether to order stages as Spark does, even if the instance has another `scheduler`.

    Attributes
    ----------
    end, completion
        Per job: when it ends, and the time from its arrival until then.
    total
        The sum of the completion times.
    moves
        How often a core paid the move delay.
    """

    def __init__(
        self,
        instance: JobScheduling,
        plan: DispatchPlan,
        *,
        record_batches: bool = False,
        until: Sequence[int] = (),
        in_spark: bool = False,
    ) -> None:
        view = instance.view
        self._stages = view.stages
        self._rule = plan.rule
        self._delay = ticks(instance.move_delay)
        self._job_count = len(view.names)
        self._records_batches = record_batches
        self.batches: list[Batch] = []
        self.end = [0] * self._job_count
        self.moves = 0
        self._init_queues(instance, plan, in_spark)
        self._init_cores(instance, plan)

        # An event is (time, stage, cores): a batch ends or, without cores, the stage becomes ready.
        self._events: list[tuple[int, int, list[int]]] = sorted(
            (view.arrival[stage.job] + stage.wait, number, [])
            for number, stage in enumerate(view.stages)
            if not stage.parents
        )
        awaited_jobs = until or range(self._job_count)
        awaited_stages = {stage for job in awaited_jobs for stage in view.stages_of[job]}

        if plan.rule == "sequence":
            self._follow_sequence(Sequencer(instance, plan.executors), plan.steps(instance))
        elif plan.rule == "reserve":
            self._run(self._dispatch_reserved, awaited_stages)
        elif plan.rule == "hold" and self._delay > 0:
            self._run(self._dispatch_held, awaited_stages)
        else:
            self._run(self._dispatch, awaited_stages)
        self.completion = [end - begin for end, begin in zip(self.end, view.arrival, strict=True)]
        self.total = sum(self.completion)

    def _init_queues(self, instance: JobScheduling, plan: DispatchPlan, in_spark: bool) -> None:
        """Set up the order of the jobs, of the stages within a job, and of the tasks."""
        view = instance.view

        # A low priority value goes first. It is 0 under `fifo`, and under `fair` it counts the
        # running tasks.
        if plan.rule == "shortest_work" or plan.rule in _REMAINING_WORK_RULES:
            priorities = view.work
        else:
            rank = {name: position for position, name in enumerate(plan.order)}
            priorities = [rank.get(name, 0) for name in view.names]

        # A key encodes (priority, job) as one integer, which compares faster than a pair.
        # With 10 jobs, job 3 at priority 7 has the key 73, and `key % job_count` is the job.
        self._key = [priority * self._job_count + job for job, priority in enumerate(priorities)]
        self._queue: list[int] = []
        """The sorted keys of the jobs that have a ready task."""

        # Spark prefers the stage that is listed first. With equal ranks the stage's number decides,
        # which the view assigns by critical path.
        as_listed = in_spark or instance.scheduler == "spark"
        self._stage_rank = [stage.position if as_listed else 0 for stage in view.stages]
        self._ready: list[list[tuple[int, int]]] = [[] for _ in view.names]
        """Per job: a heap of (rank, stage) of the ready stages that have tasks left to start."""

        # A stage's `runs` are its groups of consecutive equal tasks, in the order of their start.
        self._unstarted = [stage.runs[::-1] for stage in view.stages]
        """Per stage: a stack of (task time, number of tasks), with the next tasks on top."""

    def _init_cores(self, instance: JobScheduling, plan: DispatchPlan) -> None:
        """Set up the pools of cores, and the limits that `hold` and `reserve` put on them."""
        cores = plan.executors * instance.cores
        self._free = list(reversed(range(min(cores, instance.tasks))))
        """A stack of the idle cores that any job can take without a delay."""
        self._idle: OrderedDict[int, list[int]] = OrderedDict()
        """The other idle cores, by the job that they ran last; the longest unused pool is first."""

        self._allowance = [0] * self._job_count
        """Under `hold`: the further cores that each job may take."""
        if plan.rule == "hold" and self._delay > 0:
            # On k cores, a job runs for work / k and causes k * delay of moves. The sum is least
            # at k = sqrt(work / delay), which the plan's `width` scales.
            self._allowance = [
                math.ceil(plan.width * math.sqrt(work / self._delay)) for work in instance.view.work
            ]

        self._short_task = ticks(plan.short_task)
        self._long_allowance = max(1, cores - plan.reserved)
        """Under `reserve`: the further cores that long tasks may take."""
        self._long_batches: list[tuple[int, int]] = []
        """A heap of (end, number of tasks) of the running batches of long tasks."""
        self._maybe_short: list[int] = []
        """A heap of the keys of jobs whose next task has changed, and so may now be short."""

    def _follow_sequence(self, sequencer: Sequencer, steps: list[tuple[int | None, int]]) -> None:
        """Simulate the rule `sequence`, whose steps (stage, core) dispatch one task each."""
        # The state counts each stage's `started` tasks, and has each core's last job and its end.
        state = sequencer.empty
        for stage, core in steps:
            assert stage is not None
            job = self._stages[stage].job
            task_time = sequencer.task_times[stage][state.started[stage]]
            if state.cores[core].job not in (NO_JOB, job):
                self.moves += 1

            state = sequencer.dispatch(state, stage, core)
            finish = state.cores[core].free_at
            self.end[job] = max(self.end[job], finish)
            if self._records_batches:
                self.batches.append(Batch(finish - task_time, finish, stage, [core]))

    def _run(self, dispatch: Callable[[int], None], awaited_stages: set[int]) -> None:
        """Process events until the awaited stages have ended; `dispatch(now)` starts tasks."""
        events, stages = self._events, self._stages
        is_fair = self._rule == "fair"
        tasks_left = [sum(count for _, count in stage.runs) for stage in stages]
        parents_left = [len(stage.parents) for stage in stages]
        while awaited_stages:
            now, stage, cores = heappop(events)
            job = stages[stage].job
            if not cores:
                self._make_ready(job, stage)
            elif self._delay:
                self._idle.setdefault(job, []).extend(cores)
                self._idle.move_to_end(job)
            else:
                self._free += cores
            if is_fair:
                self._add_to_priority(job, -len(cores))

            tasks_left[stage] -= len(cores)
            if tasks_left[stage] == 0:
                self.end[job] = now
                awaited_stages.discard(stage)
                for child in stages[stage].children:
                    parents_left[child] -= 1
                    if parents_left[child] == 0:
                        heappush(events, (now + stages[child].wait, child, []))

            # Dispatch only after all events of this instant.
            if not events or events[0][0] > now:
                dispatch(now)

    def _make_ready(self, job: int, stage: int) -> None:
        if not self._ready[job]:
            insort(self._queue, self._key[job])
        heappush(self._ready[job], (self._stage_rank[stage], stage))
        if self._rule == "reserve":
            heappush(self._maybe_short, self._key[job])

    def _dispatch(self, now: int) -> None:
        """Give all idle cores to the first jobs in the queue."""
        queue, idle = self._queue, self._idle
        while queue and (self._free or idle):
            job = queue[0] % self._job_count
            max_tasks = MAX_TASKS  # No instance has more, so this is no limit.
            if self._rule == "fair" and len(queue) > 1:
                # Each task adds `job_count` to the key. Stop once it passes that of the next job.
                max_tasks = (queue[1] - queue[0]) // self._job_count + 1

            # Prefer the job's own cores, then free ones, and only then move another job's.
            if job in idle:
                pool = job
            elif self._free:
                pool = _FREE
            else:
                pool = next(iter(idle))
            self._start_batch(now, job, pool, max_tasks)

    def _dispatch_reserved(self, now: int) -> None:
        """Dispatch as `_dispatch` does, but keep long tasks within their allowance of cores."""
        queue, idle = self._queue, self._idle
        while self._long_batches and self._long_batches[0][0] <= now:
            _, ended_tasks = heappop(self._long_batches)
            self._long_allowance += ended_tasks

        while queue and (self._free or idle):
            job = queue[0] % self._job_count if self._long_allowance else self._first_short_job()
            if job is None:
                break
            if job in idle:
                pool = job
            elif self._free:
                pool = _FREE
            else:
                pool = next(iter(idle))

            if self._has_short_task(job):
                self._start_batch(now, job, pool, MAX_TASKS)
            else:
                end, count = self._start_batch(now, job, pool, self._long_allowance)
                heappush(self._long_batches, (end, count))
                self._long_allowance -= count
            heappush(self._maybe_short, self._key[job])

    def _has_short_task(self, job: int) -> bool:
        """Return whether the next ready task of a job is short."""
        _, stage = self._ready[job][0]
        time, _ = self._unstarted[stage][-1]
        return time <= self._short_task

    def _first_short_job(self) -> int | None:
        """Return the first job whose next task is short, without a scan of the whole queue."""
        while self._maybe_short:
            key = heappop(self._maybe_short)
            job = key % self._job_count
            is_current = key == self._key[job]
            if is_current and self._ready[job] and self._has_short_task(job):
                return job
        return None

    def _dispatch_held(self, now: int) -> None:
        """Let each job use its own idle cores, and take others only within its allowance."""
        idle, ready = self._idle, self._ready
        for key in self._queue.copy():
            job = key % self._job_count
            while ready[job] and (job in idle or self._allowance[job]):
                if job in idle:
                    self._start_batch(now, job, job, MAX_TASKS)
                elif self._free:
                    self._start_batch(now, job, _FREE, self._allowance[job])
                else:
                    # Take cores from the job that ranks last, if that ranks after this one.
                    donor = max(idle, key=self._holding_rank, default=job)
                    if self._holding_rank(donor) <= self._holding_rank(job):
                        break
                    self._start_batch(now, job, donor, self._allowance[job])

            # If this job found no core to take, no job of a later rank will.
            if ready[job] and self._allowance[job]:
                break

        # The jobs that the loop did not reach may still use their own cores.
        for job in list(idle):
            while ready[job] and job in idle:
                self._start_batch(now, job, job, MAX_TASKS)

    def _holding_rank(self, job: int) -> float:
        """Return the rank by which a job keeps its cores: last, once all its tasks have started."""
        has_unstarted_work = self._key[job] >= self._job_count  # Its priority value is positive.
        return self._key[job] if has_unstarted_work else math.inf

    def _start_batch(self, now: int, job: int, pool: int, max_tasks: int) -> tuple[int, int]:
        """Start up to `max_tasks` equal tasks of a job, and return their end and their number.

        `pool` is `_FREE`, or the job whose idle cores are taken.
        """
        ready = self._ready[job]
        _, stage = ready[0]
        runs = self._unstarted[stage]
        task_time, equal_tasks = runs.pop()

        pool_cores = self._free if pool == _FREE else self._idle[pool]
        count = min(equal_tasks, len(pool_cores), max_tasks)
        cores = pool_cores[-count:]
        del pool_cores[-count:]
        if not pool_cores:
            self._idle.pop(pool, None)

        # New cores count against the job's allowance, and those of another job must move first.
        start = now
        if pool != job:
            self._allowance[job] -= count
            if pool != _FREE:
                self._allowance[pool] += count
                self.moves += count
                start += self._delay
        end = start + task_time
        heappush(self._events, (end, stage, cores))
        if self._records_batches:
            self.batches.append(Batch(start, end, stage, cores))

        # Put back the tasks that got no core. A stage or job with no task left leaves its queue.
        if equal_tasks > count:
            runs.append((task_time, equal_tasks - count))
        elif not runs:
            heappop(ready)
            if not ready:
                del self._queue[bisect_left(self._queue, self._key[job])]

        if self._rule == "fair":
            self._add_to_priority(job, count)
        elif self._rule in _REMAINING_WORK_RULES:
            self._add_to_priority(job, -count * task_time)
        return end, count

    def _add_to_priority(self, job: int, change: int) -> None:
        """Change a job's priority value, and keep the queue sorted."""
        old_key = self._key[job]
        self._key[job] = new_key = old_key + change * self._job_count
        if self._ready[job]:
            del self._queue[bisect_left(self._queue, old_key)]
            insort(self._queue, new_key)
