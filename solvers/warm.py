"""Workers that wait for the next request, with the solver libraries loaded.

A start costs about a second and a small solve some hundredths. A worker waits for `IDLE` seconds
at most, and ends with the process that started it.
"""

import atexit
import os
import sys
import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager

from planner.solvers.child import Child

IDLE = 60.0
"""Seconds without work after which a worker is ended."""

_READ_AT_START = ("PYTHON", "OMP_", "OPENBLAS_", "MKL_", "LD_", "DYLD_")
"""Variables of the environment that a running process no longer heeds."""

# Whoever pops an entry owns the worker. That needs no lock, which a fork could inherit held.
_waiting: dict[Child, tuple[Hashable, threading.Timer]] = {}
_inherited: list[Child] = []


@contextmanager
def worker(threads: int | None = None, *, fresh: bool = False) -> Iterator[Child]:
    """Lend a worker; it is kept if it has answered and is fit for more, and ended otherwise.

    `threads` limits its linear algebra. A `fresh` one has done nothing before.
    """
    settings = sorted(item for item in os.environ.items() if item[0].startswith(_READ_AT_START))
    kind = (threads, tuple(sys.path), tuple(settings))
    child = (None if fresh else _take(kind)) or Child(threads)
    try:
        yield child
    finally:
        if child.is_free():
            timer = threading.Timer(IDLE, _dismiss, [child])
            timer.daemon = True
            _waiting[child] = kind, timer
            timer.start()
        else:
            child.end()


@atexit.register
def dismiss_all() -> None:
    """End every worker that waits."""
    for child in list(_waiting):
        _dismiss(child)


def _take(kind: Hashable) -> Child | None:
    for child, (its_kind, _) in reversed(_waiting.copy().items()):
        if its_kind == kind and _claim(child):
            if child.is_free():
                return child
            child.end()
    return None


def _claim(child: Child) -> bool:
    entry = _waiting.pop(child, None)
    if entry is not None:
        entry[1].cancel()
    return entry is not None


def _dismiss(child: Child) -> None:
    if _claim(child):
        child.end()


def _disown() -> None:
    """Leave the workers to the process that was forked; they are neither used nor finalised."""
    _inherited.extend(_waiting)
    _waiting.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown)
