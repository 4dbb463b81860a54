"""A lower bound on the iteration time: the bytes on the busiest NICs or trunk at the line rate."""

from collections.abc import Iterator
from statistics import fmean

from planner.models.costs.traffic import Sent
from planner.models.heterogeneous_training.costs.network import INSIDE, Sharing
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.traffic import gpu_traffic
from planner.models.heterogeneous_training.view import View


def line_rate_seconds(iteration: Iteration) -> float:
    """Return the time of the slowest stage boundary or stage's collectives, without latencies."""
    is_local = all(x.fabric == INSIDE for x in iteration.boundaries) and all(
        stage.ring and stage.ring.fabric == INSIDE for stage in iteration.stages
    )
    if is_local:
        return 0.0

    ideal = Iteration(_at_line_rate(iteration.view), iteration.plan, simulate=False)
    stages = range(len(ideal.stages))
    sends = (_send_seconds(ideal, index) for index in stages)
    collectives = (_collective_seconds(ideal, index) for index in stages)
    return max(*sends, *collectives, *_shared_node_seconds(ideal))


def _at_line_rate(view: View) -> View:
    """Return the view without measurements, and with NICs that lose nothing to protocols."""
    clusters = []
    for cluster in view.given.clusters:
        nics = tuple(nic.model_copy(update={"efficiency": 1.0}) for nic in cluster.nics)
        clusters.append(cluster.model_copy(update={"nics": nics}))
    return view.uncorrected.with_fields(clusters=tuple(clusters))


def _send_seconds(ideal: Iteration, index: int) -> float:
    """Return the time for which the sends of all chunks of a stage occupy its boundary."""
    boundaries = ideal.boundaries[index :: len(ideal.stages)]
    return ideal.batches * sum(x.busy for x in boundaries if x.fabric != INSIDE)


def _groups(ideal: Iteration, index: int) -> dict[str, Sent]:
    """Return what a GPU of a stage sends in each of its groups."""
    cluster = ideal.view.clusters[ideal.places[index].parts[0].cluster]
    return gpu_traffic(ideal, index, cluster.gpus_per_domain).groups


def _shared_node_seconds(ideal: Iteration) -> Iterator[float]:
    """Yield the time of all rings through each node that several stages share."""
    for stages in ideal.view.shared_rings.shared_ports(ideal.places).values():
        # Each stage is timed at an equal share of the NICs, so all together need the mean.
        yield fmean(_state_seconds(ideal, x, _groups(ideal, x), ideal.sharing[x]) for x in stages)


def _state_seconds(
    ideal: Iteration, index: int, groups: dict[str, Sent], sharing: Sharing
) -> float:
    """Return the time of the rings that carry weights and gradients between nodes."""
    rings = ideal.view.prices.rings(ideal.layouts[index], ideal.places[index], sharing)
    assert rings is not None
    ring_of = {
        "data": rings.shard,
        "shards": rings.shard,
        "expert_gradients": rings.expert_shard,
        "replicas": rings.copies,
    }
    seconds = 0.0
    for name, ring in ring_of.items():
        if name in groups and ring.uses_nics:
            # A ring is priced by its whole buffer, of which a member sends all shards but one.
            sent = groups[name]
            seconds += ring.per_byte * sent.size * sent.members / max(sent.members - 1, 1)
    return seconds


def _token_seconds(ideal: Iteration, index: int, groups: dict[str, Sent]) -> float:
    """Return the time of the context rings and of the all-to-all on the NICs of a domain."""
    first = ideal.places[index].parts[0].cluster
    if (hop := ideal.view.network.hop((first,))) is None:
        return 0.0

    cluster = ideal.view.clusters[first]
    domain = cluster.gpus_per_domain
    leaving = domain * groups["experts"].size
    context = groups["context"]
    if context.members * context.stride > domain:
        # A ring leaves a domain once, however many of its members are there.
        leaving += min(context.stride, domain) * context.size
    return leaving / (hop.cards[0] * domain / cluster.gpus_per_node)


def _collective_seconds(ideal: Iteration, index: int) -> float:
    """Return the time of all collectives of a stage, but those of its tensor groups."""
    groups = _groups(ideal, index)
    # Once the other stages on its nodes have finished, a stage has their NICs to itself.
    sharing = Sharing(trunks=ideal.sharing[index].trunks)
    return _state_seconds(ideal, index, groups, sharing) + _token_seconds(ideal, index, groups)
