"""The corrections that a new solve switches on, and that results of earlier releases lack.

Each is set only where it can matter, so that other instances keep their digests.
"""

from typing import TypeVar

from planner.models.base.former import switched_on
from planner.models.expert_placement.input.fields import Fields
from planner.models.expert_placement.input.synthetic import TOKENS_PER_STEP

Given = TypeVar("Given", bound=Fields)


def with_corrections(given: Given) -> Given:
    """Switch on the corrections to the time of a layer."""
    if not given.topology.gpu_compute:
        return given

    given = switched_on(given, "workload", "timed_by_pass")
    is_hierarchical = given.runtime_model == "hierarchical" and given.topology.nodes > 1
    if is_hierarchical and given.workload.tokens_per_pass:
        given = switched_on(given, "workload", "timed_by_node")
    if given.prefill_share:
        given = switched_on(given, "workload", "prefill_by_node")

    # The length of a recording's steps is not known before it is read.
    shortest_step = TOKENS_PER_STEP if given.workload.is_synthetic else 0
    if (given.workload.tokens_per_pass or 0) > shortest_step:
        given = switched_on(given, "workload", "exact_pass_size")
    return given
