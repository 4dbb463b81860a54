"""Validation of a leaf-spine fabric's input: names, links, and fields that exclude each other.

The spines are given either as `spines`, which are all alike, or as `spine_groups`, which each have
a `count` of spines and their own links. A `loc` is the path of a field in the input, and
`names.find` returns the index of a node, or `None` if there is no such node.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.leaf_spine import (
    FailedLink,
    FatTree,
    LeafSpine,
    LinkOverride,
)
from planner.models.topologies.fabrics.leaf_spine_arrays import installed_links
from planner.models.topologies.fabrics.validation.links import Loc, check_rates, repeated_link
from planner.models.topologies.fabrics.validation.selections import check_selection, no_link


def check_fabric(fabric: LeafSpine) -> Iterator[Issue]:
    """Yield references to nodes that do not exist, and fields that exclude each other."""
    loc: Loc = ("topology",)
    yield from check_rates(fabric, loc)
    yield from _check_fields(fabric, loc)
    yield from _check_names(fabric, loc)

    issues = [
        *_check_links(fabric, fabric.link_overrides, (*loc, "link_overrides")),
        *_check_links(fabric, fabric.failed_links, (*loc, "failed_links")),
    ]
    yield from issues or _check_failures(fabric, (*loc, "failed_links"))
    yield from _check_failed_switches(fabric, (*loc, "failed_switches"))


def _check_links(
    fabric: LeafSpine, links: Sequence[LinkOverride | FailedLink], loc: Loc
) -> Iterator[Issue]:
    """Check that each entry selects existing links, and that none is repeated."""
    first_entry: dict[object, int] = {}
    for position, link in enumerate(links):
        place = (*loc, position)
        if issues := list(_check_ends(fabric, link, place)):
            yield from issues
            continue

        pairs = fabric.switches.leaf_links(link.leaf, link.spine)
        if not pairs:
            yield no_link(link.leaf, link.spine, place)

        # Ranges of failures may overlap, but two overrides of one link could contradict each other.
        keys: Sequence[object] = pairs
        if isinstance(link, FailedLink):
            keys = [(link.leaf, link.spine, link.plane)]
        first = min((first_entry.setdefault(key, position) for key in keys), default=position)
        if first != position:
            yield repeated_link(f"{link.leaf}-{link.spine}", first, place)


def _check_ends(fabric: LeafSpine, link: LinkOverride | FailedLink, loc: Loc) -> Iterator[Issue]:
    """Check that an entry's leaves and spines exist."""
    switches = fabric.switches
    ends = (("leaf", link.leaf, switches.leaves), ("spine", link.spine, switches.spines))
    for end, text, among in ends:
        for issue in check_selection(text, among, end, (*loc, end)):
            fix = issue.fix
            if text in switches.cores.labels or (end == "leaf" and text in switches.spines.labels):
                fix = "Name the leaf first. A link to a core switch goes into `failed_core_links`."
            elif issue.code == "unknown-node" and not text.isdigit():
                # The name may be left over from a fabric of another size.
                fix += f" If you resized the fabric, set its `{loc[-2]}=[]` (`[[]]` in a study)."
            yield replace(issue, fix=fix)


def _check_failed_switches(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check that each entry selects spines or core switches."""
    switches = fabric.switches
    kind = "spine or core switch" if isinstance(fabric, FatTree) else "spine"
    for position, text in enumerate(fabric.failed_switches):
        fix = ""
        if fabric.leaf_names().find(text) is not None:
            fix = "For a leaf that is down, leave its hosts out of the workload."
        yield from check_selection(text, switches.above_leaves, kind, (*loc, position), fix)


def _check_failures(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check that no more parallel links are down than there are."""
    if not any(failed.links for failed in fabric.failed_links):  # All links of each pair are down.
        return

    installed = installed_links(fabric)
    for position, failed in enumerate(fabric.failed_links):
        pairs = fabric.switches.leaf_links(failed.leaf, failed.spine)
        existing = min(int(installed[pair]) for pair in pairs)
        if failed.links is not None and failed.links > existing:
            yield Issue(
                code="out-of-range",
                loc=(*loc, position, "links"),
                message=f"{failed.links} links are down between `{failed.leaf}` and "
                f"`{failed.spine}`, where there are {existing}",
                fix=f"Give at most {existing}, or leave `links` out if all are down.",
            )


def _check_fields(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check the fields that exclude or require each other."""
    has_spines = fabric.spines is not None
    has_groups = bool(fabric.spine_groups)
    if has_spines == has_groups:
        yield Issue(
            code="one-of",
            loc=(*loc, "spines"),
            message="give either `spines` or `spine_groups`",
            fix="Keep one of the two fields.",
        )
    if fabric.spines and fabric.link_rate is None:
        yield Issue(
            code="missing-key",
            loc=(*loc, "link_rate"),
            message="`link_rate` is missing",
            fix="Give the rate of one leaf-spine link, for example `link_rate: 400 Gbit/s`.",
        )

    for field in ("link_rate", "parallel_links"):
        is_written = field in fabric.model_fields_set and getattr(fabric, field) is not None
        if is_written and has_groups and not has_spines:
            yield Issue(
                code="one-of",
                loc=(*loc, field),
                message=f"each of the `spine_groups` has its own `{field}`",
                fix=f"Remove this line, and give `{field}` in the groups.",
            )

    if fabric.hosts_per_leaf is not None and fabric.hosts is not None:
        yield Issue(
            code="one-of",
            loc=(*loc, "hosts"),
            message="give either `hosts_per_leaf` or `hosts`",
            fix="Keep one of the two fields.",
        )


def _check_names(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check that names are unique, and that `hosts` lists only leaves."""
    names_by_field = {
        "leaves": fabric.leaf_names(),
        "spines": fabric.spine_names(),
        "hosts": fabric.host_names(),
    }
    for field, names in names_by_field.items():
        for name in names.repeated():
            yield Issue(
                code="name-repeated",
                loc=(*loc, field),
                message=f"two nodes are named `{name}`",
                fix="Give every node a unique name.",
            )

    # `hosts` maps the name of a leaf to the hosts on it.
    for leaf in fabric.hosts or {}:
        if names_by_field["leaves"].find(leaf) is not None:
            continue

        message = f"there is no leaf `{leaf}`"
        fix = names_by_field["leaves"].suggested_fix(leaf, "leaf")
        if names_by_field["spines"].find(leaf) is not None:
            message = f"`{leaf}` is a spine, and a `{fabric.kind}` has hosts only on its leaves"
            fix = (
                "Write the fabric as `kind: graph`: switches and hosts in `nodes`, the hosts again "
                f"in `hosts`, and each cable in `links`, such as `{{a: HOST, b: {leaf}}}`."
            )
        yield Issue(code="unknown-node", loc=(*loc, "hosts", leaf), message=message, fix=fix)
