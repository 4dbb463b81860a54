"""The routes of a previous plan that can stay as routes per target on a changed fabric.

A route cannot stay if it is down or has a conflict. Conflicts occur if the previous plan routed
each flow separately; the first group at a switch then decides the next hop to its target.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.flow_splitting.plan import LEFT_TO_ECMP
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch


def usable_routes(search: DestinationRoutingSearch, route: IntArray) -> IntArray:
    """Return route[group], with `LEFT_TO_ECMP` in place of each route that cannot stay."""
    working = np.where(_is_up(search, route), route, LEFT_TO_ECMP)
    return np.where(_has_conflict(search, working), LEFT_TO_ECMP, working)


def _is_up(search: DestinationRoutingSearch, route: IntArray) -> BoolArray:
    """Return, by group, whether it has a route whose links are all up."""
    has_route = route >= 0
    link_rates = search.routes.rate[search.pinned_links(route)]  # [tier, group]
    return np.asarray(has_route & (link_rates > 0).all(axis=0))


def _has_conflict(search: DestinationRoutingSearch, route: IntArray) -> BoolArray:
    """Return, by group, whether it leaves any switch unlike the first group with its target."""
    links = search.pinned_links(route)  # [tier, group]

    # Number the pairs (target, switch), each of which is one entry of a forwarding table.
    switch = search.switch_of_link[links] + 1  # 0 where the group has no link in a tier.
    pair_key = search.target * (switch.max(initial=0) + 1) + switch
    _, first_use, entry = np.unique(pair_key.ravel(), return_index=True, return_inverse=True)

    next_hop_of_entry = links.ravel()[first_use]
    expected_links = next_hop_of_entry[entry].reshape(links.shape)
    return np.asarray((links != expected_links).any(axis=0))
