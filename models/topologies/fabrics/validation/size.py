"""Limits on the size of a fabric, which are checked before any array of it is built."""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine

MOST_LEAVES = 16_384
"""Limit on the leaves of all planes together; a matrix over them takes 2 GiB."""
MOST_LINKS = 2**24
"""Limit on the links between switches, and on those of the hosts."""


class TooLarge(Issue):
    """The error of a fabric above a limit, after which no check may build its arrays."""


def size_issue(fabric: LeafSpine) -> TooLarge | None:
    """Return an error for the first count that is above its limit."""
    planes = fabric.planes.count if fabric.planes else 1
    for name, count_per_plane, limit in _counts(fabric):
        count = count_per_plane * planes
        if count <= limit:
            continue

        excess = f"{count:,} {name}, and the limit is {limit:,}"
        if fabric.planes:
            fix = "Count the `leaves` of one plane only, or plan a part of the fabric."
            loc, message = ("topology", "planes"), f"the planes have {excess}"
            return TooLarge(code="out-of-range", loc=loc, message=message, fix=fix)
        message, fix = f"the fabric has {excess}", "Plan a part of the fabric."
        return TooLarge(code="out-of-range", loc=("topology",), message=message, fix=fix)
    return None


def _counts(fabric: LeafSpine) -> Iterator[tuple[str, int, int]]:
    """Yield what is counted, its number in one plane, and its limit."""
    leaves = len(fabric.leaf_names())
    yield "leaves", leaves, MOST_LEAVES

    spines = len(fabric.spine_names())
    links = leaves * spines * fabric.widest_bundle  # The arrays pad every bundle to the widest.
    if isinstance(fabric, FatTree):
        links += fabric.pods * spines * fabric.cores_per_spine * fabric.core_parallel_links
    yield "links", links, MOST_LINKS

    # This comes last, because listing the hosts visits every leaf.
    yield "NICs", len(fabric.host_names()), MOST_LINKS
