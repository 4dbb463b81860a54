"""The counts of queue pairs that a plan or tuned ECMP may use, and the start-up times of jobs."""

import numpy as np

from planner.models.flow_splitting.evaluation import startup
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting

QUEUE_PAIR_COUNTS = (1, 2, 4, 8, 16)
PACKET_BYTES = 4096
"""RoCE's largest payload in bytes. Smaller subflows would add packets and latency."""

job_startups = cached_per_view(startup.job_startups)  # Each call compiles a view for every job.


def usable_counts(instance: FlowSplitting) -> tuple[tuple[int, ...], str]:
    """Return the counts of queue pairs per connection that are worth trying.

    The text says why larger counts are left out. It is empty if none are, and on InfiniBand.
    """
    if instance.is_infiniband:
        return QUEUE_PAIR_COUNTS[:1], ""

    steps = instance.view.steps
    largest_flow = max(np.max(step.traffic.size, initial=0.0) for step in steps)
    message_size = largest_flow / max(np.max(step.connections) for step in steps)
    max_subflows = instance.limits.parts_per_flow

    for index, count in enumerate(QUEUE_PAIR_COUNTS):
        if max_subflows and count > max_subflows:
            return QUEUE_PAIR_COUNTS[:index], "`limits.parts_per_flow` allows no more"
        if count > 1 and not instance.is_normalised and message_size / count < PACKET_BYTES:
            return QUEUE_PAIR_COUNTS[:index], "more would split messages into less than a packet"
    return QUEUE_PAIR_COUNTS, ""
