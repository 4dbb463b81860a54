"""The logs of `planner.*` on stderr, while a verb runs."""

import logging
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from planner.cli import show


class _Stderr(logging.Handler):
    """Writes to what is stderr at that moment: the live line takes it over while it is shown."""

    def emit(self, record: logging.LogRecord) -> None:
        sys.stderr.write(self.format(record) + "\n")


class _Notes(logging.Handler):
    """Writes warnings as notes, wrapped to the terminal."""

    def __init__(self, level: int) -> None:
        super().__init__(level)
        self._emitted: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        text = self.format(record)
        if record.name.startswith("planner.loading"):
            # A comparison or a study loads variants of one file, each with the same notes.
            if text in self._emitted:
                return
            self._emitted.add(text)
            text = f"note: {text}"  # It stands above the answer, and is not its first sentence.
        for line in text.splitlines():
            sys.stderr.write(show.fitted(line, sys.stderr, indent=2) + "\n")


@contextmanager
def as_notes() -> Iterator[None]:
    """Wrap the warnings that reach stderr because no logging was asked for."""
    before = logging.lastResort
    logging.lastResort = _Notes(logging.WARNING)
    try:
        yield
    finally:
        logging.lastResort = before


@contextmanager
def to_stderr(*, debug: bool) -> Iterator[None]:
    """Send the logs of this package to stderr: what happens, or (`debug`) every detail."""
    logger = logging.getLogger("planner")
    level = logger.level
    handler = _Stderr()
    handler.setFormatter(logging.Formatter("%(levelname).1s %(name)s: %(message)s"))
    logger.addHandler(handler)
    logger.setLevel(logging.DEBUG if debug else logging.INFO)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(level)
