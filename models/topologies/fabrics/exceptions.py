"""The overrides and failures of a validated Clos fabric, with names and ranges resolved to links.

Leaves and spines are indices, and a spine is counted within its pod. A failure maps its link to the
number of parallel links that are down, or to `None` for all of them.
"""

from typing import NamedTuple

from planner.models.descriptions.switch_names import CoreLink, merged_failures
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine, LinkOverride


class Bundle(NamedTuple):
    """The links between a leaf and a spine, in one plane or with `None` in all."""

    leaf: int
    spine: int
    plane: int | None = None


class CoreBundle(NamedTuple):
    """The links between a spine and a core switch, in one plane or with `None` in all."""

    link: CoreLink
    plane: int | None = None


def link_overrides(fabric: LeafSpine) -> dict[tuple[int, int], LinkOverride]:
    """Return the override of each leaf and spine that have one."""
    overrides: dict[tuple[int, int], LinkOverride] = {}
    for override in fabric.link_overrides:
        pairs = fabric.switches.leaf_links(override.leaf, override.spine)
        overrides |= dict.fromkeys(pairs, override)
    return overrides


def failed_bundles(fabric: LeafSpine, *, of_switches: bool = True) -> dict[Bundle, int | None]:
    """Return the failures of `failed_links`, and by default those of `failed_switches` too."""
    failures = []
    for failed in fabric.failed_links:
        for leaf, spine in fabric.switches.leaf_links(failed.leaf, failed.spine):
            failures.append((Bundle(leaf, spine, failed.plane), failed.links))

    if of_switches:
        for text in fabric.failed_switches:
            failures += [(Bundle(*pair), None) for pair in fabric.switches.leaf_links_of(text)]
    return merged_failures(failures)


def failed_core_bundles(tree: FatTree, *, of_switches: bool = True) -> dict[CoreBundle, int | None]:
    """Return the failures of `failed_core_links`, and by default those of `failed_switches` too."""
    failures = []
    for failed in tree.failed_core_links:
        for link in tree.switches.core_links(failed.pod, failed.spine, failed.core):
            failures.append((CoreBundle(link, failed.plane), failed.links))

    if of_switches:
        for text in tree.failed_switches:
            failures += [(CoreBundle(link), None) for link in tree.switches.core_links_of(text)]
    return merged_failures(failures)


def failure_field(topology: LeafSpine | Graph) -> str:
    """Return the field to which an answer attributes the links that are down."""
    if topology.failed_switches and not topology.failed_links:
        return "failed_switches"
    return "failed_links"
