"""The sends between the clusters of a pipeline: their nodes, and the time that they cost."""

from collections.abc import Iterator
from typing import NamedTuple

from planner.models.heterogeneous_training.costs.network import Part, facing
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View

_LEAST_SHARE = 1 / 3
"""Of the step. A stage between two such links computes for at most as long as it waits for each."""
_TIE = 0.02
"""Share by which a link may be faster than the slowest, and still be named with it."""


class PacingLink(NamedTuple):
    """The clusters at the ends of a stage boundary, and its seconds of sending in a step."""

    sender: str
    receiver: str
    seconds: float


class _Crossing(NamedTuple):
    """Replicas that send from a stage to the next in another cluster."""

    stage: int
    next_stage: int
    senders: Part
    receivers: Part


def _crossings(iteration: Iteration) -> Iterator[_Crossing]:
    places = iteration.places
    for stage in range(min(len(places), len(iteration.boundaries))):
        next_stage = (stage + 1) % len(places)
        for senders, receivers in facing(places[stage], places[next_stage]):
            if senders.cluster != receivers.cluster:
                yield _Crossing(stage, next_stage, senders, receivers)


def border_nodes(iteration: Iteration) -> set[tuple[int, int]]:
    """Return the cluster and the number of each node that sends to another cluster."""
    network, places = iteration.view.network, iteration.places
    nodes: set[tuple[int, int]] = set()
    for stage, next_stage, senders, receivers in _crossings(iteration):
        for place, part in ((places[stage], senders), (places[next_stage], receivers)):
            nodes.update((part.cluster, node) for node in network.nodes(place, part))
    return nodes


def time_with_free_links(view: View, plan: PipelinePlan) -> float:
    """Return the seconds of an iteration in which the sends between clusters take no time."""
    iteration = Iteration(view, plan, simulate=False)
    crossing_stages = {crossing.stage for crossing in _crossings(iteration)}
    for chunk, boundary in enumerate(iteration.boundaries):
        if chunk % len(plan.stages) in crossing_stages:
            iteration.boundaries[chunk] = boundary._replace(busy=0.0, delay=0.0)
    return iteration.simulate()


def pacing_links(iteration: Iteration, step_time: float) -> list[PacingLink]:
    """Return the slowest links between clusters whose sends outlast the work at both their ends."""
    view, stages = iteration.view, iteration.stages
    blocks_sends = view.blocks_sends(iteration.plan.interleave)

    links = []
    for stage, next_stage, senders, receivers in _crossings(iteration):
        # With interleaving, a micro-batch passes the boundary once for each chunk.
        transfers = iteration.boundaries[stage :: len(stages)]
        seconds = sum(transfer.busy for transfer in transfers)
        if blocks_sends:
            seconds += sum(transfer.delay for transfer in transfers)
        if seconds >= max(stages[stage].work, stages[next_stage].work):
            names = view.clusters[senders.cluster].name, view.clusters[receivers.cluster].name
            links.append(PacingLink(*names, seconds * iteration.batches))

    slowest = max((link.seconds for link in links), default=0.0)
    if slowest < _LEAST_SHARE * step_time:
        return []
    return [link for link in links if link.seconds >= (1 - _TIE) * slowest]
