"""Failure scenarios for studies: lost nodes, links and NICs, as overrides of the instance."""

from collections.abc import Iterator
from typing import Any

from planner.models.heterogeneous_training.instance import HeterogeneousTraining

Cases = Iterator[tuple[str, dict[str, Any]]]


def node_losses(instance: HeterogeneousTraining, *, most: int = 1) -> Cases:
    """Each cluster loses 1 to `most` nodes; each region loses 1 to `most` devices."""
    groups = [
        (cluster.name, f"clusters[{index}].nodes", cluster.nodes)
        for index, cluster in enumerate(instance.clusters)
    ]
    if instance.scattered is not None:
        groups = [
            (region.name, f"scattered.regions[{index}].devices", region.devices)
            for index, region in enumerate(instance.scattered.regions)
        ]
    if instance.graph is not None:
        raise ValueError("a graph has no nodes; vary `graph.devices`")
    for name, path, count in groups:
        for lost in range(1, min(most, count) + 1):
            yield f"{name} loses {lost}", {path: count - lost}


def link_losses(instance: HeterogeneousTraining) -> Cases:
    """Each link between clusters goes down; each cluster loses one NIC per node on a fabric."""
    for index, link in enumerate(instance.links):
        if not link.down:
            on = f" on {link.fabric}" if link.fabric else ""
            yield f"{link.a} to {link.b}{on} down", {f"links[{index}].down": True}
    for index, cluster in enumerate(instance.clusters):
        for nic_index, nic in enumerate(cluster.nics):
            if nic.count:
                yield (
                    f"{cluster.name} loses a card on {nic.fabric}",
                    {f"clusters[{index}].nics[{nic_index}].count": nic.count - 1},
                )
