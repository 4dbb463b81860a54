"""Rings through sites with different link bandwidths, and proofs that no faster ring exists.

A ring all-reduce runs at the bandwidth of its slowest link. A ring that is faster than some value
is thus a Hamiltonian cycle in the graph of the links above that value.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.wan_training.fields import Link
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan, SchedulePlan

MAX_EXACT_SITES = 20
"""Up to this many sites `has_no_ring` is exact; for n sites it needs 2^(n - 1) bits per site."""


class Hop(NamedTuple):
    """The link between two neighbours in a ring."""

    bandwidth: float
    """In B/s; 0 if the two sites have no link."""
    name: str


def bandwidth_matrix(link: Link) -> FloatArray:
    """Return the symmetric matrix of bandwidths in B/s between `link.sites`; 0 means no link."""
    index_of = {name: index for index, name in enumerate(link.sites)}
    bandwidths = np.zeros((len(index_of), len(index_of)))

    # If a pair of sites is listed several times, its slowest entry counts.
    for pair in link.between:
        a, b = index_of[pair.a], index_of[pair.b]
        if bandwidths[a, b] == 0 or pair.bandwidth < bandwidths[a, b]:
            bandwidths[a, b] = bandwidths[b, a] = pair.bandwidth
    return bandwidths


def slowest_hop(link: Link, ring: tuple[str, ...]) -> Hop:
    """Return the bottleneck of a ring, given as the names of its sites in order."""
    bandwidths = bandwidth_matrix(link)
    sites = link.sites

    hops = []
    for site, successor in zip(ring, ring[1:] + ring[:1], strict=True):
        bandwidth = float(bandwidths[sites.index(site), sites.index(successor)])
        hops.append(Hop(bandwidth, f"{site} - {successor}"))
    return min(hops, key=lambda hop: (hop.bandwidth, hop.name))


def with_uniform_link(instance: WanTraining, bandwidth: float) -> WanTraining:
    """Return the instance with all its sites linked at one bandwidth."""
    # A link is given either pair by pair in `between`, or as one `bandwidth` among a number of
    # `participants`. This converts the first form into the second.
    changes = {"between": (), "bandwidth": bandwidth, "participants": len(instance.link.sites)}
    fields = {name: getattr(instance, name) for name in WanTraining.model_fields}
    fields["link"] = instance.link.model_copy(update=changes)
    return WanTraining.model_construct(**fields)


def on_ring(instance: WanTraining, plan: SchedulePlan) -> WanTraining:
    """Return the instance with all sites linked at the bandwidth of the slowest hop of a plan.

    The instance is unchanged if the plan has no ring, or if the link is uniform already.
    """
    if isinstance(plan, RingPlan) and instance.link.between:
        return with_uniform_link(instance, slowest_hop(instance.link, plan.ring).bandwidth)
    return instance


def has_no_ring(bandwidths: FloatArray, above: float) -> bool:
    """Return whether the links faster than `above` provably contain no ring through all sites.

    With more than `MAX_EXACT_SITES` sites, `False` does not imply that there is such a ring.
    """
    linked = bandwidths > above
    if len(linked) > MAX_EXACT_SITES:
        # A ring stays connected when any one site is removed, so a graph that does not has no ring.
        return not _is_biconnected(linked)
    return not _has_hamiltonian_cycle(linked)


def _is_biconnected(linked: BoolArray) -> bool:
    """Return whether a graph (an adjacency matrix) stays connected whichever site is removed."""
    sites = len(linked)
    with_loops = linked + np.eye(sites)
    for site in range(sites):
        # With loops, the k-th power is positive for the pairs that are at most k links apart.
        without_site = np.delete(np.delete(with_loops, site, axis=0), site, axis=1)
        if not np.linalg.matrix_power(without_site, sites).all():
            return False
    return True


def _has_hamiltonian_cycle(linked: BoolArray) -> bool:
    """Run the Held-Karp dynamic program over paths that start at the last site, the *root*.

    A subset S of the other sites is numbered by its bit mask. A *collection* of subsets is one
    large integer, in which bit number S is set if S belongs to it.
    """
    root = len(linked) - 1
    others = range(root)

    # `without[v]` is the collection of all subsets that lack v. It is built site by site. For an
    # earlier v, every subset so far is kept both without and with the new site. The subsets that
    # lack the new site are the 2^site subsets of the earlier sites, which are the lowest bits.
    without: list[int] = []
    for site in others:
        without = [subsets | _with_site(subsets, site) for subsets in without]
        without.append((1 << 2**site) - 1)

    # `paths[v]` is the collection of the S for which a path from the root visits just S and ends in
    # v. It starts with the paths of one link, and each round extends all paths by a link.
    only_empty_set = 0b1
    paths = [_with_site(only_empty_set, v) if linked[root, v] else 0 for v in others]
    for _ in range(len(others) - 1):
        at_neighbours = [0] * len(others)
        for u, v in np.argwhere(linked[:root, :root]).tolist():
            at_neighbours[v] |= paths[u]
        paths = [_with_site(at_neighbours[v] & without[v], v) for v in others]

    # Every remaining path visits all sites, and needs only a link back to the root.
    return any(paths[v] and linked[v, root] for v in others)


def _with_site(collection: int, site: int) -> int:
    """Add a site to all subsets of a collection, none of which contains it yet.

    Adding site 1 turns {} and {0}, the bits 0 and 1, into {1} and {0, 1}, the bits 2 and 3.
    """
    site_mask = 1 << site
    return collection << site_mask
