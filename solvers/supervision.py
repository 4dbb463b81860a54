"""Enforces a run's time limit and Ctrl-C on a worker process, while waiting for its answer.

At the time limit or on Ctrl-C, the worker gets a short *grace period* to answer, and is then
killed. A second Ctrl-C kills it at once. The grace period is chosen so that a run, including the
later verification of its answer, exceeds its time limit by at most 10 % plus one second.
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
        The first message that is not a progress `Report`, such as an `Answer` or a `Failure`, and
        `None`. If the worker ended without one, `Gone` and the reason why it had to stop, if any.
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
            # The worker watches the time limit itself. Asking it to stop at that limit would make
            # it report an interrupt instead.
            if new_reason == "interrupt":
                child.ask_to_stop()
            reason = new_reason
            deadline = time.monotonic() + _grace(run, new_reason)
            kill_at = deadline if kill_at is None else min(deadline, kill_at)

        if len(interrupts) > 1:
            child.end()
        elif kill_at is not None and time.monotonic() > kill_at:
            child.end_after_message()  # Kills it, unless it is still sending a message.


def _grace(run: Run, reason: StopReason) -> float:
    """Return how many seconds the worker has from now to stop by itself."""
    if reason == "interrupt":
        return _INTERRUPT_GRACE

    # A short verification fits into the one second of allowed overrun, which leaves the 10 % for
    # waiting. A longer verification needs that share itself.
    verification_seconds = run.reserve
    extra = 0.0
    if verification_seconds < _SHORT_VERIFICATION:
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
