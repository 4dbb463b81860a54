"""Takes jobs from the queue to their end, and back into it when the server shuts down.

A job is a solve or a study. A dispatcher thread gives jobs the slots of a multilevel feedback
queue, whose levels are SHORT (0), MEDIUM (1) and REGULAR (2). The first two limit the running time
to a *quantum*. A job in a slot has a thread of its own, which follows the worker process for one
*turn*: until the job ends, is preempted, or the server shuts down.

Each unfinished job has a stored `Job`, and a `Ticket` in memory. A ticket's `slot` is the level of
the slot that it runs in (`None` while it waits), and its `level` counts the quanta that it has
outlasted. The lock of `Jobs` guards both, and wakes the dispatcher when a state changes. `Jobs`
raises `Refusal` if its store cannot be written.
"""

import logging
import threading
import time
from bisect import bisect
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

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
            self._jobs.lock.wait_for(lambda: not self._active(), TO_CLOSE)

            try:
                self._jobs.store_held()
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
                with suppress(Refusal):  # `_dispatch` finds it in either state.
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
                    self._jobs.lock.wait(TO_CLOSE)

    def _dispatch(self) -> None:
        """Give each unfinished job a ticket, and each free slot a job."""
        self._jobs.store_held()  # Stores the ended jobs that a failed write has left in memory.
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
                if ticket.slot is None:  # A running job only moves to a slot of a higher level.
                    self._start(jobs[ticket.id], ticket)
                ticket.slot = slot

    def _start(self, job: Job, ticket: Ticket) -> None:
        state = {"state": "running"} if job.state == "queued" else {}
        event = "resume" if job.started else "start"
        job = self._jobs.change(job.id, started=time.time(), attempt=job.attempt + 1, **state)
        audit.record(event, job.user, job.id, job.state, kind=job.kind, problem=job.problem)

        ticket.began = self._last_start = time.monotonic()
        threading.Thread(target=self._run_turn, args=(job, ticket), daemon=True).start()
        self.needs_spare.set()

    def _run_turn(self, job: Job, ticket: Ticket) -> None:
        """Run a job in its slot; then free the slot, and end or requeue the job."""
        # `ending` has the final fields of the job, such as `stopped_by` or `error`.
        supervise = partial(self._supervise, ticket)
        try:
            if job.kind == "solve":
                is_resumed = job.id in self._resumed
                ending = run_solve(
                    job, ticket, self._jobs, self._settings, supervise, is_resumed=is_resumed
                )
            else:
                turn = StudyTurn(
                    job, ticket, self._jobs, self._settings, supervise, self.study_errors
                )
                ending = turn.run()
        except Requeue:
            ending = {}  # The job has no final fields yet.
        except Exception as error:
            ending = failure_fields(error)

        with self._jobs.lock, suppress(Refusal):  # `_dispatch` finds the job again.
            ticket.slot = None
            self._jobs.lock.notify_all()

            # A machine that shuts down kills the workers too, which looks like their crash. So
            # while the server closes, a job that was interrupted or failed is requeued.
            is_cut_short = ending.get("stopped_by") in ("interrupt", "crash") or "error" in ending
            if not ending or (self.is_closing and is_cut_short):
                self._requeue(job.id)
            else:
                self._jobs.end(job.id, **ending)

    def _supervise(self, ticket: Ticket, child: Child) -> bool:
        """Age a running job: raise `Requeue` to preempt it, or lower the priority of its worker.

        Returns whether the job should give up its regular slot, because it has outlasted both
        quanta in this turn and another job waits. Only a study can do so without losing work.
        """
        with self._jobs.lock:
            if ticket.stop.is_set() or ticket.slot is None:
                return False

            # `QUANTA` has the two quanta in seconds, so this counts those outlasted in this turn.
            turn_level = bisect(QUANTA[ticket.kind], time.monotonic() - ticket.began)
            ticket.level = max(ticket.level, turn_level)

            tickets = list(self._tickets.values())
            waiting = [
                other for other in tickets if other.kind == ticket.kind and other.slot is None
            ]
            if is_preempted(ticket, waiting):
                raise Requeue

        # Lower the priority only of a job that competes with others. Otherwise it is left alone,
        # so that its worker process can be reused.
        has_shared_server = len(tickets) > 1 or self._last_start > ticket.began
        if ticket.level and has_shared_server:
            child.renice(NICENESS * ticket.level)
        is_long_turn_in_regular_slot = turn_level == ticket.slot == REGULAR
        return is_long_turn_in_regular_slot and bool(waiting)

    def _requeue(self, identity: str) -> None:
        """Make a job wait for another turn; this one does not count towards `MAX_ATTEMPTS`."""
        job = self._jobs.get(identity)
        state = "stopping" if job.state == "stopping" else "queued"
        self._jobs.change(identity, state=state, attempt=max(0, job.attempt - 1))
        audit.record("pause", job.user, identity, state)
