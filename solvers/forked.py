"""Starts a worker process by `fork`, which saves the half second that a new one spends on imports.

A fork copies only the calling thread, and any lock that another thread holds stays locked in the
copy. So only the process of a command such as `planner solve` is forked, never a user's program,
and only while it has a single thread.

A worker's *lifeline* is a pipe without data. It closes when the parent dies, which ends the worker.
"""

import gc
import os
import signal
import sys
import tempfile
import threading
import traceback
from collections.abc import Mapping

from planner.solvers.resources import THREAD_VARIABLES

allowed = threading.Event()
"""Set by the command line, to declare that this process may be forked."""

_THREADED = ("highspy", "ortools", "cvxpy", "scipy.optimize", "pyarrow")
"""Libraries that start native threads, for which a forked copy would wait for ever."""
_spares: list[tuple["Forked", int]] = []
"""Workers that were forked in advance, each with the parent's end of its lifeline."""


def is_safe() -> bool:
    """Return whether forking is allowed, and no other thread can be holding a lock."""
    is_alone = threading.active_count() == 1 and not any(name in sys.modules for name in _THREADED)
    # Python sets a standard stream to `None` if it was closed when the process started.
    has_streams = None not in (sys.stdin, sys.stdout, sys.stderr)
    return allowed.is_set() and sys.platform == "linux" and is_alone and has_streams


def make_spares(count: int) -> None:
    """Fork up to `count` single-threaded workers in advance, if that is safe.

    Using a worker starts threads in this process, after which no further worker can be forked.
    """
    # A forked worker inherits this process's BLAS thread pools, so the environment variables that
    # size them must all be 1 already.
    is_single_threaded = all(os.environ.get(name) == "1" for name in THREAD_VARIABLES)
    while is_single_threaded and is_safe() and len(_spares) < count:
        worker_lifeline, parent_lifeline = os.pipe()
        _spares.append((Forked(worker_lifeline, {}), parent_lifeline))
        os.close(worker_lifeline)


def take_spare() -> tuple["Forked", int] | None:
    """Return a worker of `make_spares` and our end of its lifeline, if one is left."""
    try:
        return _spares.pop()
    except IndexError:
        return None


class Forked:
    """A worker in a session of its own, with the pipes, `pid` and `wait` of `subprocess.Popen`."""

    def __init__(self, lifeline: int, environment: Mapping[str, str]) -> None:
        """Fork a worker, given its end of the lifeline and the environment variables to set."""
        worker_stdin, parent_stdin = os.pipe()
        parent_stdout, worker_stdout = os.pipe()
        parent_stderr, worker_stderr = os.pipe()
        worker_streams = (worker_stdin, worker_stdout, worker_stderr)

        # Buffered output would otherwise be written by both processes.
        sys.stdout.flush()
        sys.stderr.flush()

        self.returncode: int | None = None
        self.pid = os.fork()
        if self.pid == 0:
            try:
                _serve(worker_streams, lifeline, environment)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)  # The worker must never return into the parent's code.

        for descriptor in worker_streams:
            os.close(descriptor)

        # The worker sends one byte once it has its own process group, by which it is killed later.
        os.read(parent_stdout, 1)
        self.stdin = os.fdopen(parent_stdin, "wb")
        self.stdout = os.fdopen(parent_stdout, "rb")
        self.stderr = os.fdopen(parent_stderr, "rb")

    def wait(self) -> int:
        """Wait until the worker exits; return its exit code, or minus the number of a signal."""
        try:
            _, wait_status = os.waitpid(self.pid, 0)
            self.returncode = os.waitstatus_to_exitcode(wait_status)
        except ChildProcessError:  # If SIGCHLD is ignored, the system discards the exit code.
            self.returncode = 0
        return self.returncode


def _serve(streams: tuple[int, ...], lifeline: int, environment: Mapping[str, str]) -> None:
    """Detach the forked process from its parent, and run the worker's main loop.

    `streams` are the file descriptors that become its stdin, stdout and stderr.
    """
    os.setsid()
    gc.freeze()  # Garbage collections skip the inherited objects.

    # The pipes of the other spare workers belong to the parent.
    while spare := take_spare():
        sibling, sibling_lifeline = spare
        for pipe in (sibling.stdin, sibling.stdout, sibling.stderr):
            pipe.close()
        os.close(sibling_lifeline)

    # Undo the parent's signal handlers, and the redirection by its progress bar.
    sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__
    for signal_number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signal_number, signal.SIG_DFL)

    for standard_descriptor, stream in enumerate(streams):
        os.dup2(stream, standard_descriptor)

    # Close the inherited copies of the parent's pipe ends, so that the pipes end with the parent.
    # A new descriptor gets the lowest free number, and the worker's stderr was opened last, so
    # those ends lie below `max(streams)`. The two ranges leave out the descriptors 0, 1 and 2, and
    # the lifeline.
    os.closerange(3, lifeline)
    os.closerange(lifeline + 1, max(streams) + 1)
    os.write(1, b".")  # `Forked.__init__` waits for this byte.

    os.environ.update(environment)
    tempfile.tempdir = None  # Makes `tempfile` read TMPDIR again.

    from planner.solvers.worker import main

    main(lifeline)
