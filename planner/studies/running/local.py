"""Batches on this machine: a thread for each worker keeps its time, and outlives its crashes."""

import itertools
import math
import os
import queue
import threading
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Self

from planner.api.running import Finished
from planner.models.base.errors import BackendError, CapabilityError, refuse
from planner.solvers import forked
from planner.solvers.child import Child, Gone
from planner.solvers.contract import Answer, Budget, Listener, Run, StopReason
from planner.solvers.isolation import ask, crashed, failed, kept
from planner.solvers.messages import Failure, Part, Report
from planner.solvers.resources import cores, limit_message
from planner.solvers.warm import worker
from planner.studies.running.batch import BEGUN, ENDED, Batch
from planner.studies.storage.rows import WITHOUT_PLAN, Row

TICK = 0.2
"""Seconds between two looks at the clock."""
AROUND = 60.0
"""Seconds beyond the time limit for start-up, loading, plan reuse and verification."""
TO_STOP, TO_KEEP = 1.0, 15.0
"""Seconds after a stop for the method to end, and for its plan to be judged."""


class Local:
    """Runs batches in `workers` processes of this machine; no case is begun after `pause`."""

    def __init__(self, workers: int | None, threads: int, pause: threading.Event | None) -> None:
        if os.name != "posix":
            raise CapabilityError("studies need Linux or macOS; on Windows use WSL.")
        if workers is not None and workers < 1:
            raise refuse("budget", f"there are {workers} workers", "Give at least one.", "workers")
        self.workers = workers or max(1, cores() // threads)
        self._threads = threads
        self._pause = pause or threading.Event()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        """Leave the workers warm."""

    def rows(self, batches: Iterator[Batch], stop: threading.Event) -> Iterator[Row | None]:
        """Yield rows as they arrive, and `None` each `TICK` in which none does."""
        arrived: queue.SimpleQueue[Row | Exception | None] = queue.SimpleQueue()

        def drive(batch: Batch) -> None:
            try:
                for row in attend(batch, stop):
                    arrived.put(row)
                    if self._pause.is_set():
                        break
            except Exception as error:
                arrived.put(error)
            arrived.put(None)

        batches = self._with_forked_workers(batches)
        busy = 0
        while True:
            is_open = not (stop.is_set() or self._pause.is_set())
            while is_open and busy < self.workers and (batch := next(batches, None)):
                threading.Thread(target=drive, args=(batch,), daemon=True).start()
                busy += 1
            if not busy:
                return
            try:
                item = arrived.get(timeout=TICK)
            except queue.Empty:
                yield None
                continue
            if isinstance(item, Exception):
                raise item
            busy -= item is None
            yield item

    def _with_forked_workers(self, batches: Iterator[Batch]) -> Iterator[Batch]:
        """Yield the batches, after forking a worker for each of the first where that is safe."""
        first = list(itertools.islice(batches, self.workers))
        if self._threads == 1:
            forked.make_spares(len(first))
        yield from first
        yield from batches


def attend(
    batch: Batch,
    stop: threading.Event,
    listener: Listener | None = None,
    seconds: float | None = None,
    supervise: Callable[[Child], object] = lambda child: None,
) -> Iterator[Row]:
    """Yield the rows of a batch from a warm worker, in order; a crash or hang ends only its case.

    The best plan of such a case is judged by the next worker. No case is begun once `stop` is set,
    or after `seconds`. `listener` hears the progress of the methods. `supervise` is called at least
    every `TICK`; an exception from it ends the worker.
    """
    whole, left = Run(Budget(time_limit=seconds), stop=stop), len(batch.tasks)
    while batch.tasks:
        task = batch.tasks[0]
        if task.rescued is None and (
            stop.is_set() or (whole.stopping() and len(batch.tasks) < left)
        ):
            return
        with worker(batch.budget.workers, fresh=task.attempt > 1) as child:
            sent = replace(batch, tasks=(task,)) if task.rescued else batch
            ask(child, "planner.studies.running.batch:work", sent, whole)
            while (ended := _next(child, batch, stop, listener, supervise)) is not None:
                if isinstance(ended, Finished):
                    first = replace(batch.tasks[0], rescued=ended)
                    batch = replace(batch, tasks=(first, *batch.tasks[1:]))
                    break
                yield ended
                batch = batch.after(ended)
                if ended.has_crashed or ended.outcome == "memory" or child.has_ended:
                    break


def _next(
    child: Child,
    batch: Batch,
    stop: threading.Event,
    listener: Listener | None,
    supervise: Callable[[Child], object],
) -> Row | Finished | None:
    """Return the row of the first task, or what is left of it; `None` at the end of a request."""
    limit, run = batch.budget.time_limit or math.inf, Run(listener=listener)
    deadline, grace, stopped = limit + AROUND, TO_KEEP, math.inf
    began = math.inf
    reason: StopReason | None = None
    while True:
        message = child.next_message(TICK)
        now = run.elapsed()
        if isinstance(message, Part):
            row: Row = message.value
            return row
        if isinstance(message, Report):
            if message.progress.phase == BEGUN:
                # The methods of `auto` share one limit, which starts with the first.
                began = min(began, now)
                deadline, grace = max(began + 1.1 * limit, now) + 0.5, TO_STOP
            elif message.progress.phase == ENDED:
                deadline, grace = now + limit + AROUND, TO_KEEP
            run.relay(message.progress, message.answer)
        elif message is not None:
            is_over = isinstance(message, Answer) or not batch.tasks
            return None if is_over else _lost(child, batch, run, message, reason)
        supervise(child)
        if stop.is_set() and stopped > now:
            stopped = now
            child.ask_to_stop()
        if now > min(deadline, stopped + grace):
            reason = reason or ("time" if now > deadline else "interrupt")
            child.end_after_message()


def _lost(
    child: Child, batch: Batch, run: Run, message: Failure | Gone, reason: StopReason | None
) -> Row | Finished:
    child.end()
    try:
        if reason is not None:
            answer = kept(run, reason)
        else:
            answer = failed(message, run) if isinstance(message, Failure) else crashed(child, run)
    except BackendError as error:
        return batch.blank("crashed", str(error), seconds=run.elapsed())
    if run.incumbent is not None:
        return Finished(replace(answer, trace=tuple(run.trace)), run.elapsed(), None)
    outcome, why = WITHOUT_PLAN[answer.stopped_by]
    why = limit_message() if child.is_over_limit else why
    return batch.blank(outcome, why, stopped_by=answer.stopped_by, seconds=run.elapsed())
