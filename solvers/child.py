"""The parent's handle on a worker process: starts it, exchanges messages with it, and kills it.

The worker (`worker.py`) runs solution methods, whose native code may hang or crash. Its requests,
answers and log pass through `WorkerPipes`, on which the caller never blocks. One more pipe, the
*lifeline*, carries no data. It closes when the parent dies, and Linux then kills the worker.
"""

import contextlib
import os
import pickle
import queue
import shutil
import signal
import site
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from planner.solvers import forked, resources
from planner.solvers.engines.logs import LogTail
from planner.solvers.messages import Last, Setting, Stop, pack
from planner.solvers.pipes import WorkerPipes

_POLL_SECONDS = 0.05
_STALLED = 1.0
"""Seconds without a byte after which `end_after_message` gives up on a partly received message."""
_MAX_IDLE_MEMORY_SHARE = 0.5
"""Share of the memory limit from which an idle worker is not reused."""


class Gone:
    """Takes the place of a message when the worker has ended without an answer."""


class Child:
    """A worker process in a session of its own, with a temporary folder that is deleted at its end.

    Call `ask`, then `next_message` until the answer comes, and finally `end`. No message is lost:
    everything that the worker has sent can be read even after it has exited.
    """

    def __init__(self, threads: int | None = None) -> None:
        """Start the process; `threads` is its number of BLAS threads, or `None` for the default."""
        self.is_over_limit = False
        """Whether the worker was killed for exceeding the memory limit."""
        self._is_reniced = False
        self._is_free = True  # False during a request, and after one if it can take no more.
        self._threads = threads

        self._folder = ""
        with contextlib.suppress(OSError):  # Most requests need no folder, and work on a full disk.
            self._folder = tempfile.mkdtemp(prefix="planner-")

        self._pending_message: bytes | None = None
        self._awaited_messages: int | None = None
        """How many messages must have arrived before `end_after_message` kills the worker."""

        # A spare is a single-threaded worker that was forked in advance, with its lifeline.
        self._process: subprocess.Popen[bytes] | forked.Forked
        spare = forked.take_spare() if threads == 1 else None
        if spare is not None:
            self._process, self._lifeline = spare
        else:
            worker_lifeline, self._lifeline = os.pipe()
            self._process = self._start(worker_lifeline)
            os.close(worker_lifeline)

        assert self._process.stdin is not None
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._pipes = WorkerPipes(
            self._process.stdin, self._process.stdout, self._process.stderr, self._has_exited
        )

    def ask(self, request: bytes, elapsed: float = 0.0) -> None:
        """Send a packed request that began `elapsed` seconds ago; this never waits."""
        self._is_free = False
        self._awaited_messages = None
        self._pipes.restart_log()

        # The current folder may be deleted, or closed to this user, as after `sudo -u`.
        working_folder = self._folder or os.sep
        with contextlib.suppress(OSError):
            if os.access(Path.cwd(), os.X_OK):
                working_folder = str(Path.cwd())

        # A `Setting` precedes the request, and gives the worker this process's import path, folder
        # and environment. An empty entry of `sys.path` stands for the current folder.
        python_path = tuple(folder or working_folder for folder in sys.path)
        setting = Setting(
            python_path, working_folder, self._environment(), began=time.monotonic() - elapsed
        )
        self._pipes.outbox.put(pack(setting))
        self._pipes.outbox.put(request)

    @property
    def tail(self) -> LogTail:
        """The last lines that the worker has logged during the current request."""
        return self._pipes.tail

    @property
    def has_ended(self) -> bool:
        """Whether `end` was called."""
        return self._process.returncode is not None

    def is_free(self) -> bool:
        """Return whether the worker can take a request."""
        if not self._is_free or self._is_reniced or self._has_exited():
            return False

        # Memory that earlier requests left on the heap would count against the next one.
        return resources.memory_share(self._process.pid) < _MAX_IDLE_MEMORY_SHARE

    def renice(self, niceness: int) -> None:
        """Lower the worker's CPU priority. Only root can undo that, so the worker is not reused."""
        self._is_reniced = True
        resources.renice(self._process.pid, niceness)

    def send_signal(self, number: int) -> None:
        """Send a signal to the worker alone."""
        if not self._has_exited():
            os.kill(self._process.pid, number)

    def next_message(self, timeout: float) -> Any:
        """Return the next message, or `None` if none arrives within `timeout` seconds.

        A message is a `Report` of progress, a `Part` (one value that a generator has yielded), an
        `Answer` or a `Failure`. `Gone` says that the worker has ended and sends nothing more.

        This method also enforces the memory limit, so callers must poll it.
        """
        if resources.memory_limit is not None and not self.has_ended:
            timeout = min(timeout, _POLL_SECONDS)
            if resources.memory_share(self._process.pid) > 1:
                self.is_over_limit = True
                self.end()

        # The message stays pending until it is returned. If a Ctrl-C handler raises an exception
        # before that, the next call returns it.
        if self._pending_message is None:
            try:
                self._pending_message = self._pipes.inbox.get(timeout=timeout)
            except queue.Empty:
                return None
            if self._pending_message is None:
                return Gone()

        try:
            message = pickle.loads(self._pending_message)
        except (pickle.UnpicklingError, AttributeError, ImportError) as error:
            self.tail.write_line(f"a message of the worker cannot be read: {error}")
            message = Gone()

        # `Last` wraps the answer or failure that ends a request. The worker is free again if it
        # says that it `takes_more` requests, and the rest of this request's log arrives in time.
        if isinstance(message, Last):
            self._is_free = message.takes_more and self._pipes.wait_for_log()
            message = message.message

        self._pending_message = None
        return message

    def ask_to_stop(self) -> None:
        """Ask the running method to stop, which it does only if it checks for such a request."""
        self._pipes.outbox.put(pack(Stop()))

    def end_after_message(self) -> None:
        """Kill the worker, unless it is sending a message; call this again until `has_ended`.

        Only the message that was on its way at the first call is waited for.
        """
        if self._awaited_messages is None:
            self._awaited_messages = self._pipes.messages_begun

        has_arrived = self._pipes.messages_complete >= self._awaited_messages
        if has_arrived or self._pipes.silence() > _STALLED:
            self.end()

    def end(self) -> int:
        """Kill the worker's process group; return its exit code, or minus the number of a signal.

        Messages that the worker had sent can still be read.
        """
        if self._process.returncode is not None:
            return self._process.returncode

        # The group exists until its leader is waited for below. macOS refuses the signal if all
        # its members have exited.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)
        code = self._process.wait()

        os.close(self._lifeline)
        self._pipes.close()
        shutil.rmtree(self._folder, ignore_errors=True)
        return code

    def _start(self, lifeline: int) -> subprocess.Popen[bytes] | forked.Forked:
        """Fork the worker if that is safe, which is faster, and else start a new interpreter."""
        # A fork inherits this process's BLAS, so a chosen number of threads needs a new
        # interpreter.
        if self._threads is None and forked.is_safe():
            return forked.Forked(lifeline, self._environment())
        return subprocess.Popen(
            [sys.executable, "-P", "-m", "planner.solvers.worker", str(lifeline)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=self._environment(),
            start_new_session=True,
            pass_fds=[lifeline],
        )

    def _has_exited(self) -> bool:
        """Return whether the worker has exited.

        The worker is not reaped, so that its process group still exists when `end` kills it. That
        needs `os.waitid`; on a system without it, the result is false until `end` is called.
        """
        if self._process.returncode is not None:
            return True
        if not hasattr(os, "waitid"):
            return False

        options = os.WEXITED | os.WNOHANG | os.WNOWAIT
        try:
            return os.waitid(os.P_PID, self._process.pid, options) is not None
        except ChildProcessError:
            return True

    def _environment(self) -> dict[str, str]:
        """Return this process's environment, with the worker's import path, threads and folder."""
        # The path is not resolved, as `solvers` may be a link inside the package.
        package_parent = str(Path(__file__).parents[2])

        # On PYTHONPATH, site-packages would let old backports shadow the standard library.
        is_installed = package_parent in (*site.getsitepackages(), site.getusersitepackages())
        folders = [None if is_installed else package_parent, os.environ.get("PYTHONPATH")]
        python_path = os.pathsep.join(filter(None, folders))

        thread_limits = resources.blas_environment()
        if self._threads:
            thread_limits = dict.fromkeys(resources.THREAD_VARIABLES, str(self._threads))
        return {**os.environ, **thread_limits, "PYTHONPATH": python_path, "TMPDIR": self._folder}
