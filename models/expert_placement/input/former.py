"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.expert_placement.input.fields import Fields

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Switch on `workload.timed_by_pass`, to time a layer by forward passes, not FLOPs alone."""
    if given.topology.gpu_compute:
        return switched_on(given, "workload", "timed_by_pass")
    return given
