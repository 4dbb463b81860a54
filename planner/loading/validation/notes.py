"""Suppression of the loader's notes while variants of an instance are loaded."""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def without_notes() -> Iterator[None]:
    """Drop the notes that the loader logs in this thread; those of other threads still appear."""
    log = logging.getLogger("planner.loading.validate")
    own_thread = threading.get_ident()

    def is_foreign(record: logging.LogRecord) -> bool:
        return record.thread != own_thread

    log.addFilter(is_foreign)
    try:
        yield
    finally:
        log.removeFilter(is_foreign)
