"""The defaults of a topology that the values of single links or hosts override everywhere."""

from collections.abc import Iterator
from typing import NamedTuple

from planner.models.topologies.fabrics.exceptions import link_overrides
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine, LinkOverride


class LinkGroup(NamedTuple):
    """The leaf-spine links that share one `link_rate` and one `parallel_links`."""

    path: str
    """The record that has these two defaults."""
    link_rate: float
    overrides: list[LinkOverride]
    """The override of each leaf and spine; empty if any pair has none."""

    @property
    def has_own_rates(self) -> bool:
        """Whether every link has its own rate in both directions."""
        links = self.overrides
        return bool(links) and all(link.up_rate and link.down_rate for link in links)


def overridden_defaults(topology: LeafSpine | Graph) -> Iterator[tuple[str, str]]:
    """Yield the path of each default that no link or host takes, with the reason."""
    if topology.rails and topology.rails.scale_up_rate:
        yield "topology.scale_up_rate", "`rails.scale_up_rate` takes precedence"

    if isinstance(topology, Graph):
        if all(link.rate for link in topology.links) and all(arc.rate for arc in topology.arcs):
            yield "topology.link_rate", "every link has its own rate"
        return

    if topology.host_rates and len(topology.host_rates) == len(topology.host_names()):
        yield "topology.nic_rate", "every host has its own rate in `host_rates`"

    for group in link_groups(topology):
        if group.has_own_rates:
            yield f"{group.path}.link_rate", "every such link has its own rates in `link_overrides`"
        if group.overrides and all(link.parallel_links for link in group.overrides):
            yield f"{group.path}.parallel_links", "every such link has its own in `link_overrides`"


def link_groups(fabric: LeafSpine) -> Iterator[LinkGroup]:
    """Yield the links of each spine group, or else those of the whole fabric."""
    spines = fabric.spine_names()
    leaf_count = len(fabric.leaf_names())
    groups = [
        (f"topology.spine_groups[{index}]", group.link_rate, group.count)
        for index, group in enumerate(fabric.spine_groups)
    ]

    overrides = link_overrides(fabric)
    first = 0
    for path, rate, count in groups or [("topology", fabric.link_rate or 0.0, len(spines))]:
        members = range(first, first + count)
        first += count
        links = [link for (_, spine), link in overrides.items() if spine in members]
        is_complete = len(links) == leaf_count * count
        yield LinkGroup(path, rate, links if is_complete else [])
