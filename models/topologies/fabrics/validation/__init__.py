"""Errors of a topology that concern several of its fields."""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.validation.forwarding import check_forwarding
from planner.models.topologies.fabrics.validation.graph import check_graph
from planner.models.topologies.fabrics.validation.leaf_spine import check_fabric
from planner.models.topologies.fabrics.validation.servers import check_servers
from planner.models.topologies.fabrics.validation.size import size_issue
from planner.models.topologies.fabrics.validation.tiers import check_tiers


def check_topology(topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Yield every error of the field `topology`."""
    if isinstance(topology, LeafSpine):
        if issue := size_issue(topology):
            yield issue
            return  # The other checks may list every node.
        issues = [*check_fabric(topology), *check_tiers(topology)]
    else:
        issues = list(check_graph(topology))
    issues += check_servers(topology)
    yield from issues or check_forwarding(topology)
