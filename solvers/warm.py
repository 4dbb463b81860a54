"""A pool of idle worker processes, which keep their solver libraries loaded between requests.

Starting a worker takes about a second, and a small solve only some hundredths. `worker` lends out
an idle worker that was started with the same settings, or else a new one. An idle worker is ended
after `IDLE` seconds, or with the process that started it.
"""

import atexit
import os
import sys
import threading
from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from planner.solvers.child import Child

IDLE = 60.0
"""Seconds without work after which a worker is ended."""

_READ_AT_START = ("PYTHON", "OMP_", "OPENBLAS_", "MKL_", "LD_", "DYLD_")
"""Prefixes of the environment variables that a process reads only when it starts."""


class _PoolEntry(NamedTuple):
    """The start-up settings of an idle worker, and the timer that will end it."""

    settings: Hashable
    timer: threading.Timer


# The pool. Whichever thread pops an entry owns that worker. No lock guards the pool, because a
# process that is forked while another thread holds a lock could never acquire it.
_idle_workers: dict[Child, _PoolEntry] = {}
_inherited: list[Child] = []
"""In a forked process, the parent's workers; this list keeps them from being garbage-collected."""


@contextmanager
def worker(threads: int | None = None, *, fresh: bool = False) -> Iterator[Child]:
    """Lend a worker. Afterwards it returns to the pool if it is reusable, and is ended otherwise.

    `threads` is its number of BLAS threads. If `fresh`, a new worker is started in any case.
    """
    # A worker keeps the settings with which it was started, so only an equal request may reuse it.
    variables = [
        (name, value) for name, value in os.environ.items() if name.startswith(_READ_AT_START)
    ]
    settings = (threads, tuple(sys.path), tuple(sorted(variables)))

    child = None if fresh else _take(settings)
    if child is None:
        child = Child(threads)

    try:
        yield child
    finally:
        # A worker is not free if it is still busy, has exited, or holds too much memory, say.
        if child.is_free():
            timer = threading.Timer(IDLE, _dismiss, [child])
            timer.daemon = True
            _idle_workers[child] = _PoolEntry(settings, timer)
            timer.start()
        else:
            child.end()


@atexit.register
def dismiss_all() -> None:
    """End every idle worker."""
    for child in list(_idle_workers):
        _dismiss(child)


def _take(settings: Hashable) -> Child | None:
    """Remove and return the most recently used idle worker with these settings, if there is one."""
    for child, entry in reversed(_idle_workers.copy().items()):
        if entry.settings == settings and _claim(child):
            if child.is_free():
                return child
            child.end()  # It has become unusable while idle, as by dying.
    return None


def _claim(child: Child) -> bool:
    """Remove a worker from the pool; return false if another thread has taken it first."""
    entry = _idle_workers.pop(child, None)
    if entry is None:
        return False
    entry.timer.cancel()
    return True


def _dismiss(child: Child) -> None:
    if _claim(child):
        child.end()


def _disown() -> None:
    """Empty the pool in a forked process, since the idle workers belong to its parent."""
    _inherited.extend(_idle_workers)
    _idle_workers.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown)
