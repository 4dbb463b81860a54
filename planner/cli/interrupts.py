"""Makes SIGTERM and SIGHUP end a run as Ctrl-C does, so that its best plan is saved."""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType

from planner.cli.failures import Exit, silence

_EXITS: dict[int, Exit] = {signal.SIGTERM: Exit.TERMINATED, signal.SIGHUP: Exit.HUNG_UP}


@contextmanager
def termination() -> Iterator[None]:
    """Turn SIGTERM and SIGHUP into Ctrl-C while the block runs.

    If the block then exits as interrupted (130), the exit code becomes that of the signal.
    """
    if threading.current_thread() is not threading.main_thread():  # It may not set a handler.
        yield
        return

    exit_code = Exit.INTERRUPTED

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal exit_code
        # A closed terminal may send SIGHUP twice, and a second interrupt would abandon the save.
        if number == signal.SIGHUP and exit_code != Exit.INTERRUPTED:
            return
        exit_code = _EXITS[number]

        # A command that a shell starts with `&` ignores SIGINT, so that signal would be lost.
        if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
            raise KeyboardInterrupt
        signal.raise_signal(signal.SIGINT)

    # An existing handler is left in charge, and a signal that `nohup` ignores stays ignored.
    handled = [number for number in _EXITS if signal.getsignal(number) is signal.SIG_DFL]
    for number in handled:
        signal.signal(number, interrupt)
    try:
        yield
    except SystemExit as end:
        if end.code == Exit.INTERRUPTED:
            sys.exit(int(exit_code))
        raise
    except OSError:
        # A closed terminal takes neither the answer nor the error message about that.
        if exit_code == Exit.HUNG_UP:
            silence(sys.stderr)
            sys.exit(int(exit_code))
        raise
    finally:
        for number in handled:
            signal.signal(number, signal.SIG_DFL)
