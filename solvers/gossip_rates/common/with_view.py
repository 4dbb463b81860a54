"""An instance with other arrays, through which one method hands a subproblem to another."""

from planner.models.gossip_rates.input.fields import EdgeList
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.view import NetworkView


def with_view(instance: GossipRates, view: NetworkView) -> GossipRates:
    """Return an internal copy of the instance whose compiled arrays are replaced by `view`.

    If the edges differ, the copy loses its graph family, so that no closed form of it is applied.
    """
    changes = {}
    if view.edges != instance.view.edges:
        changes = {"topology": EdgeList.model_construct(kind="graph", nodes=view.nodes)}
    copy = instance.model_copy(update=changes)
    # `view` is a cached property: fill the cache of the copy.
    copy.__dict__["view"] = view
    return copy
