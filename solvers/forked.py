"""A worker as a copy of this process, which spares it half a second of imports.

Only a process that is ours alone may be copied: that of a command such as `planner solve`.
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
"""Set by the command."""

_THREADED = ("highspy", "ortools", "cvxpy", "scipy.optimize", "pyarrow")
"""Libraries with threads of their own, which a copy would wait for in vain."""
_spares: list[tuple["Forked", int]] = []


def is_safe() -> bool:
    """Return whether a copy is allowed, and no other thread may hold a lock that it needs."""
    is_alone = threading.active_count() == 1 and not any(name in sys.modules for name in _THREADED)
    has_streams = None not in (sys.stdin, sys.stdout, sys.stderr)
    return allowed.is_set() and sys.platform == "linux" and is_alone and has_streams


def make_spares(count: int) -> None:
    """Fork several single-threaded workers now, if that is safe; using one starts threads here."""
    # A copy keeps the BLAS library as this process has loaded it.
    is_single_threaded = all(os.environ.get(name) == "1" for name in THREAD_VARIABLES)
    while is_single_threaded and is_safe() and len(_spares) < count:
        lifeline, own_end = os.pipe()
        _spares.append((Forked(lifeline, {}), own_end))
        os.close(lifeline)


def take_spare() -> tuple["Forked", int] | None:
    """Return a worker of `make_spares` and our end of its lifeline, if one is left."""
    try:
        return _spares.pop()
    except IndexError:
        return None


class Forked:
    """A worker in a session of its own, with as much of `subprocess.Popen` as `Child` uses."""

    def __init__(self, lifeline: int, environment: Mapping[str, str]) -> None:
        commands, answers, errors = os.pipe(), os.pipe(), os.pipe()
        theirs = (commands[0], answers[1], errors[1])
        sys.stdout.flush()
        sys.stderr.flush()
        self.returncode: int | None = None
        self.pid = os.fork()
        if self.pid == 0:
            try:
                _serve(theirs, lifeline, environment)
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        for each in theirs:
            os.close(each)
        # Until this byte comes, the group by which the worker is ended does not exist.
        os.read(answers[0], 1)
        self.stdin = os.fdopen(commands[1], "wb")
        self.stdout, self.stderr = os.fdopen(answers[0], "rb"), os.fdopen(errors[0], "rb")

    def wait(self) -> int:
        """Wait for the end; return the exit code (negative: a signal)."""
        try:
            self.returncode = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        except ChildProcessError:  # SIGCHLD is ignored
            self.returncode = 0
        return self.returncode


def _serve(streams: tuple[int, ...], lifeline: int, environment: Mapping[str, str]) -> None:
    os.setsid()
    gc.freeze()
    while spare := take_spare():  # Its siblings belong to the planner.
        sibling, its_lifeline = spare
        for pipe in (sibling.stdin, sibling.stdout, sibling.stderr):
            pipe.close()
        os.close(its_lifeline)
    sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__  # A progress bar redirects them.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.SIG_DFL)
    for place, stream in enumerate(streams):
        os.dup2(stream, place)
    # The planner's ends of the pipes must close when it is gone.
    os.closerange(3, lifeline)
    os.closerange(lifeline + 1, max(streams) + 1)
    os.write(1, b".")
    os.environ.update(environment)
    tempfile.tempdir = None

    from planner.solvers.worker import main

    main(lifeline)
