"""Runs a study in a worker for one turn: until it ends, is stopped or gives way to another.

The worker stores each finished case in the study's own file, so any later attempt goes on from
there. It sends `Cases` whenever its counts change, and at last the final fields of the job. A study
whose file cannot be written, or whose Dask scheduler is lost, waits and tries again.

The job's `Ticket` keeps its state between turns: the event `stop`, the seconds `spent` of the
study's time limit, and `cluster_lost`, the time at which the scheduler was lost (else `None`).
"""

import logging
import math
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NoReturn

from planner.models.base.errors import PlannerError
from planner.service.bodies import Cases, Job, Trouble
from planner.service.endings import Requeue, stopped_fields
from planner.service.jobs import Jobs
from planner.service.recorder import PROGRESS_INTERVAL
from planner.service.scheduler import Ticket
from planner.service.settings import Settings
from planner.service.studies import Studied
from planner.service.troubles import Refusal, is_cluster_error, is_storage_error, trouble_of
from planner.solvers.child import Child
from planner.solvers.contract import Run
from planner.solvers.isolation import ask, crashed, failed
from planner.solvers.messages import Failure, Part
from planner.solvers.resources import limit_message
from planner.solvers.warm import worker
from planner.studies.running.local import SECONDS_TO_RETURN_PLAN

log = logging.getLogger(__name__)

RETRY_STUDY = 5.0
"""Seconds between two attempts, each of which starts a worker."""
SCHEDULER_WAIT = 300.0
"""Seconds for which a study waits for a Dask scheduler that it has lost."""


@dataclass(frozen=True, slots=True)
class StudyTurn:
    """The server's side of a running study."""

    job: Job
    ticket: Ticket
    jobs: Jobs
    settings: Settings
    supervise: Callable[[Child], bool]
    """Returns whether the study should give way, or raises `Requeue` to preempt it at once."""
    storage_errors: dict[str, Trouble]
    """By job id, for `/health`. This study has an entry while it cannot store its cases."""

    def run(self) -> dict[str, Any]:
        """Return the final fields of the job; raises `Requeue` if it has given way."""
        try:
            while True:
                try:
                    return self._attempt()
                except (PlannerError, OSError) as error:
                    if is_storage_error(error):
                        # Keep the first error for `/health`, and try again below.
                        known = self.storage_errors.get(self.job.id)
                        self.storage_errors[self.job.id] = known or trouble_of(error)
                    elif not self._waits_for_scheduler(error):
                        raise

                if self.ticket.stop.wait(RETRY_STUDY):
                    return stopped_fields(self.job)
        finally:
            self.storage_errors.pop(self.job.id, None)

    def _waits_for_scheduler(self, error: Exception) -> bool:
        """Return whether an error is the loss of a cluster that may still come back."""
        # A study creates its file once it has connected. An earlier error may mean a wrong address,
        # for which it does not wait.
        has_connected = self.jobs.study_file(self.job.id).exists()
        if not (is_cluster_error(error) and has_connected):
            return False

        ticket = self.ticket
        if ticket.cluster_lost is None:
            ticket.cluster_lost = time.monotonic()
            log.warning(
                "study %s waits for the scheduler at %s", self.job.id, self.settings.cluster
            )
        if ticket.stop.is_set():  # The study then ends as stopped, not as failed.
            return True
        return time.monotonic() < ticket.cluster_lost + SCHEDULER_WAIT

    def _attempt(self) -> dict[str, Any]:
        """Start a worker, and follow its messages until it ends or a stop has timed out."""
        job, ticket = self.job, self.ticket
        studied = Studied(
            request=self.jobs.request(job.id),
            store=self.jobs.study_file(job.id),
            settings=self.settings,
            spent=ticket.spent,
            is_earlier=not job.accepted_by,
        )
        ending = stopped_fields(job)  # This stands unless the worker sends its final fields.
        stop_deadline = math.inf
        first_counts_time = math.inf
        is_giving_way = False

        with worker(fresh=True) as child:
            ask(child, "planner.service.studies:work", studied, Run())
            while time.monotonic() < stop_deadline:
                # A `Part` has a value that the worker has yielded. `None` means silence.
                message = child.next_message(PROGRESS_INTERVAL)
                if isinstance(message, Part) and isinstance(message.value, Cases):
                    # The study's time limit runs from the first counts, not the worker's start.
                    first_counts_time = min(first_counts_time, time.monotonic())
                    ticket.spent = studied.spent + time.monotonic() - first_counts_time
                    self._record_counts(message.value, previous=ending.get("cases"))
                    ending["cases"] = message.value
                elif isinstance(message, Part):
                    ending |= message.value
                    break
                elif message is not None:
                    _raise_worker_error(child, message)

                # To give way, send SIGUSR1: the worker finishes its running cases, and begins no
                # others. Wait for its first counts, by when it has a handler and has begun a case.
                should_give_way = self.supervise(child)
                has_sent_counts = first_counts_time < math.inf
                if should_give_way and has_sent_counts and not is_giving_way:
                    child.send_signal(signal.SIGUSR1)
                    is_giving_way = True

                if ticket.stop.is_set() and stop_deadline == math.inf:
                    child.ask_to_stop()
                    # A worker that is trying to reconnect has no plans to return.
                    grace_seconds = SECONDS_TO_RETURN_PLAN if ticket.cluster_lost is None else 0.0
                    stop_deadline = time.monotonic() + grace_seconds

        has_cases_left = is_giving_way and ending["stopped_by"] == "interrupt"
        if has_cases_left and not ticket.stop.is_set():
            ticket.queued = time.monotonic()  # It goes to the back of the queue.
            raise Requeue
        return ending

    def _record_counts(self, counts: Cases, previous: Cases | None) -> None:
        """Store new counts of cases, and clear the errors that they show to be over."""
        # A newly finished case shows that the study's file can be written, and any counts show
        # that the cluster is connected.
        if previous is not None and counts.done > previous.done:
            self.storage_errors.pop(self.job.id, None)
        self.ticket.cluster_lost = None

        # Once the study is further than when this turn began, earlier crashes of the server no
        # longer count against it.
        has_advanced = self.job.cases is not None and counts.done > self.job.cases.done
        attempt = {"attempt": 1} if has_advanced else {}
        with suppress(Refusal):  # The counts are stored with the job's end, too.
            self.jobs.change(self.job.id, cases=counts, **attempt)


def _raise_worker_error(child: Child, message: object) -> NoReturn:
    """End a worker that has reported a failure or has exited, and raise the cause."""
    child.end()

    # `failed` raises the error that the worker sent, and `crashed` one for its exit. Both return
    # instead if the worker ran out of memory.
    if isinstance(message, Failure):
        failed(message, Run())
    else:
        crashed(child, Run())
    raise MemoryError(limit_message() if child.is_over_limit else "")
