"""The parent's ends of a worker's standard streams, each served by a thread so that no call blocks.

The worker is a child process that runs solvers for the planner, one request at a time.

- stdin carries requests to the worker, as length-prefixed pickles;
- stdout carries its progress reports and answers, in the same form;
- stderr carries its log, in which `LOG_END` marks the end of each request.
"""

import contextlib
import io
import os
import queue
import select
import threading
import time
from collections.abc import Callable
from typing import IO, Any

from planner.solvers.engines.logs import LogTail
from planner.solvers.messages import LOG_END, receive_bytes, receive_size

_POLL_SECONDS = 0.05
"""Interval at which a waiting reader checks whether the worker has exited."""
_JOIN_SECONDS = 2.0
"""Longest wait for the end of the log, or for the writing thread.

Without a limit, a process that the worker left behind could prolong the wait indefinitely."""


class WorkerPipes:
    """Queues of pickled messages to and from a worker, and the last lines of its log."""

    def __init__(
        self, stdin: IO[bytes], stdout: IO[bytes], stderr: IO[bytes], has_exited: Callable[[], bool]
    ) -> None:
        self.outbox: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        """Messages to the worker; `None` marks the end."""
        self.inbox: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
        """Messages from the worker; `None` marks the end."""
        self.tail = LogTail("worker")
        """The last lines that the worker has logged since `restart_log`."""
        self._log_complete = threading.Event()

        # These counts of the worker's messages differ while one is partly received. The parent can
        # thus let a large answer arrive before it ends the worker.
        self.messages_begun = 0
        self.messages_complete = 0

        self._stdin = stdin
        self._stdout = _Pipe(stdout, has_exited)
        self._stderr = _Pipe(stderr, has_exited)

        self._message_reader = _start_thread(self._read_messages)
        self._log_reader = _start_thread(self._read_log)
        self._command_writer = _start_thread(self._write_commands)

    def restart_log(self) -> None:
        """Begin the log of a new request."""
        self.tail = LogTail("worker")
        self._log_complete.clear()

    def wait_for_log(self) -> bool:
        """Wait briefly for the end of the current request's log; return whether it has come."""
        return self._log_complete.wait(_JOIN_SECONDS)

    def silence(self) -> float:
        """Return the seconds since any part of a message arrived."""
        return self._stdout.silence()

    def close(self) -> None:
        """End the threads once the worker has exited. Its messages stay in the inbox."""
        self.outbox.put(None)
        self._command_writer.join(_JOIN_SECONDS)
        self._message_reader.join()
        self._log_reader.join(_JOIN_SECONDS)

    def _read_messages(self) -> None:
        """Move the worker's messages into the inbox, still pickled, until its pipe ends."""
        stream = io.BufferedReader(self._stdout)
        try:
            while True:
                size = receive_size(stream)
                self.messages_begun += 1
                self.inbox.put(receive_bytes(stream, size))
                self.messages_complete += 1
        except (EOFError, OSError):
            pass  # The worker has gone, which the `None` below tells the parent.
        finally:
            self.inbox.put(None)
            stream.close()

    def _write_commands(self) -> None:
        """Send the messages of the outbox to the worker, until `close` is called."""
        with contextlib.suppress(OSError), self._stdin:
            while (content := self.outbox.get()) is not None:
                self._stdin.write(content)
                self._stdin.flush()
                del content  # A request can be large, so it is freed before the next wait.

    def _read_log(self) -> None:
        """Copy the worker's stderr into `tail`, and signal the end of each request's log."""
        with io.BufferedReader(self._stderr) as stream:
            for line in stream:
                self.tail.write_line(line.removesuffix(LOG_END).decode("utf-8", errors="replace"))
                if line.endswith(LOG_END):
                    self._log_complete.set()


def _start_thread(target: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=target, name=f"planner-{target.__name__}", daemon=True)
    thread.start()
    return thread


class _Pipe(io.RawIOBase):
    """The reading end of a pipe, which reports end of file once the writing process has exited.

    A plain pipe would stay open as long as any process that the worker forked is alive.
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
            # Check for the exit before polling, so that the process's last bytes are not missed.
            has_exited = self._has_exited()
            if self._poll.poll(1000 * _POLL_SECONDS):
                self._read_at = time.monotonic()
                return os.readv(self._pipe.fileno(), [buffer])
            if has_exited:
                return 0  # End of file.

    def silence(self) -> float:
        """Return the seconds since something could be read."""
        return time.monotonic() - self._read_at

    def close(self) -> None:
        if not self.closed:
            self._pipe.close()
        super().close()
