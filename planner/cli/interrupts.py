"""Makes SIGTERM end a run as Ctrl-C does, so that the best plan found so far is saved."""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from planner.cli.failures import Exit


@contextmanager
def termination() -> Iterator[None]:
    """Turn SIGTERM into Ctrl-C while the block runs.

    If the block then exits as interrupted (130), the exit code becomes 143, that of SIGTERM.
    """
    # Only the main thread may set a handler, and an existing handler is left in charge.
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
        yield
        return

    is_terminated = False

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal is_terminated
        is_terminated = True
        # A command that a shell starts with `&` ignores SIGINT, so that signal would be lost.
        if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
            raise KeyboardInterrupt
        signal.raise_signal(signal.SIGINT)

    signal.signal(signal.SIGTERM, interrupt)
    try:
        yield
    except SystemExit as end:
        if is_terminated and end.code == Exit.INTERRUPTED:
            sys.exit(int(Exit.TERMINATED))
        raise
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
