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

_UNLIMITED = MAX_TASKS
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
        self._move_delay = ticks(instance.move_delay)
        self._job_count = len(view.names)
        self._records_batches = record_batches
        self.batches: list[Batch] = []
        self.end = [0] * self._job_count
        self.moves = 0
        self._init_queues(instance, plan, in_spark)
        self._init_pools(instance, plan)
        self._init_hold(instance, plan)
        self._init_reserve(instance, plan)

        # The events are a heap with two kinds of entry:
        # - (time, stage, []): the stage becomes ready;
        # - (time, stage, cores): a batch of the stage ends, and releases these cores.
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
            self._run(self._dispatch_by_reserve, awaited_stages)
        elif plan.rule == "hold" and self._move_delay > 0:
            self._run(self._dispatch_by_hold, awaited_stages)
        else:
            self._run(self._dispatch, awaited_stages)
        self.completion = [end - begin for end, begin in zip(self.end, view.arrival, strict=True)]
        self.total = sum(self.completion)

    def _init_queues(self, instance: JobScheduling, plan: DispatchPlan, in_spark: bool) -> None:
        """Set up the order of the jobs, of the stages within a job, and of the tasks."""
        view = instance.view

        # The job with the lowest priority value goes first, and ties go to the earlier job.
        if plan.rule == "shortest_work" or plan.rule in _REMAINING_WORK_RULES:
            priorities = view.work
        elif plan.rule == "order":
            place_in_plan = {name: position for position, name in enumerate(plan.order)}
            priorities = [place_in_plan.get(name, 0) for name in view.names]
        else:
            priorities = [0] * self._job_count  # `fair` adds 1 for each running task.

        # A key encodes (priority, job) as one integer, which compares faster than a pair.
        # With 10 jobs, job 3 at priority 7 has the key 73, and `key % job_count` is the job.
        self._queue_key = [
            priority * self._job_count + job for job, priority in enumerate(priorities)
        ]
        self._job_queue: list[int] = []
        """The sorted keys of the jobs that have a ready task."""

        # Spark ranks a job's stages as they are listed. Otherwise all have rank 0 and their numbers
        # decide, which puts the stage with the longest path to the job's end first.
        as_listed = in_spark or instance.scheduler == "spark"
        self._stage_rank = [stage.position if as_listed else 0 for stage in view.stages]
        self._ready_stages: list[list[tuple[int, int]]] = [[] for _ in view.names]
        """Per job: a heap of (rank, stage) of the ready stages that have tasks left to start."""

        self._unstarted = [stage.task_groups[::-1] for stage in view.stages]
        """Per stage: a stack of (task time, number of tasks), with the next tasks on top."""

    def _init_pools(self, instance: JobScheduling, plan: DispatchPlan) -> None:
        """Set up the pools of idle cores: the free pool, and one pool per job.

        All cores start in the free pool. If there is a move delay, a core that ends a task joins
        the pool of that task's job, and counts as the job's *own*. Otherwise it is free again.
        """
        cores = plan.executors * instance.cores
        self._free_cores = list(reversed(range(min(cores, instance.tasks))))
        """The free pool, as a stack."""
        self._job_pools: OrderedDict[int, list[int]] = OrderedDict()
        """The non-empty pools by job; a pool moves to the end whenever it gains cores."""

    def _init_hold(self, instance: JobScheduling, plan: DispatchPlan) -> None:
        """Set each job's allowance under `hold`: how many more cores it may add to its own."""
        self._hold_allowance = [0] * self._job_count
        if plan.rule == "hold" and self._move_delay > 0:
            # On k cores, a job runs for work / k and causes k * delay of moves. The sum is least
            # at k = sqrt(work / delay), which the plan's `width` scales.
            self._hold_allowance = [
                math.ceil(plan.width * math.sqrt(work / self._move_delay))
                for work in instance.view.work
            ]

    def _init_reserve(self, instance: JobScheduling, plan: DispatchPlan) -> None:
        """Set up `reserve`, under which a task is long if it exceeds the plan's `short_task`."""
        cores = plan.executors * instance.cores
        self._short_task = ticks(plan.short_task)
        self._long_allowance = max(1, cores - plan.reserved)
        """How many more cores long tasks may take."""
        self._long_batches: list[tuple[int, int]] = []
        """A heap of (end, number of tasks) of the running batches of long tasks."""
        self._maybe_short: list[int] = []
        """A heap of the keys of jobs whose next task has changed, and so may now be short."""

    def _follow_sequence(self, sequencer: Sequencer, steps: list[tuple[int | None, int]]) -> None:
        """Simulate the rule `sequence`, whose steps (stage, core) dispatch one task each."""
        state = sequencer.empty
        for stage, core in steps:
            assert stage is not None
            job = self._stages[stage].job
            task_time = sequencer.task_times[stage][state.tasks_started[stage]]
            if state.cores[core].last_job not in (NO_JOB, job):
                self.moves += 1

            state = sequencer.dispatch(state, stage, core)
            finish = state.cores[core].free_at
            self.end[job] = max(self.end[job], finish)
            if self._records_batches:
                start = finish - task_time
                self.batches.append(Batch(start=start, end=finish, stage=stage, cores=[core]))

    def _run(self, dispatch: Callable[[int], None], awaited_stages: set[int]) -> None:
        """Process events until the awaited stages have ended; `dispatch(now)` starts tasks."""
        events, stages = self._events, self._stages
        is_fair = self._rule == "fair"
        tasks_left = [sum(count for _, count in stage.task_groups) for stage in stages]
        parents_left = [len(stage.parents) for stage in stages]
        while awaited_stages:
            now, stage, cores = heappop(events)
            job = stages[stage].job
            becomes_ready = not cores
            if becomes_ready:
                self._make_ready(job, stage)
            elif self._move_delay:
                self._job_pools.setdefault(job, []).extend(cores)
                self._job_pools.move_to_end(job)
            else:
                self._free_cores += cores
            if is_fair:
                self._add_to_priority(job, -len(cores))

            # Each released core has ended one task. After the last, the children's waits begin.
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
        if not self._ready_stages[job]:
            insort(self._job_queue, self._queue_key[job])
        heappush(self._ready_stages[job], (self._stage_rank[stage], stage))
        if self._rule == "reserve":
            heappush(self._maybe_short, self._queue_key[job])

    def _dispatch(self, now: int) -> None:
        """Give all idle cores to the first jobs in the queue."""
        queue, job_pools = self._job_queue, self._job_pools
        while queue and (self._free_cores or job_pools):
            job = queue[0] % self._job_count
            max_tasks = _UNLIMITED
            if self._rule == "fair" and len(queue) > 1:
                # Start just enough tasks to put this job behind the next one in the queue. Each
                # task raises its priority value by 1, and so its key by `job_count`.
                max_tasks = (queue[1] - queue[0]) // self._job_count + 1

            # Prefer the job's own cores, then free ones, and only then move another job's.
            if job in job_pools:
                pool = job
            elif self._free_cores:
                pool = _FREE
            else:
                pool = next(iter(job_pools))  # The pool that has gone longest without a new core.
            self._start_batch(now, job, pool, max_tasks)

    def _dispatch_by_reserve(self, now: int) -> None:
        """Dispatch as `_dispatch` does, but keep long tasks within their allowance of cores."""
        queue, job_pools = self._job_queue, self._job_pools
        while self._long_batches and self._long_batches[0][0] <= now:
            _, ended_tasks = heappop(self._long_batches)
            self._long_allowance += ended_tasks

        while queue and (self._free_cores or job_pools):
            # Once long tasks have used up their allowance, only short tasks can start.
            job = queue[0] % self._job_count if self._long_allowance else self._first_short_job()
            if job is None:
                break

            if job in job_pools:
                pool = job
            elif self._free_cores:
                pool = _FREE
            else:
                pool = next(iter(job_pools))

            if self._has_short_task(job):
                self._start_batch(now, job, pool, _UNLIMITED)
            else:
                end, count = self._start_batch(now, job, pool, self._long_allowance)
                heappush(self._long_batches, (end, count))
                self._long_allowance -= count
            heappush(self._maybe_short, self._queue_key[job])

    def _has_short_task(self, job: int) -> bool:
        """Return whether the next ready task of a job is short."""
        _, stage = self._ready_stages[job][0]
        time, _ = self._unstarted[stage][-1]
        return time <= self._short_task

    def _first_short_job(self) -> int | None:
        """Return the first job whose next task is short, without a scan of the whole queue."""
        while self._maybe_short:
            key = heappop(self._maybe_short)
            job = key % self._job_count
            is_current = key == self._queue_key[job]  # The heap may hold a job's earlier keys.
            if is_current and self._ready_stages[job] and self._has_short_task(job):
                return job
        return None

    def _dispatch_by_hold(self, now: int) -> None:
        """Let each job use its own idle cores, and take others only within its allowance."""
        self._serve_queue_within_allowances(now)

        # The jobs that were not reached may still use their own cores.
        job_pools, ready = self._job_pools, self._ready_stages
        for job in list(job_pools):
            while ready[job] and job in job_pools:
                self._start_batch(now, job, pool=job, max_tasks=_UNLIMITED)

    def _serve_queue_within_allowances(self, now: int) -> None:
        """Serve the jobs in queue order, until one that may take more cores finds none.

        A job takes its own cores, then free ones, and then those of a *donor*: the job with idle
        cores that comes last in `_donor_order`, provided that it comes after the taker.
        """
        job_pools, ready, allowance = self._job_pools, self._ready_stages, self._hold_allowance
        for key in self._job_queue.copy():
            job = key % self._job_count
            while ready[job]:
                if job in job_pools:
                    self._start_batch(now, job, pool=job, max_tasks=_UNLIMITED)
                elif not allowance[job]:
                    break  # Leave the other cores to the next job.
                elif self._free_cores:
                    self._start_batch(now, job, pool=_FREE, max_tasks=allowance[job])
                elif not job_pools:
                    return  # Every core is busy.
                else:
                    donor = max(job_pools, key=self._donor_order)
                    if self._donor_order(donor) <= self._donor_order(job):
                        return  # The jobs further back in the queue have no donor either.
                    self._start_batch(now, job, pool=donor, max_tasks=allowance[job])

    def _donor_order(self, job: int) -> float:
        """Return the job's key, or infinity if it has started all its tasks and needs no cores."""
        # The priority value is the unstarted work; if that is zero, the key is just the job.
        has_unstarted_work = self._queue_key[job] >= self._job_count
        return self._queue_key[job] if has_unstarted_work else math.inf

    def _start_batch(self, now: int, job: int, pool: int, max_tasks: int) -> tuple[int, int]:
        """Start up to `max_tasks` equal tasks of a job, and return their end and their number.

        `pool` is `_FREE`, or the job whose idle cores are taken.
        """
        ready = self._ready_stages[job]
        _, stage = ready[0]
        task_groups = self._unstarted[stage]
        task_time, equal_tasks = task_groups.pop()

        pool_cores = self._free_cores if pool == _FREE else self._job_pools[pool]
        count = min(equal_tasks, len(pool_cores), max_tasks)
        cores = pool_cores[-count:]
        del pool_cores[-count:]
        if not pool_cores and pool != _FREE:
            del self._job_pools[pool]

        start = now
        if pool == _FREE:
            self._hold_allowance[job] -= count
        elif pool != job:
            # The cores move from another job, which may replace them later.
            self._hold_allowance[job] -= count
            self._hold_allowance[pool] += count
            self.moves += count
            start += self._move_delay
        end = start + task_time
        heappush(self._events, (end, stage, cores))
        if self._records_batches:
            self.batches.append(Batch(start, end, stage, cores))

        # Put back the tasks that got no core. A stage or job with no task left leaves its queue.
        if equal_tasks > count:
            task_groups.append((task_time, equal_tasks - count))
        elif not task_groups:
            heappop(ready)
            if not ready:
                del self._job_queue[bisect_left(self._job_queue, self._queue_key[job])]

        if self._rule == "fair":
            self._add_to_priority(job, count)
        elif self._rule in _REMAINING_WORK_RULES:
            self._add_to_priority(job, -count * task_time)
        return end, count

    def _add_to_priority(self, job: int, change: int) -> None:
        """Change a job's priority value, and keep the queue sorted."""
        old_key = self._queue_key[job]
        self._queue_key[job] = new_key = old_key + change * self._job_count
        if self._ready_stages[job]:
            del self._job_queue[bisect_left(self._job_queue, old_key)]
            insort(self._job_queue, new_key)
