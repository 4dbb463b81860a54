"""Multilevel feedback queue: which jobs run, when nobody knows how long they will take.

Beside the regular slots there is one for short jobs and one for medium ones. A running job moves
up to a free slot without interruption. One that outlasts its slot may be preempted, and waits for a
higher one. Suspending it instead would hold its memory and use up its wall-clock time limit.
"""

import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

SHORT, MEDIUM, REGULAR = range(3)
QUANTA = {"solve": (5.0, 90.0), "study": (30.0, 300.0)}
"""Seconds that a job may run in the short and the medium slot. 90 s cover the default limit."""


@dataclass(slots=True)
class Ticket:
    """The scheduling state of an unfinished job. Times are in seconds, on the monotonic clock."""

    id: str
    kind: str
    queued: float = field(default_factory=time.monotonic)
    began: float = 0.0
    """When its current turn in a slot began."""
    slot: int | None = None
    """The level of the slot that it runs in; `None` while it waits."""
    level: int = SHORT
    """The lowest level whose quantum it has not outlasted."""
    spent: float = 0.0
    """The part of a study's `total_time` that its earlier turns have used."""
    cluster_lost: float | None = None
    """When a study lost its Dask scheduler, while it waits for that."""
    stop: threading.Event = field(default_factory=threading.Event)


def assignments(tickets: Sequence[Ticket], regular_slots: int) -> Iterator[tuple[Ticket, int]]:
    """Yield jobs of one kind with the free slots that they get; the caller sets `slot`."""
    spare_slots = min(1, regular_slots)
    for slot, count in ((REGULAR, regular_slots), (MEDIUM, spare_slots), (SHORT, spare_slots)):
        free_slots = count - sum(ticket.slot == slot for ticket in tickets)
        below = [ticket for ticket in tickets if ticket.slot is None or ticket.slot < slot]
        # A stopped job only has its stored plan or cases read, which is short.
        eligible = [ticket for ticket in below if ticket.level <= slot or ticket.stop.is_set()]

        # Oldest first, so that no job starves; but the spare slots let a newcomer pass a backlog.
        eligible.sort(key=lambda ticket: ticket.queued, reverse=slot != REGULAR)
        for ticket in eligible[:free_slots]:
            yield ticket, slot


def is_preempted(ticket: Ticket, waiting: Sequence[Ticket]) -> bool:
    """Return whether a running job must leave its slot, given the waiting jobs of its kind."""
    if ticket.slot == SHORT:  # It is kept free, so that a short job starts at once.
        return ticket.level > SHORT
    is_overdue = ticket.slot == MEDIUM and ticket.level > MEDIUM
    return is_overdue and any(other.level == MEDIUM for other in waiting)
