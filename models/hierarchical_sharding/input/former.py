"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.hierarchical_sharding.input.fields import Fields
from planner.models.hierarchical_sharding.input.training import Precision

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Make the output layer a unit of its own, and name today's causes of infeasibility."""
    if given.model.architecture is not None:
        given = switched_on(given, "model", "separate_output")
    if given.policy.as_exported:
        given = switched_on(given, "policy", "exported_causes")
    if given.precision != Precision():
        given = switched_on(given, "policy", "precision_causes")
    return given
