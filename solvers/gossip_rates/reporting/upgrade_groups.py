"""The groups of fields that are worth upgrading together with a bottleneck.

A worker's limit is grouped with the same limit of all workers, and a link with other slow links.
With links of 10, 10, 15 and 40 Gbit/s, the first has two groups: both links of 10, which are
equally slow, and these with the link of 15, which is the slowest once they are doubled.
"""

from typing import NamedTuple

from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.reporting.explain import MAX_NAMED, NEARLY_SLOWEST
from planner.solvers.gossip_rates.reporting.upgrade_gains import (
    attribute_of,
    value_of,
)
from planner.solvers.headline import joined


class Group(NamedTuple):
    """Fields that are upgraded together, with the words for them in a sentence."""

    label: str
    fields: list[str]


def groups_of(instance: GossipRates, field: str) -> list[Group]:
    """Return the groups for a bottleneck's field, the smaller first."""
    attribute = attribute_of(field)
    if attribute == "clock":
        return [_all_workers(instance, "budget.clock", "clock")]
    if attribute in ("node", "concurrency"):  # `budget.node` is the default concurrency.
        return [_all_workers(instance, "budget.node", "concurrency")]
    return _slow_link_groups(instance, field)


def _all_workers(instance: GossipRates, default_field: str, attribute: str) -> Group:
    """Return the fields that set one limit of the workers: its default, and their own values."""
    workers = getattr(instance.topology, "workers", ())
    own_fields = [f"topology.workers[{index}].{attribute}" for index in range(len(workers))]
    stated = [field for field in (default_field, *own_fields) if value_of(instance, field)]
    return Group("every worker", stated)


def _slow_link_groups(instance: GossipRates, bottleneck: str) -> list[Group]:
    """Return the groups for the field of a latency, a bandwidth or a NIC's rate."""
    is_latency = attribute_of(bottleneck) == "latency"
    labels = _labels_by_field(instance, "latency" if is_latency else "bandwidth")

    # Slowness is in seconds for latencies, and in seconds per byte for bandwidths.
    slowness = {}
    for field in labels:
        if value := value_of(instance, field):
            slowness[field] = value if is_latency else 1 / value
    if bottleneck not in slowness:  # It has no value of its own to compare the others with.
        return []

    def slower_than(threshold: float) -> list[str]:
        return [field for field in slowness if slowness[field] > threshold]

    about_as_slow = slower_than(NEARLY_SLOWEST * slowness[bottleneck])
    groups = [Group("every link or NIC that is about as slow or slower", about_as_slow)]

    # The label of the larger group lists all its members, so they must be few.
    slower_than_upgraded = slower_than(slowness[bottleneck] / 2)
    if len(about_as_slow) < len(slower_than_upgraded) <= MAX_NAMED:
        label = joined([labels[field] for field in slower_than_upgraded])
        groups.append(Group(label, slower_than_upgraded))
    return groups


def _labels_by_field(instance: GossipRates, attribute: str) -> dict[str, str]:
    """Return the words for each field that can set a `latency`, or else a `bandwidth`."""
    labels = {f"topology.{attribute}": f"`topology.{attribute}`"}
    for index, link in enumerate(getattr(instance.topology, "edges", ())):
        labels[f"topology.edges[{index}].{attribute}"] = f"{link.a} - {link.b}"
    if attribute == "bandwidth":
        for index, worker in enumerate(getattr(instance.topology, "workers", ())):
            labels[f"topology.workers[{index}].nic_rate"] = f"the NIC of {worker.node}"
    return labels
