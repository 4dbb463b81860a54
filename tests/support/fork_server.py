"""Workers forked from a server that has done their imports, for tests that use up many of them.

A new interpreter spends about a second on imports. These workers run the same code as the one that
`planner solve` forks. Without the fixture `preloaded_workers`, a new worker is a new interpreter.
"""

import multiprocessing
import os
import threading
from collections.abc import Mapping
from multiprocessing.connection import Connection

from planner.api import advice_time
from planner.solvers import forked
from planner.solvers.child import Child

PRELOADED = [
    "pytest",  # multiprocessing imports the main script in every process.
    "planner.api.advice",
    "planner.solvers.worker",
    "planner.studies.running.work",
    "planner.service.studies",
    "planner.pictures.picture",
    "planner.solvers.rcpsp",
]

# multiprocessing loses an exit code that two threads poll at once, and each start polls all.
_polling = threading.Lock()


def _serve(streams: list[Connection], lifeline: Connection, environment: Mapping[str, str]) -> None:
    advice_time.SEARCH_SECONDS = 3600.0  # As the fixture `unhurried_advice` does.
    forked._serve(tuple(stream.fileno() for stream in streams), lifeline.fileno(), environment)


class _Process:
    """As much of `subprocess.Popen` as `Child` uses."""

    def __init__(self, lifeline: int, environment: Mapping[str, str]) -> None:
        worker_stdin, stdin = os.pipe()
        stdout, worker_stdout = os.pipe()
        stderr, worker_stderr = os.pipe()
        streams = [Connection(end) for end in (worker_stdin, worker_stdout, worker_stderr)]
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload(PRELOADED)
        with _polling, Connection(os.dup(lifeline)) as worker_lifeline:
            arguments = (streams, worker_lifeline, environment)
            self._process = context.Process(target=_serve, args=arguments, daemon=True)
            self._process.start()
        for stream in streams:
            stream.close()
        os.read(stdout, 1)  # The worker has a process group of its own now.
        self.stdin = os.fdopen(stdin, "wb")
        self.stdout = os.fdopen(stdout, "rb")
        self.stderr = os.fdopen(stderr, "rb")
        self.pid = self._process.pid
        self.returncode: int | None = None

    def is_alive(self) -> bool:
        with _polling:
            return self._process.is_alive()

    def wait(self) -> int | None:
        with _polling:
            self._process.join()
            self.returncode = self._process.exitcode
        return self.returncode


class PreloadedChild(Child):
    """A worker whose parent is the fork server."""

    def _start(self, lifeline: int) -> _Process:
        return _Process(lifeline, self._environment())

    def _has_exited(self) -> bool:
        return not self._process.is_alive()
