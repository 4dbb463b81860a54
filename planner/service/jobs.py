"""The jobs of a server, with their requests, results and events, in its SQLite store.

A change of a job and the event that announces it are one transaction. Clients read a job's events
in order: `state`, `progress`, `cases`, and at last `end`.

A job is a solve or a study. A solve's result is a `Row`, whose `document` is the *packed* result:
compressed JSON. A study keeps its results in a file of its own.

The end of a job must survive a full disk. An ended job is therefore kept in memory, with its
result, and served from there until it has been written to the store.
"""

import json
import math
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from planner.loading.words import quote
from planner.results.version import VERSION, is_earlier
from planner.service import audit, tables
from planner.service.bodies import Job, Kind, Trouble
from planner.service.connection import Connection
from planner.service.settings import Settings
from planner.service.troubles import Refusal, store_unusable
from planner.studies.storage.rows import Row
from planner.studies.storage.store import Store

# For the reference of errors: the meaning of each code, an example and the fix.
INPUT_ERRORS = {
    "not-found": (
        "The server has no such route, job, plot or case (HTTP 404, 405).",
        "an old job that was removed",
        "Check the address; pin the jobs that you want to keep.",
    ),
    "not-finished": (
        "The job has not ended yet (HTTP 409).",
        "`DELETE` of a running solve",
        "Wait for its event `end`, or stop it.",
    ),
    "no-result": (
        "The solve has ended without a result (HTTP 409).",
        "it was stopped in the queue",
        "Solve again.",
    ),
    "data-lost": (
        "The request or result of a job was in a damaged part of the store (HTTP 410).",
        "a bad disk block",
        "Send the job again.",
    ),
    "key-reused": (
        "An `Idempotency-Key` was already used for a different request (HTTP 409).",
        "one key for all solves",
        "Use a new key for each new request.",
    ),
    "queue-full": (
        "The job queue is full (HTTP 429).",
        "the 101st",
        "Try again after `Retry-After` seconds.",
    ),
}

_ADDED_KEYS = {
    "recommend": False,
    "sizing": None,
    "form": None,
    "previous": None,
    "form_changes": [],
}
"""The defaults of the keys that requests stored by earlier versions lack."""
_AFTER_ALL_IDS = "z"
"""Ids are hexadecimal, so this sorts after all of them."""


class _EndedJob(NamedTuple):
    job: Job
    result: Row | None


def new_job(**values: Any) -> Job:
    """Return a job whose id sorts by age."""
    now = time.time()
    identity = f"{int(now * 1e6):013x}{secrets.token_hex(4)}"
    return Job(id=identity, created=now, verified_by=VERSION, **values)


class Jobs:
    """The jobs of an open store, for any thread. Methods raise `Refusal`."""

    def __init__(self, store: Store, settings: Settings) -> None:
        self.lock = threading.Condition()
        """Guards every use of the store; notified when a job changes its state."""
        self._store = store
        self._db = store.db
        self._connection = Connection(store.db, self.lock)
        self._settings = settings
        self._watchers: dict[Callable[[], object], str] = {}
        """For each callback of `watched`, the id of its job."""
        self._unsaved_ends: dict[str, _EndedJob] = {}
        self._last_trial_write = -math.inf
        """The monotonic time of the last trial write."""

        # Every request waits for the lock, so do not wait long for another process.
        self._db.execute("PRAGMA busy_timeout = 1000")

        # Restore any lost jobs from their events, and lost `end` events from their jobs.
        tables.reconcile(self._db, settings.data)

    def add(
        self,
        job: Job,
        request: str,
        key: str | None = None,
        *,
        previous: bytes | None = None,
        row: Row | None = None,
    ) -> Job:
        """Store a new job; or return the job that already has the idempotency key `key`.

        `previous` is a packed result from which a solve starts. `row` is the result of a job that
        was solved elsewhere, and so does not enter the queue.
        """
        with self.lock:
            if earlier_job := self.find_by_key(key, request):
                return earlier_job
            if row is None:
                self.check_capacity()

            # The stored bytes of a job count towards the limit at which old jobs are deleted.
            result_size = len(previous) if previous else _result_bytes(row)
            size = len(request) + result_size
            with self._connection.transaction():
                query = "INSERT INTO jobs(id, kind, bytes, key) VALUES (?, ?, ?, ?)"
                self._db.execute(query, (job.id, job.kind, size, key))
                self._db.execute(
                    "INSERT INTO requests VALUES (?, ?, ?)", (job.id, request, previous)
                )
                self._write(job, "state")
                if row is not None:
                    self._store.put(replace(row, id=job.id))  # Last, because `put` commits.

            if row is not None:
                audit.record("end", job.user, job.id, "opened")
            with suppress(Refusal):  # If pruning fails, the next job tries again.
                self._prune(job.id)
            return job

    def find_by_key(self, key: str | None, request: str) -> Job | None:
        """Return the job that the same request with the same key has made."""
        # The column `record` is the `Job` as JSON. A key of `None` matches no row.
        query = "SELECT record, request FROM jobs JOIN requests USING (id) WHERE key = ?"
        rows = self._connection.rows(query, key)
        if not rows:
            return None

        record, earlier_request = rows[0]
        if _parsed_request(earlier_request) != _parsed_request(request):
            detail = "the Idempotency-Key was used for another request"
            raise Refusal(409, "key-reused", detail, "Use a new key for each new request.")
        return Job.model_validate_json(record)

    def check_capacity(self) -> None:
        """Refuse where the queue is full."""
        if self.count("queued") >= self._settings.queue:
            detail = f"{self._settings.queue} jobs are waiting already"
            raise Refusal(429, "queue-full", detail, "Try again in a while.")

    def count(self, state: str) -> int:
        """Return how many unfinished jobs are in a state."""
        found = self._connection.rows("SELECT id FROM jobs WHERE state = ?", state)
        return sum(identity not in self._unsaved_ends for (identity,) in found)

    def get(self, identity: str, kind: Kind | None = None) -> Job:
        """Return a job, which has to be of `kind` if that is given."""
        for job in self._jobs("id = ?", identity):
            if kind in (None, job.kind):
                return job
        detail = f"there is no {kind or 'job'} {quote(identity)}"
        fix = "It may have been deleted, or made room for others."
        raise Refusal(404, "not-found", detail, fix)

    def newest(
        self, kind: Kind, before: str | None, limit: int, *, only_pinned: bool = False
    ) -> list[Job]:
        """Return jobs that are older than the one with the id `before`."""
        where = "kind = ? AND id < ? AND pinned >= ? ORDER BY id DESC LIMIT ?"
        return self._jobs(where, kind, before or _AFTER_ALL_IDS, only_pinned, limit)

    def unfinished(self) -> list[Job]:
        """Return the jobs that have not ended, the oldest first."""
        found = self._jobs("state IN ('queued', 'running', 'stopping') ORDER BY id")
        # The store still lists a job as unfinished while its end is unsaved.
        return [job for job in found if not job.has_ended]

    def of_earlier_releases(self) -> list[Job]:
        """Return the finished jobs that this release has not judged yet, the newest first."""
        finished = self._jobs("state = 'finished' ORDER BY id DESC")
        return [job for job in finished if not job.verified_by or is_earlier(job.verified_by)]

    def request(self, identity: str) -> str:
        """Return the body that a job was made with."""
        with self.lock:
            self.get(identity)  # Refuses an unknown job.
            query = "SELECT request FROM requests WHERE id = ?"
            if rows := self._connection.rows(query, identity):
                (request,) = rows[0]
                return str(request)
        raise _lost("request")

    def starts(self, identity: str) -> tuple[bytes | None, bytes | None]:
        """Return the two packed results from which a solve can start; each may be `None`.

        `previous` came with the request, and `incumbent` is the best plan that it has found so far.
        """
        query = (
            "SELECT previous, incumbent FROM requests LEFT JOIN incumbents USING (id) WHERE id=?"
        )
        rows = self._connection.rows(query, identity)
        if not rows:
            return None, None
        previous, incumbent = rows[0]
        return previous, incumbent

    def document(self, identity: str) -> bytes:
        """Return the packed result of a solve."""
        with self.lock:
            job = self.get(identity, "solve")
            if not job.has_ended:
                raise _not_finished(job)

            unsaved = self._unsaved_ends.get(identity)
            if unsaved and unsaved.result:
                document = unsaved.result.document
            else:
                with self._connection.refusing_on_failure():
                    document = self._store.document(identity)
            if document is not None:
                return document

            if job.has_result:
                raise _lost("result")
            detail = f"the solve has no result: {job.headline}"
            raise Refusal(409, "no-result", detail, "Solve again.")

    def study_file(self, identity: str) -> Path:
        """Return where the cases of a study are stored; the file goes with its job."""
        return self._settings.data / f"{identity}{tables.STUDY_SUFFIX}"

    def change(self, identity: str, **values: Any) -> Job:
        """Give a job other values; a new `state`, `progress` or `cases` is an event."""
        with self.lock:
            if identity in self._unsaved_ends:
                self.save_ended_jobs()
            job = self.get(identity).model_copy(update=values)
            events = [key for key in ("progress", "cases", "state") if values.get(key)]
            with self._connection.transaction():
                self._write(job, *events)
            return job

    def keep_incumbent(self, identity: str, incumbent: bytes) -> None:
        """Store the best plan of a running solve."""
        with self._connection.transaction():
            self._db.execute("REPLACE INTO incumbents VALUES (?, ?)", (identity, incumbent))

    def end(self, identity: str, row: Row | None = None, **values: Any) -> Job:
        """End a job, `finished` unless `values` say otherwise.

        If that cannot be stored, it is served from memory until `save_ended_jobs` succeeds.
        """
        with self.lock:
            values = {"state": "finished", "ended": time.time()} | values
            job = self.get(identity).model_copy(update=values)
            self._unsaved_ends[identity] = _EndedJob(job, result=row)

            # For the log: the error, else the solver's status (such as `optimal`), else the state.
            outcome = job.error.code if job.error else (job.status or job.state)
            audit.record("end", job.user, job.id, outcome, stopped_by=job.stopped_by)
            self.lock.notify_all()
            with suppress(Refusal):
                self.save_ended_jobs()
            return job

    def save_ended_jobs(self) -> None:
        """Store the jobs whose end is only in memory."""
        with self.lock:
            for job, row in list(self._unsaved_ends.values()):
                study_file = self.study_file(job.id)
                size = study_file.stat().st_size if study_file.exists() else _result_bytes(row)
                with self._connection.transaction():
                    self._db.execute("DELETE FROM incumbents WHERE id = ?", (job.id,))
                    self._db.execute(
                        "UPDATE jobs SET bytes = bytes + ? WHERE id = ?", (size, job.id)
                    )
                    # The final objective and bound of a solve are announced before its end.
                    if job.progress is not None and job.progress.phase == "end":
                        self._write(job, "progress")
                    self._write(job, "state")
                    if row is not None:
                        self._store.put(row)  # Last, because `put` commits.

                del self._unsaved_ends[job.id]
                self._prune(job.id)

    def store_error(self, max_age: float = 0.0) -> Trouble | None:
        """Return why the store is unusable, if it is gone or a trial write fails.

        A trial of the last `max_age` seconds is not repeated.
        """
        if self._store.path and not self._store.path.exists():  # SQLite would not notice.
            fix = "Stop the server, restore its folder from a backup, and start it again."
            return store_unusable("its file is gone", fix).trouble

        # The connection remembers its latest failure in `error`, so the exception is not needed.
        with self.lock, suppress(Refusal):
            is_trial_due = time.monotonic() - self._last_trial_write >= max_age
            if not is_trial_due:
                return self._connection.error

            self._last_trial_write = time.monotonic()
            self.save_ended_jobs()
            self._connection.try_writing()
        return self._connection.error

    def delete(self, identity: str, user: str | None = None, outcome: str = "deleted") -> None:
        """Remove a job that is not running, with all that belongs to it, and log who did."""
        with self.lock:
            job = self.get(identity)
            if job.state in ("running", "stopping"):
                raise _not_finished(job)

            with self._connection.transaction():
                for table in ("jobs", "requests", "incumbents", "events", "results"):
                    self._db.execute(f"DELETE FROM {table} WHERE id = ?", (identity,))
            self._unsaved_ends.pop(identity, None)
            self.lock.notify_all()  # A running study must no longer make way for this job.
            audit.record("delete", user, identity, outcome, owner=job.user)

            # A study's files go only after the commit, so that a failed deletion keeps its cases.
            # The pattern also matches their journal and lock files.
            if job.kind == "study":
                for file in self._settings.data.glob(f"*{self.study_file(identity).name}*"):
                    file.unlink(missing_ok=True)

    def events(self, identity: str, after: int) -> list[tuple[int, str, str]] | None:
        """Return number, kind and JSON of the events after number `after`.

        An empty list means that more may come, and `None` that the job has ended or is gone.
        """
        query = "SELECT seq, kind, data FROM events WHERE id = ? AND seq > ? ORDER BY seq LIMIT 500"
        with self.lock:
            found = self._connection.rows(query, identity, after)
            if found:
                return found

            if identity in self._unsaved_ends:  # Its event `end` comes when it is stored.
                return []
            is_unfinished = any(not job.has_ended for job in self._jobs("id = ?", identity))
        return [] if is_unfinished else None

    @contextmanager
    def watched(self, identity: str, wake: Callable[[], object]) -> Iterator[None]:
        """Call `wake`, from any thread, whenever a job has a new event."""
        with self.lock:
            self._watchers[wake] = identity
        try:
            yield
        finally:
            with self.lock:
                del self._watchers[wake]

    def _write(self, job: Job, *changed_fields: str) -> None:
        """Store a job and an event for each changed field, within the caller's transaction."""
        record = job.model_dump_json()
        update = "UPDATE jobs SET state = ?, pinned = ?, record = ? WHERE id = ?"
        self._db.execute(update, (job.state, job.pinned, record, job.id))

        # The events of each job are numbered from 1, in the column `seq`.
        append = "INSERT INTO events SELECT ?, ifnull(max(seq), 0) + 1, ?, ? FROM events WHERE id=?"
        for field in changed_fields:
            if field == "state":
                event = "end" if job.has_ended else "state"
                data = record
            else:
                event = field
                data = getattr(job, field).model_dump_json()
            self._db.execute(append, (job.id, event, data, job.id))

        for wake, identity in self._watchers.items():
            if identity == job.id:
                wake()
        if "state" in changed_fields:
            self.lock.notify_all()

    def _prune(self, spared_id: str) -> None:
        """Delete the oldest ended jobs until their number and size are within the limits.

        The job `spared_id` is never deleted. Jobs that a user has pinned stay, and do not count.
        """
        ended = "FROM jobs WHERE state IN ('finished', 'failed') AND NOT pinned"
        while True:
            ((count, size),) = self._connection.rows(f"SELECT count(*), total(bytes) {ended}")
            exceeds_limits = count > self._settings.kept_jobs or size > self._settings.kept_bytes
            if count < 2 or not exceeds_limits:  # The last job stays, however large it is.
                return

            # Age counts from the end, so that a long solve is not removed as soon as it is ready.
            query = (
                f"SELECT id {ended} AND id != ? ORDER BY json_extract(record, '$.ended') LIMIT 1"
            )
            (oldest_id,) = self._connection.rows(query, spared_id)[0]
            self.delete(oldest_id, outcome="retention")

    def _jobs(self, where: str, *values: object) -> list[Job]:
        """Return the jobs whose stored row meets `where`, with any unsaved ends applied."""
        with self.lock:
            found = self._connection.rows(f"SELECT id, record FROM jobs WHERE {where}", *values)
            ended = {identity: unsaved.job for identity, unsaved in self._unsaved_ends.items()}
        return [ended.get(identity) or Job.model_validate_json(text) for identity, text in found]


def _parsed_request(request: str) -> Any:
    """Parse a request and fill in `_ADDED_KEYS`, so that a retry after an upgrade is equal."""
    return _ADDED_KEYS | json.loads(request)


def _result_bytes(row: Row | None) -> int:
    if row is None or row.document is None:
        return 0
    return len(row.document)


def _lost(part: str) -> Refusal:
    detail = f"the {part} of this job was in a damaged part of the store"
    return Refusal(410, "data-lost", detail, "Send the job again.")


def _not_finished(job: Job) -> Refusal:
    fix = "Wait for its end, or stop it."
    return Refusal(409, "not-finished", f"the {job.kind} is {job.state}", fix)
