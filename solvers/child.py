"""The planner's side of a worker process: starting it, hearing it, ending it."""

import contextlib
import io
import os
import pickle
import queue
import select
import shutil
import signal
import site
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

from planner.solvers import forked, resources
from planner.solvers.engines.logs import LogTail
from planner.solvers.messages import LOG_END, Last, Setting, Stop, pack, receive_bytes, receive_size

_TICK = 0.05
_STALLED = 1.0
"""Seconds without a byte after which the rest of a message is given up, at the end."""
_JOIN = 2.0
"""Seconds in which the last words of the log arrive, unless a process left behind writes on."""


class Gone:
    """The worker has ended without an answer."""


class Child:
    """A worker process in a session of its own, with a temporary folder that goes with it.

    Whatever the worker sent arrives: its messages are read to their end, also after it has exited.
    """

    def __init__(self, threads: int | None = None) -> None:
        """Start the process; `threads` limits its linear algebra."""
        self.tail = LogTail("worker")
        self.is_over_limit = False
        """Whether it was ended for exceeding the memory limit."""
        self._is_reniced = False
        self._threads = threads
        self._folder = ""
        with contextlib.suppress(OSError):  # Most requests need none, and work on a full disk.
            self._folder = tempfile.mkdtemp(prefix="planner-")
        self._is_free = True
        self._is_logged = threading.Event()
        self._outbox: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._contents: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        self._content: bytes | None = None
        self._begun = self._arrived = 0
        self._last: int | None = None
        self._process: subprocess.Popen[bytes] | forked.Forked
        if threads == 1 and (spare := forked.take_spare()):
            self._process, self._lifeline = spare
        else:
            lifeline, self._lifeline = os.pipe()
            self._process = self._start(lifeline)
            os.close(lifeline)
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        self._commands: IO[bytes] = self._process.stdin
        self._answers = _Pipe(self._process.stdout, self._has_exited)
        self._errors = _Pipe(self._process.stderr, self._has_exited)
        self._hearing, self._logging, self._speaking = (
            threading.Thread(target=target, name=f"planner-{target.__name__}", daemon=True)
            for target in (self._hear, self._log, self._speak)
        )
        self._hearing.start()
        self._logging.start()
        self._speaking.start()

    def ask(self, request: bytes, elapsed: float = 0.0) -> None:
        """Send a packed request that began `elapsed` seconds ago; this never waits."""
        self._is_free, self._last, self.tail = False, None, LogTail("worker")
        self._is_logged.clear()
        here = self._folder or os.sep
        with contextlib.suppress(OSError):
            # The current folder may be deleted, or closed to this user, as after `sudo -u`.
            if os.access(Path.cwd(), os.X_OK):
                here = str(Path.cwd())
        folders = tuple(folder or here for folder in sys.path)
        setting = Setting(folders, here, self._environment(), time.monotonic() - elapsed)
        self._outbox.put(pack(setting))
        self._outbox.put(request)

    @property
    def has_ended(self) -> bool:
        """Whether `end` was called."""
        return self._process.returncode is not None

    def is_free(self) -> bool:
        """Return whether the worker can take a request."""
        if not self._is_free or self._is_reniced or self._has_exited():
            return False
        # What earlier requests left on its heap would count against the next one.
        return resources.memory_share(self._process.pid) < 0.5

    def renice(self, niceness: int) -> None:
        """Lower its CPU priority. Only root could raise that again, so it is not reused."""
        self._is_reniced = True
        resources.renice(self._process.pid, niceness)

    def send_signal(self, number: int) -> None:
        """Send a signal to the worker alone."""
        if not self._has_exited():
            os.kill(self._process.pid, number)

    def next_message(self, timeout: float) -> Any:
        """Return the next message, `Gone` after the last one, or `None` within `timeout` s."""
        if resources.memory_limit is not None and not self.has_ended:
            timeout = min(timeout, _TICK)
            if resources.memory_share(self._process.pid) > 1:
                self.is_over_limit = True
                self.end()
        if self._content is None:
            try:
                self._content = self._contents.get(timeout=timeout)
            except queue.Empty:
                return None
            if self._content is None:
                return Gone()
        # It is taken back by the next call if somebody's handler of Ctrl-C raises in between.
        try:
            message = pickle.loads(self._content)
        except (pickle.UnpicklingError, AttributeError, ImportError) as error:
            self.tail.write_line(f"a message of the worker cannot be read: {error}")
            message = Gone()
        if isinstance(message, Last):
            self._is_free = message.takes_more and self._is_logged.wait(_JOIN)
            message = message.message
        self._content = None
        return message

    def ask_to_stop(self) -> None:
        """Ask the method to stop; it may not listen."""
        self._outbox.put(pack(Stop()))

    def end_after_message(self) -> None:
        """End the process unless it is sending; ask again until it has ended.

        Only the message that was on its way at the first call is waited for.
        """
        if self._last is None:
            self._last = self._begun
        if self._arrived >= self._last or self._answers.silence() > _STALLED:
            self.end()

    def end(self) -> int:
        """End the process and all that it started; return its exit code (negative: a signal).

        Messages that it had sent can still be taken.
        """
        if self._process.returncode is not None:
            return self._process.returncode
        # The group exists until its leader is waited for below. macOS refuses the signal if all
        # its members have exited.
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self._process.pid, signal.SIGKILL)
        code = self._process.wait()
        os.close(self._lifeline)
        self._outbox.put(None)
        self._speaking.join(_JOIN)
        self._hearing.join()
        self._logging.join(_JOIN)
        shutil.rmtree(self._folder, ignore_errors=True)
        return code

    def _start(self, lifeline: int) -> subprocess.Popen[bytes] | forked.Forked:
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
        """Tell without waiting for it, so that its group lives on; not known on some systems."""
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
        # The folder with the package; not resolved, as `solvers` may be a link inside it.
        root = str(Path(__file__).parents[2])
        # On PYTHONPATH, site-packages would let old backports shadow the standard library.
        is_installed = root in (*site.getsitepackages(), site.getusersitepackages())
        folders = [None if is_installed else root, os.environ.get("PYTHONPATH")]
        path = os.pathsep.join(filter(None, folders))
        threads = resources.blas_environment()
        if self._threads:
            threads = dict.fromkeys(resources.THREAD_VARIABLES, str(self._threads))
        return {**os.environ, **threads, "PYTHONPATH": path, "TMPDIR": self._folder}

    def _hear(self) -> None:
        """Read messages as fast as they come."""
        stream = io.BufferedReader(self._answers)
        try:
            while True:
                size = receive_size(stream)
                self._begun += 1
                self._contents.put(receive_bytes(stream, size))
                self._arrived += 1
        except (EOFError, OSError):
            pass
        finally:
            self._contents.put(None)
            stream.close()

    def _speak(self) -> None:
        with contextlib.suppress(OSError), self._commands:
            while (content := self._outbox.get()) is not None:
                self._commands.write(content)
                self._commands.flush()
                del content  # It may hold millions of flows.

    def _log(self) -> None:
        with io.BufferedReader(self._errors) as stream:
            for line in stream:
                self.tail.write_line(line.removesuffix(LOG_END).decode("utf-8", errors="replace"))
                if line.endswith(LOG_END):
                    self._is_logged.set()


class _Pipe(io.RawIOBase):
    """What a process writes, up to its last byte.

    It ends with the process, even where one that it forked holds the pipe open.
    """

    def __init__(self, pipe: IO[bytes], has_exited: Callable[[], bool]) -> None:
        self._pipe = pipe
        self._has_exited = has_exited
        self._read_at = time.monotonic()
        self._poll = select.poll()
        self._poll.register(pipe, select.POLLIN | select.POLLHUP)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while True:
            # Asked first: what was written before the end is in the pipe by then.
            has_exited = self._has_exited()
            if self._poll.poll(1000 * _TICK):
                self._read_at = time.monotonic()
                return os.readv(self._pipe.fileno(), [buffer])
            if has_exited:
                return 0

    def silence(self) -> float:
        """Return the seconds since something could be read."""
        return time.monotonic() - self._read_at

    def close(self) -> None:
        if not self.closed:
            self._pipe.close()
        super().close()
