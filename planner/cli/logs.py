"""Sends log records to stderr: all of them with `-v`, and otherwise only the warnings."""

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from planner.cli import show

_PREFIXES = {
    "planner.loading": "note",
    "planner.api.limits": "warning",
    "planner.results.suffixes": "warning",
    "planner.studies.presentation.pending_gains": "warning",
}
"""The loggers whose messages are written only once, each with its prefix."""


class _Stderr(logging.Handler):
    """Looks up `sys.stderr` for each record, since the live progress line replaces that stream."""

    def emit(self, record: logging.LogRecord) -> None:
        _write(self.format(record))


class _Notes(logging.Handler):
    """Writes warnings as notes, wrapped to the terminal."""

    def __init__(self, level: int) -> None:
        super().__init__(level)
        self._emitted: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        text = self.format(record)
        prefix = next((_PREFIXES[name] for name in _PREFIXES if record.name.startswith(name)), None)
        if prefix:
            # A study loads variants of one file, and a solve may save its result several times.
            if text in self._emitted:
                return
            self._emitted.add(text)
            # The prefix keeps a note from being read as the first sentence of the answer.
            text = f"{prefix}: {text}"

        for line in text.splitlines():
            _write(show.fitted(line, sys.stderr, indent=2))


def _write(line: str) -> None:
    with suppress(OSError):  # A closed terminal must not keep the result from being saved.
        sys.stderr.write(line + "\n")


@contextmanager
def as_notes() -> Iterator[None]:
    """Write warnings as notes while the block runs, unless logging is configured."""
    # Python uses the handler `lastResort` when no other one is configured.
    previous_handler = logging.lastResort
    logging.lastResort = _Notes(logging.WARNING)
    try:
        yield
    finally:
        logging.lastResort = previous_handler


@contextmanager
def to_stderr(*, debug: bool) -> Iterator[None]:
    """Send the logs of this package to stderr, from level INFO, or with `debug` from DEBUG."""
    logger = logging.getLogger("planner")
    previous_level = logger.level
    handler = _Stderr()
    handler.setFormatter(logging.Formatter("%(levelname).1s %(name)s: %(message)s"))

    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG if debug else logging.INFO)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(previous_level)
