"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.entanglement_scheduling.input.fields import Fields

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Let pairs decohere from their herald on, and let routes take the other way round a ring."""
    if given.workload.kind in ("demands", "random"):
        given = switched_on(given, "hardware", "herald_wait")
    if "auto" in (given.protocols.routes, given.protocols.reservation_routes):
        given = switched_on(given, "protocols", "ring_detours")
    return given
