"""Enforces a run's time limit and Ctrl-C on a worker process, while waiting for its answer.

At the time limit or on Ctrl-C, the worker gets a short *grace period* to answer, and is then
killed. A second Ctrl-C kills it at once. `run.reserve` is the time that the verification of the
answer will take afterwards.
"""

import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from planner.solvers.child import Child, Gone
from planner.solvers.contract import Run, StopReason
from planner.solvers.messages import Report

POLL_SECONDS = 0.05
"""Longest wait for one message of the worker."""

# The grace period keeps the overrun of a time limit within 10 % and a second.
_INTERRUPT_GRACE = 1.0
"""Seconds of grace after Ctrl-C."""
_BASE_GRACE = 0.3
"""Seconds of grace at the time limit."""
_GRACE_SHARE = 0.1
"""Share of the time limit that is added to `_BASE_GRACE`, up to `_MAX_EXTRA_GRACE` seconds."""
_MAX_EXTRA_GRACE = 30.0
_SHORT_VERIFICATION = 0.5
"""Seconds of verification that fit into the second by which a limit may be exceeded."""


def supervise(child: Child, run: Run, interrupts: list[float]) -> tuple[Any, StopReason | None]:
    """Relay the worker's reports until it answers, fails or exits, and kill it if it overruns.

    `interrupts` grows by one entry with each Ctrl-C.

    Returns
    -------
    tuple
        The last message: an `Answer`, a `Failure` or `Gone`. With `Gone`, the second value is the
        reason for which the worker had to stop, if there was one. Otherwise it is `None`.
    """
    kill_at: float | None = None
    reason: StopReason | None = None
    while True:
        try:
            message = child.next_message(POLL_SECONDS)
            if isinstance(message, Report):
                run.relay(message.progress, message.answer)
            elif isinstance(message, Gone):
                return message, reason
            elif message is not None:
                return message, None
        except KeyboardInterrupt:
            # This is raised only if the host program has installed its own SIGINT handler.
            interrupts.append(time.monotonic())

        if interrupts:
            run.stop()

        # Each new reason to stop starts a grace period, and the earliest deadline counts.
        new_reason = run.stopping()
        if new_reason is not None and new_reason != reason:
            # The worker sees the time limit itself. It reports any stop request as an interrupt,
            # so one is sent only for a real interrupt.
            if new_reason == "interrupt":
                child.ask_to_stop()
            reason = new_reason
            deadline = time.monotonic() + _grace(run, new_reason)
            kill_at = deadline if kill_at is None else min(deadline, kill_at)

        if len(interrupts) > 1:
            child.end()
        elif kill_at is not None and time.monotonic() > kill_at:
            child.end_after_message()


def _grace(run: Run, reason: StopReason) -> float:
    """Return how many seconds the worker has from now to stop by itself."""
    if reason == "interrupt":
        return _INTERRUPT_GRACE

    # A run may exceed its limit by 10 % and a second. A short verification fits into that second,
    # which leaves the 10 % for waiting. The time that a longer one needs must not be spent waiting.
    extra = 0.0
    if run.reserve < _SHORT_VERIFICATION:
        extra = _GRACE_SHARE * (run.budget.time_limit or 0.0)
    return _BASE_GRACE + min(extra, _MAX_EXTRA_GRACE)


@contextmanager
def counting_interrupts() -> Iterator[list[float]]:
    """Yield a list to which each Ctrl-C appends its time, instead of raising `KeyboardInterrupt`.

    Nothing is changed outside the main thread, or if the host program has its own SIGINT handler.
    """
    interrupts: list[float] = []
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield interrupts
        return

    signal.signal(signal.SIGINT, lambda number, frame: interrupts.append(time.monotonic()))
    try:
        yield interrupts
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
