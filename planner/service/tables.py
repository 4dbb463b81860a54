"""The service's tables in the store, and how they are made consistent after a repair.

Repairing a damaged SQLite file drops the rows that cannot be read. A job's `record`, its JSON, is
stored twice: in `jobs`, and in its latest `state` or `end` event. Either copy restores the other.
"""

import logging
import sqlite3
from contextlib import suppress
from pathlib import Path

from pydantic import ValidationError

from planner.service.bodies import Job

log = logging.getLogger(__name__)

# Requests and incumbents stand apart: SQLite rewrites a whole row when one of its values changes.
SCHEMA = """
CREATE TABLE IF NOT EXISTS jobs(id PRIMARY KEY, kind, state, pinned, bytes, key UNIQUE, record);
CREATE INDEX IF NOT EXISTS jobs_by_state ON jobs(state, id);
CREATE TABLE IF NOT EXISTS requests(id PRIMARY KEY, request, previous);
CREATE TABLE IF NOT EXISTS incumbents(id PRIMARY KEY, incumbent);
CREATE TABLE IF NOT EXISTS events(id, seq, kind, data, PRIMARY KEY(id, seq)) WITHOUT ROWID;
"""
CHECKS = {
    "jobs": "is_json(record)",
    "requests": "is_json(request)",
    "incumbents": "typeof(incumbent) = 'blob'",
    "events": "typeof(seq) = 'integer' AND is_json(data)",
}
"""What an intact row of each table meets."""

STUDY_SUFFIX = ".results.db"


def reconcile(db: sqlite3.Connection, folder: Path) -> None:
    """Restore lost jobs from their events, and lost `end` events from their jobs."""
    with db:
        _restore_jobs(db)
        db.execute(
            """INSERT INTO events
            SELECT id, (SELECT ifnull(max(seq), 0) + 1 FROM events WHERE id = jobs.id),
                'end', record
            FROM jobs WHERE state IN ('finished', 'failed')
                AND id NOT IN (SELECT id FROM events WHERE kind = 'end')"""
        )

    known = {identity for (identity,) in db.execute("SELECT id FROM jobs")}
    for file in sorted(folder.glob(f"*{STUDY_SUFFIX}")):
        if file.name.removesuffix(STUDY_SUFFIX) not in known:
            log.warning(
                "`%s` belongs to no job. Pass it to `planner study` as --store, or delete it.", file
            )


def _restore_jobs(db: sqlite3.Connection) -> None:
    """Restore missing or garbled jobs from their events, pinned in case they were before."""
    readable = set()
    for identity, record in db.execute("SELECT id, record FROM jobs").fetchall():
        with suppress(ValidationError):
            if Job.model_validate_json(record).id == identity:
                readable.add(identity)

    # With `max`, SQLite takes the other columns from the row that has the maximum.
    query = "SELECT id, data, max(seq) FROM events WHERE kind IN ('state', 'end') GROUP BY id"
    restored = 0
    for identity, record, _seq in db.execute(query).fetchall():
        is_event_garbled = str(identity) not in str(record)
        if identity in readable or is_event_garbled:
            continue

        with suppress(ValidationError):
            job = Job.model_validate_json(record).model_copy(update={"pinned": True})
            restored += db.execute(
                """REPLACE INTO jobs(id, kind, state, pinned, bytes, record)
                SELECT :id, :kind, :state, 1, total(length(document)), :record
                FROM results WHERE id = :id""",
                {
                    "id": job.id,
                    "kind": job.kind,
                    "state": job.state,
                    "record": job.model_dump_json(),
                },
            ).rowcount

    if restored:
        log.warning("Lost jobs that were restored from their events, and pinned: %d.", restored)
