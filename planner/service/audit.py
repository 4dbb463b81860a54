"""The server's log as JSON Lines, in which no user's text can forge a line or a field."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

log = logging.getLogger(__name__)
log.setLevel(logging.INFO)


def record(event: str, user: str | None, job: str | None, outcome: str, **more: object) -> None:
    """Log what has happened to a job or a request."""
    fields = {"event": event, "user": user, "job": job, "outcome": outcome, **more}
    log.info(event, extra={"fields": fields})


@contextmanager
def to_stderr(token: str | None) -> Iterator[None]:
    """Write all logs in this format, without the token: tracebacks quote users' text too."""

    class Formatter(logging.Formatter):
        def format(self, entry: logging.LogRecord) -> str:
            # An entry from `record` has its own fields. Any other is a level and a message.
            default_fields = {"event": entry.levelname.lower(), "message": super().format(entry)}
            fields = getattr(entry, "fields", default_fields)

            line = {"time": datetime.fromtimestamp(entry.created, UTC).isoformat("T", "seconds")}
            for key, value in fields.items():
                if token and type(value) is str:
                    value = value.replace(token, "***")
                line[key] = value
            return json.dumps(line)

    handler = logging.StreamHandler()
    handler.setFormatter(Formatter())
    logging.getLogger("planner").handlers.clear()  # The handler of `--verbose` writes plain text.
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
