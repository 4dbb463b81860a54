"""The link between two clusters that sets the pace of a pipeline."""

from typing import NamedTuple

from planner.models.heterogeneous_training.costs.network import facing
from planner.models.heterogeneous_training.iteration import Iteration

_LEAST_SHARE = 1 / 3
"""Of the step. A stage between two such links computes for at most as long as it waits for each."""


class PacingLink(NamedTuple):
    """The clusters at the ends of a stage boundary, and its seconds of sending in a step."""

    sender: str
    receiver: str
    seconds: float


def pacing_link(iteration: Iteration, step_time: float) -> PacingLink | None:
    """Return the slowest link between clusters whose sends outlast the work at both its ends."""
    view, places, stages = iteration.view, iteration.places, iteration.stages
    blocks_sends = view.blocks_sends(iteration.plan.interleave)

    links = []
    for index in range(min(len(places), len(iteration.boundaries))):
        following = (index + 1) % len(places)
        pairs = facing(places[index], places[following])
        ends = next(((a.cluster, b.cluster) for a, b in pairs if a.cluster != b.cluster), None)
        if ends is None:
            continue

        # With interleaving, a micro-batch passes the boundary once for each chunk.
        transfers = iteration.boundaries[index :: len(places)]
        seconds = sum(transfer.busy for transfer in transfers)
        if blocks_sends:
            seconds += sum(transfer.delay for transfer in transfers)
        if seconds >= max(stages[index].work, stages[following].work):
            sender, receiver = (view.clusters[cluster].name for cluster in ends)
            links.append(PacingLink(sender, receiver, seconds * iteration.batches))

    slowest = max(links, key=lambda link: link.seconds, default=None)
    if slowest is None or slowest.seconds < _LEAST_SHARE * step_time:
        return None
    return slowest
