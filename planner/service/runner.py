"""Takes jobs from the queue to their end, and back into it when the server shuts down."""

import logging
import math
import signal
import threading
import time
from bisect import bisect
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

from planner.models.base.errors import BackendError, CapabilityError, PlannerError
from planner.results.wording import status_words
from planner.service import audit, intake, solves
from planner.service.bodies import Cases, Job, Progress, SolveBody, Trouble
from planner.service.errands import errand
from planner.service.jobs import Jobs
from planner.service.recorder import PAUSE, Recorder, is_worse, scale_of
from planner.service.scheduler import QUANTA, REGULAR, Ticket, assignments, is_preempted
from planner.service.settings import Settings
from planner.service.studies import Studied
from planner.service.troubles import Refusal, is_cluster_error, is_storage_error, trouble_of
from planner.solvers.child import Child
from planner.solvers.contract import Budget, Run
from planner.solvers.isolation import ask, crashed, failed
from planner.solvers.messages import Failure, Part
from planner.solvers.resources import limit_message
from planner.solvers.warm import worker
from planner.studies.running.local import TO_KEEP, attend
from planner.studies.storage.rows import Row

INPUT_ERRORS = {
    "server-died": (
        "The server was killed twice while this job ran; it is not started a third time.",
        "an instance that fills the memory",
        "Send it again if the job was not the cause.",
    ),
}

log = logging.getLogger(__name__)

TO_CLOSE = 5.0
"""Seconds for running jobs to hand in what they have when the server shuts down."""
RETRY = 1.0
"""Seconds between two attempts to use a store that has failed."""
RETRY_STUDY = 5.0
"""The same for the store or the scheduler of a study, where each attempt starts a worker."""
SCHEDULER_WAIT = 300.0
"""Seconds for which a study waits for a Dask scheduler that it has lost."""
NICENESS = 5
"""For each quantum that a job has outlasted; it divides its CPU weight by three."""


class _Requeue(Exception):
    """Ends the turn of a job that has more to do."""


class Runner:
    """A thread that gives slots to jobs, and one for each running job."""

    def __init__(self, jobs: Jobs, settings: Settings) -> None:
        self.is_closing = False
        self.study_errors: dict[str, Trouble] = {}
        """Of the running studies that cannot store their cases."""
        self.needs_spare = threading.Event()
        """Set when a job may have taken the last warm worker."""
        self._jobs, self._settings = jobs, settings
        self._tickets: dict[str, Ticket] = {}
        self._resumed = {job.id for job in jobs.unfinished() if job.started}
        self._last_start = 0.0

    @contextmanager
    def running(self) -> Iterator[None]:
        """Work on the queue; what runs at the end of the block goes on after the next start."""
        self._recover()
        threading.Thread(target=self._serve, daemon=True).start()
        try:
            yield
        finally:
            with self._jobs.lock:
                self.is_closing = True
                self._jobs.lock.notify_all()
                for ticket in self._tickets.values():
                    ticket.stop.set()
                self._jobs.lock.wait_for(lambda: not self._active(), TO_CLOSE)
                try:
                    self._jobs.store_held()
                    for identity in self._active():
                        self._put_back(identity)
                except Refusal as refusal:
                    log.error("%s. Jobs that were not stored run again after a restart.", refusal)

    def stop(self, identity: str, user: str | None = None) -> Job:
        """End a job with the best that it has; one that has ended stays as it is."""
        with self._jobs.lock:
            job = self._jobs.get(identity)
            if job.state not in ("queued", "running"):
                return job
            audit.record("stop", user, identity, "stopping", owner=job.user)
            if identity in self._active():
                self._tickets[identity].stop.set()
                with suppress(Refusal):  # It stops, whether or not that can be stored.
                    self._jobs.change(identity, state="stopping")
                return job.model_copy(update={"state": "stopping"})
            if (job.kind == "study" and job.started) or self._jobs.starts(identity)[1]:
                return self._jobs.change(identity, state="stopping")  # A worker makes its answer.
            return self._jobs.end(identity, **_stopped(job))

    def _recover(self) -> None:
        for job in self._jobs.unfinished():
            if job.state != "queued" and job.attempt >= 2:
                detail = f"the server was killed twice while this {job.kind} ran"
                fix = "Send it again, unless it is what fills the memory of the machine."
                self._jobs.end(job.id, **_failure(Refusal(500, "server-died", detail, fix)))
            elif job.state == "running":
                with suppress(Refusal):  # `_dispatch` finds it in either state.
                    self._jobs.change(job.id, state="queued")

    def _active(self) -> list[str]:
        return [each.id for each in self._tickets.values() if each.slot is not None]

    def _serve(self) -> None:
        with self._jobs.lock:
            while not self.is_closing:
                try:
                    self._dispatch()
                    self._jobs.lock.wait()
                except Refusal:  # The store cannot be written; its disk may have space again later.
                    self._jobs.lock.wait(RETRY)
                except Exception:
                    log.exception("a job could not be started, and is tried again")
                    self._jobs.lock.wait(TO_CLOSE)

    def _dispatch(self) -> None:
        self._jobs.store_held()
        jobs = {job.id: job for job in self._jobs.unfinished()}
        self._tickets = {key: self._tickets.get(key) or Ticket(key, jobs[key].kind) for key in jobs}
        for job in jobs.values():
            if job.state == "stopping":
                self._tickets[job.id].stop.set()
        for kind, regular_slots in (("solve", self._settings.workers), ("study", 1)):
            tickets = [each for each in self._tickets.values() if each.kind == kind]
            for ticket, slot in assignments(tickets, regular_slots):
                if ticket.slot is None:
                    self._start(jobs[ticket.id], ticket)
                ticket.slot = slot

    def _start(self, job: Job, ticket: Ticket) -> None:
        state = {"state": "running"} if job.state == "queued" else {}
        event = "resume" if job.started else "start"
        job = self._jobs.change(job.id, started=time.time(), attempt=job.attempt + 1, **state)
        audit.record(event, job.user, job.id, job.state, kind=job.kind, problem=job.problem)
        ticket.began = self._last_start = time.monotonic()
        threading.Thread(target=self._attend, args=(job, ticket), daemon=True).start()
        self.needs_spare.set()

    def _attend(self, job: Job, ticket: Ticket) -> None:
        try:
            values = (self._solve if job.kind == "solve" else self._study)(job, ticket)
        except _Requeue:
            values = {}
        except Exception as error:
            values = _failure(error)
        with self._jobs.lock, suppress(Refusal):  # `_dispatch` finds the job again.
            ticket.slot = None
            self._jobs.lock.notify_all()
            # A system that shuts down ends the workers too, which looks like their crash.
            is_cut = values.get("stopped_by") in ("interrupt", "crash") or "error" in values
            if not values or (self.is_closing and is_cut):
                self._put_back(job.id)
            else:
                self._jobs.end(job.id, **values)

    def _supervise(self, ticket: Ticket, child: Child) -> bool:
        """Preempt or renice a job as it ages; return whether it is long and keeps one waiting."""
        with self._jobs.lock:
            if ticket.stop.is_set() or ticket.slot is None:
                return False
            outlasted = bisect(QUANTA[ticket.kind], time.monotonic() - ticket.began)
            ticket.level = max(ticket.level, outlasted)
            tickets = list(self._tickets.values())
            waiting = [each for each in tickets if each.kind == ticket.kind and each.slot is None]
            if is_preempted(ticket, waiting):
                raise _Requeue
        # A job that has had the server to itself keeps its priority, and its worker stays warm.
        if ticket.level and (len(tickets) > 1 or self._last_start > ticket.began):
            child.renice(NICENESS * ticket.level)
        return outlasted == ticket.slot == REGULAR and bool(waiting)

    def _put_back(self, identity: str) -> None:
        job = self._jobs.get(identity)
        state = "stopping" if job.state == "stopping" else "queued"
        self._jobs.change(identity, state=state, attempt=max(0, job.attempt - 1))
        audit.record("pause", job.user, identity, state)

    def _solve(self, job: Job, ticket: Ticket) -> dict[str, Any]:
        budget = Budget(time_limit=2 * self._settings.errand_time)
        body = SolveBody.model_validate_json(self._jobs.request(job.id))
        batch = errand(budget, intake.batch_of, body, self._settings, job.id)
        previous, incumbent = self._jobs.starts(job.id)
        row = None
        if incumbent is not None:
            with suppress(PlannerError):  # Another version may have stored it.
                row = errand(budget, solves.judged, batch, incumbent)
                # After preemption, a warm start could lead to another plan than on an idle server.
                if job.id in self._resumed:
                    previous = row.document or previous
        batch = replace(batch, tasks=(replace(batch.tasks[0], previous=previous),))
        ticket.began = time.monotonic()  # The slow start of a worker does not make a job long.
        supervise = partial(self._supervise, ticket)
        with Recorder(self._jobs, batch, replace(budget, workers=1), row) as listener:
            for found in attend(batch, ticket.stop, listener, supervise=supervise):
                is_cut = found.stopped_by not in (None, "time", "gap") or found.objective is None
                is_setback = is_cut and is_worse(found.objective, row)
                if not (row and row.document) or (found.document and not is_setback):
                    row = found
        if row is None:
            return _stopped(job)
        headline = None
        if row.document is not None:
            solved = solves.Solved(body.model_dump_json(), row.document)
            with suppress(PlannerError, MemoryError):  # The result is worth keeping without it.
                headline, document = errand(budget, solves.compared, solved)
                row = replace(row, document=document)
        return {"row": row, **outcome(row, headline)}

    def _study(self, job: Job, ticket: Ticket) -> dict[str, Any]:
        """Run a study; without its store or its scheduler, wait and go on from the stored cases."""
        try:
            while True:
                try:
                    return self._run_study(job, ticket)
                except (PlannerError, OSError) as error:
                    if is_storage_error(error):
                        known = self.study_errors.get(job.id)
                        self.study_errors[job.id] = known or trouble_of(error)
                    elif not self._waits_for_scheduler(job, ticket, error):
                        raise
                if ticket.stop.wait(RETRY_STUDY):
                    return _stopped(job)
        finally:
            self.study_errors.pop(job.id, None)

    def _waits_for_scheduler(self, job: Job, ticket: Ticket, error: Exception) -> bool:
        """Return whether an error is the loss of a cluster that may still come back."""
        # A study makes its store once it has connected. Before that, the address may be wrong.
        has_connected = self._jobs.study_file(job.id).exists()
        if not (is_cluster_error(error) and has_connected):
            return False
        if ticket.cluster_lost is None:
            ticket.cluster_lost = time.monotonic()
            log.warning("study %s waits for the scheduler at %s", job.id, self._settings.cluster)
        return ticket.stop.is_set() or time.monotonic() < ticket.cluster_lost + SCHEDULER_WAIT

    def _run_study(self, job: Job, ticket: Ticket) -> dict[str, Any]:
        studied = Studied(self._jobs.request(job.id), self._jobs.study_file(job.id), self._settings)
        studied = replace(studied, spent=ticket.spent)
        values, deadline, first_count, is_paused = _stopped(job), math.inf, math.inf, False
        with worker(fresh=True) as child:
            ask(child, "planner.service.studies:work", studied, Run())
            while time.monotonic() < deadline:
                message = child.next_message(PAUSE)
                if isinstance(message, Part) and isinstance(message.value, Cases):
                    if "cases" in values and message.value.done > values["cases"].done:
                        self.study_errors.pop(job.id, None)
                    values["cases"] = message.value
                    ticket.cluster_lost = None
                    first_count = min(first_count, time.monotonic())
                    ticket.spent = studied.spent + time.monotonic() - first_count
                    with suppress(Refusal):  # The counts are stored with the job's end, too.
                        self._jobs.change(job.id, cases=message.value)
                elif isinstance(message, Part):
                    values |= message.value
                    break
                elif message is not None:
                    child.end()
                    # Both raise the error, unless it is a lack of memory.
                    if isinstance(message, Failure):
                        failed(message, Run())
                    else:
                        crashed(child, Run())
                    raise MemoryError(limit_message() if child.is_over_limit else "")
                # Once it has sent counts, it handles the signal and has begun a case.
                if self._supervise(ticket, child) and "cases" in values and not is_paused:
                    child.send_signal(signal.SIGUSR1)
                    is_paused = True
                if ticket.stop.is_set() and deadline == math.inf:
                    child.ask_to_stop()
                    # A worker that is trying to reconnect has no plans to hand in.
                    grace = TO_KEEP if ticket.cluster_lost is None else 0.0
                    deadline = time.monotonic() + grace
        if is_paused and values["stopped_by"] == "interrupt" and not ticket.stop.is_set():
            ticket.queued = time.monotonic()
            raise _Requeue
        return values


def outcome(row: Row, headline: str | None) -> dict[str, Any]:
    """Return the values of a solve that has ended with a row, and the headline of its result."""
    if row.document is None and row.outcome != "late":
        kinds = {"refused": CapabilityError, "memory": MemoryError}
        return _failure(kinds.get(row.outcome, BackendError)(row.message))
    status: Any = row.status or "unknown"
    if headline is None and status == "unknown":
        headline = "No plan found" + " within the time limit" * (row.stopped_by == "time") + "."
    figures = {"objective": row.objective, "bound": row.bound, "gap": row.gap}
    return {
        "progress": Progress(elapsed=row.seconds, phase="end", scale=scale_of(row), **figures),
        "status": status,
        "stopped_by": row.stopped_by,
        "headline": headline or f"{status_words(status, row.bound_scope).capitalize()}.",
        "warnings": len(row.warnings or ()),
        "has_result": row.document is not None,
    }


def _stopped(job: Job) -> dict[str, Any]:
    if job.kind == "study":
        return {"stopped_by": "interrupt", "headline": "Stopped."}
    headline = "Stopped before a plan was found."
    return {"stopped_by": "interrupt", "status": "unknown", "headline": headline}


def _failure(error: Exception) -> dict[str, Any]:
    trouble = trouble_of(error)
    return {"state": "failed", "error": trouble, "headline": trouble.detail}
