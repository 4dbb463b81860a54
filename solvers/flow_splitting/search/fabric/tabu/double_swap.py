"""Double swaps: two exchanges of routes that together balance two links of one node.

A swap exchanges the routes of two subflows. The *neighbours* of a link's subflows are those on the
other links of the same node and tier. `placement.scale` is the utilisation that one byte adds to
each link.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
from planner.solvers.flow_splitting.search.fabric.tabu.placement import MAX_PARTNERS, Placement


def swap_twice(
    placement: Placement,
    link: int,
    subflows: IntArray,
    neighbours: IntArray,
    rng: np.random.Generator,
) -> bool:
    """Balance an overloaded link with an emptier one by two swaps; return whether it did.

    One swap shifts the difference of two sizes, which is too coarse to remove an overload of a
    few millionths. Sums of two differences are much denser. `subflows` are on the link.
    """
    other_link = _choose_emptier_link(placement, link, neighbours, rng)
    if other_link is None:
        return False
    tier = placement.tier_of(link)
    partners = neighbours[placement.links[tier, neighbours] == other_link][:MAX_PARTNERS]

    # List the swaps that, taken alone, raise the cost in no other tier. Swap i exchanges the
    # routes of outgoing[i] and incoming[i].
    change = placement.swap_costs(subflows, partners)
    is_harmless = (np.delete(change, tier, axis=0) <= 0).all(axis=0)
    row, column = np.nonzero(is_harmless & np.isfinite(change[tier]))
    outgoing, incoming = subflows[row], partners[column]
    if len(outgoing) < 2:
        return False

    # Shifting `balancing_shift` bytes would give both links the same utilisation.
    difference = placement.utilisation[link] - placement.utilisation[other_link]
    balancing_shift = difference / (placement.scale[link] + placement.scale[other_link])

    # Give each swap the second one that completes that shift. The two must not share a subflow.
    shift = placement.size[outgoing] - placement.size[incoming]
    second = _complements(shift, balancing_shift)
    imbalance = np.abs(shift + shift[second] - balancing_shift)
    imbalance[(outgoing == outgoing[second]) | (incoming == incoming[second])] = np.inf

    first = int(imbalance.argmin())
    if imbalance[first] >= balancing_shift:  # No closer to balance than without any swap.
        return False
    for swap in (first, second[first]):
        placement.swap(outgoing[swap], incoming[swap])
    return True


def _choose_emptier_link(
    placement: Placement, link: int, neighbours: IntArray, rng: np.random.Generator
) -> int | None:
    """Return a link of the `neighbours` that is less utilised than `link`, or `None`."""
    utilisation = placement.utilisation
    neighbour_links = placement.links[placement.tier_of(link), neighbours]
    is_emptier = utilisation[neighbour_links] * TIME_SLACK < utilisation[link]
    emptier_links = np.unique(neighbour_links[is_emptier])
    if not len(emptier_links):
        return None

    # The emptiest link gains most. Half the time a random one is tried, in case no swaps fit.
    if rng.integers(2):
        return int(emptier_links[utilisation[emptier_links].argmin()])
    return int(rng.choice(emptier_links))


def _complements(values: FloatArray, total: float) -> IntArray:
    """Return for each value the index of the smallest one that brings their sum up to `total`.

    If none does, it is that of the largest. Values of [1, 4, 6] and a total of 8 give [2, 1, 1].
    """
    order = np.argsort(values)
    position = np.searchsorted(values[order], total - values)
    return np.asarray(order[position.clip(max=len(order) - 1)])
