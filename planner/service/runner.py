"""Takes jobs from the queue to their end, and back into it when the server shuts down.

A job is a solve or a study. Each kind has its own *slots*, in a multilevel feedback queue:

    level         slots           a job may run there
    0 (SHORT)     one             for a short time limit, or *quantum*
    1 (MEDIUM)    one             for a longer quantum
    2 (REGULAR)   one or more     without a limit

A dispatcher thread gives free slots to jobs. Each running job has a thread that follows its worker
process for one *turn*: until the job ends, is preempted, or the server shuts down.

The lock of `Jobs` guards all state, and wakes the dispatcher when a job's state changes. `Jobs`
raises `Refusal` if its store cannot be written.
"""

import logging
import threading
import time
from bisect import bisect
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from planner.service import audit
from planner.service.bodies import Job, Trouble
from planner.service.endings import Requeue, failure_fields, stopped_fields
from planner.service.jobs import Jobs
from planner.service.scheduler import QUANTA, REGULAR, Ticket, assignments, is_preempted
from planner.service.settings import Settings
from planner.service.solve_turn import run_solve
from planner.service.study_turn import StudyTurn
from planner.service.troubles import Refusal
from planner.solvers.child import Child

# For the reference of error codes: the meaning of each code, an example, and the fix.
INPUT_ERRORS = {
    "server-died": (
        "The server was killed twice while this job ran, with no finished case in between.",
        "an instance that fills the memory",
        "Send it again if the job was not the cause.",
    ),
}

log = logging.getLogger(__name__)

SECONDS_TO_CLOSE = 5.0
"""Seconds for running jobs to hand in what they have when the server shuts down."""
RETRY = 1.0
"""Seconds between two attempts to use a store that has failed."""
RETRY_AFTER_ERROR = 5.0
"""Seconds before the dispatcher tries again after an unexpected error."""
MAX_ATTEMPTS = 2
"""Starts after which a job is given up, if the server was killed during each."""
NICENESS = 5
"""Added for each quantum that a job has outlasted; it divides the job's CPU weight by three."""


class Runner:
    """A thread that gives slots to jobs, and one for each running job."""

    def __init__(self, jobs: Jobs, settings: Settings) -> None:
        self.is_closing = False
        self.study_errors: dict[str, Trouble] = {}
        """The errors of the running studies that cannot store their cases, by job id."""
        self.needs_spare = threading.Event()
        """Set when a job may have taken the last idle worker, so that the server starts another."""
        self._jobs = jobs
        self._settings = settings
        self._tickets: dict[str, Ticket] = {}
        """The scheduling state of each unfinished job, by id. Its `slot` is the level at which the
        job runs, or `None` while it waits."""
        self._resumed = {job.id for job in jobs.unfinished() if job.started}
        """The jobs that had already started before this server did."""
        self._last_start = 0.0
        """The monotonic time at which the latest turn of any job began."""

    @contextmanager
    def running(self) -> Iterator[None]:
        """Run jobs during the block; those unfinished at its end resume on the next server."""
        self._recover()
        threading.Thread(target=self._dispatch_until_closed, daemon=True).start()
        try:
            yield
        finally:
            self._shut_down()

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

            # A waiting job that has run before needs one more turn, to report what it had found.
            if self._has_partial_answer(job):
                return self._jobs.change(identity, state="stopping")
            return self._jobs.end(identity, **stopped_fields(job))

    def _has_partial_answer(self, job: Job) -> bool:
        """Return whether a job may have stored finished cases, or a best plan (its incumbent)."""
        if job.kind == "study" and job.started:
            return True
        _, incumbent = self._jobs.starts(job.id)
        return bool(incumbent)

    def _shut_down(self) -> None:
        """Ask the running jobs to stop, and requeue those that do not in time."""
        with self._jobs.lock:
            self.is_closing = True
            self._jobs.lock.notify_all()
            for ticket in self._tickets.values():
                ticket.stop.set()
            self._jobs.lock.wait_for(lambda: not self._active(), SECONDS_TO_CLOSE)

            try:
                self._jobs.save_ended_jobs()
                for identity in self._active():
                    self._requeue(identity)
            except Refusal as refusal:
                log.error("%s. Jobs that were not stored run again after a restart.", refusal)

    def _recover(self) -> None:
        """Requeue or give up the jobs that were running when the last server was killed."""
        for job in self._jobs.unfinished():
            if job.state != "queued" and job.attempt >= MAX_ATTEMPTS:
                detail = f"the server was killed twice while this {job.kind} ran"
                fix = "Send it again, unless it is what fills the memory of the machine."
                self._jobs.end(job.id, **failure_fields(Refusal(500, "server-died", detail, fix)))
            elif job.state == "running":
                # If this write fails, the job is still unfinished, and so is started all the same.
                with suppress(Refusal):
                    self._jobs.change(job.id, state="queued")

    def _active(self) -> list[str]:
        """Return the ids of the jobs that have a slot."""
        return [ticket.id for ticket in self._tickets.values() if ticket.slot is not None]

    def _dispatch_until_closed(self) -> None:
        with self._jobs.lock:
            while not self.is_closing:
                try:
                    self._dispatch()
                    self._jobs.lock.wait()
                except Refusal:  # The store cannot be written; its disk may have space again later.
                    self._jobs.lock.wait(RETRY)
                except Exception:
                    log.exception("a job could not be started, and is tried again")
                    self._jobs.lock.wait(RETRY_AFTER_ERROR)

    def _dispatch(self) -> None:
        """Give each unfinished job a ticket, and each free slot a job."""
        self._jobs.save_ended_jobs()

        jobs = {job.id: job for job in self._jobs.unfinished()}
        self._tickets = {
            job.id: self._tickets.get(job.id) or Ticket(job.id, job.kind) for job in jobs.values()
        }
        for job in jobs.values():
            if job.state == "stopping":
                self._tickets[job.id].stop.set()

        # Studies have one regular slot, because a study runs `workers` cases at once.
        for kind, regular_slots in (("solve", self._settings.workers), ("study", 1)):
            tickets = [ticket for ticket in self._tickets.values() if ticket.kind == kind]
            for ticket, slot in assignments(tickets, regular_slots):
                # A job that is running already moves to its new slot without a restart.
                if ticket.slot is None:
                    self._start(jobs[ticket.id], ticket)
                ticket.slot = slot

    def _start(self, job: Job, ticket: Ticket) -> None:
        """Record the start of a turn, and run it in a new thread."""
        # A job that is `stopping` keeps that state during its last turn.
        state = {"state": "running"} if job.state == "queued" else {}
        event = "resume" if job.started else "start"
        job = self._jobs.change(job.id, started=time.time(), attempt=job.attempt + 1, **state)
        audit.record(event, job.user, job.id, job.state, kind=job.kind, problem=job.problem)

        ticket.began = self._last_start = time.monotonic()
        threading.Thread(target=self._run_turn, args=(job, ticket), daemon=True).start()
        self.needs_spare.set()

    def _run_turn(self, job: Job, ticket: Ticket) -> None:
        """Run a job in its slot; then free the slot, and end or requeue the job."""
        final_fields: dict[str, Any] | None
        try:
            final_fields = self._follow_worker(job, ticket)
        except Requeue:
            final_fields = None
        except Exception as error:
            final_fields = failure_fields(error)

        # If a write fails here, the job is still unfinished, and the dispatcher starts it again.
        with self._jobs.lock, suppress(Refusal):
            ticket.slot = None
            self._jobs.lock.notify_all()

            if final_fields is None or self._is_cut_short_by_shutdown(final_fields):
                self._requeue(job.id)
            else:
                self._jobs.end(job.id, **final_fields)

    def _follow_worker(self, job: Job, ticket: Ticket) -> dict[str, Any]:
        """Run a job in a worker process; return its final fields, or raise `Requeue`."""
        supervise = partial(self._supervise, ticket)
        if job.kind == "solve":
            is_resumed = job.id in self._resumed
            return run_solve(
                job, ticket, self._jobs, self._settings, supervise, is_resumed=is_resumed
            )
        turn = StudyTurn(
            job,
            ticket,
            jobs=self._jobs,
            settings=self._settings,
            supervise=supervise,
            storage_errors=self.study_errors,
        )
        return turn.run()

    def _is_cut_short_by_shutdown(self, final_fields: dict[str, Any]) -> bool:
        """Return whether a job was interrupted or failed while the server was closing.

        Failures count too: a machine that shuts down kills the workers, which looks like a crash.
        """
        was_stopped = final_fields.get("stopped_by") in ("interrupt", "crash")
        has_failed = "error" in final_fields
        return self.is_closing and (was_stopped or has_failed)

    def _supervise(self, ticket: Ticket, child: Child) -> bool:
        """Apply the queue's rules to a running job; called regularly with its worker, `child`.

        1. A job that outlasts a quantum needs a slot of a higher level from then on.
        2. If it must leave its present slot, `Requeue` is raised.
        3. Otherwise, the higher its level, the lower the CPU priority of its worker.

        Returns whether the job is asked to give way voluntarily, which only a study does.
        """
        with self._jobs.lock:
            if ticket.stop.is_set() or ticket.slot is None:
                return False

            level_for_this_turn = _level_for(ticket.kind, time.monotonic() - ticket.began)
            ticket.level = max(ticket.level, level_for_this_turn)

            tickets = list(self._tickets.values())
            waiting = [
                other for other in tickets if other.kind == ticket.kind and other.slot is None
            ]
            if is_preempted(ticket, waiting):
                raise Requeue

        # A job that has had the server to itself keeps its priority, so that its worker process
        # can be reused.
        has_shared_server = len(tickets) > 1 or self._last_start > ticket.began
        if ticket.level and has_shared_server:
            child.renice(NICENESS * ticket.level)

        # A regular slot has no quantum, but a long turn in it should not block waiting jobs.
        is_long_turn = level_for_this_turn == REGULAR
        return is_long_turn and ticket.slot == REGULAR and bool(waiting)

    def _requeue(self, identity: str) -> None:
        """Make a job wait for another turn; this one does not count towards `MAX_ATTEMPTS`."""
        job = self._jobs.get(identity)
        state = "stopping" if job.state == "stopping" else "queued"
        self._jobs.change(identity, state=state, attempt=max(0, job.attempt - 1))
        audit.record("pause", job.user, identity, state)


def _level_for(kind: str, seconds: float) -> int:
    """Return the lowest level at which a job of this kind may run for `seconds`.

    With quanta of 5 s and 90 s, the level is 0 for 3 s, 1 for 60 s, and 2 for 200 s.
    """
    return bisect(QUANTA[kind], seconds)
