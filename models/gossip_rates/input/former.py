"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.gossip_rates.input.fields import Fields

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Leave forbidden edges out of the duration of a round."""
    edges = getattr(given.topology, "edges", ())
    has_timed_rounds = given.budget.matching and given.message_size
    if has_timed_rounds and any(edge.max_rate == 0 for edge in edges):
        return switched_on(given, "budget", "usable_rounds")
    return given
