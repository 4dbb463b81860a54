"""Validation of a leaf-spine fabric's input: names, links, and fields that exclude each other.

The spines are given either as `spines`, which are all alike, or as `spine_groups`, which each have
a `count` of spines and their own links. A `loc` is the path of a field in the input, and
`names.find` returns the index of a node, or `None` if there is no such node.
"""

import bisect
import itertools
from collections.abc import Iterator, Sequence

from planner.models.base.errors import Issue
from planner.models.topologies.fabrics.leaf_spine import FailedLink, LeafSpine, LinkOverride
from planner.models.topologies.fabrics.validation.links import Loc, check_rates, check_repeats


def check_fabric(fabric: LeafSpine) -> Iterator[Issue]:
    """Yield references to nodes that do not exist, and fields that exclude each other."""
    loc: Loc = ("topology",)
    yield from check_rates(fabric, loc)
    yield from _check_fields(fabric, loc)
    yield from _check_names(fabric, loc)
    for field in ("link_overrides", "failed_links"):
        yield from _check_links(fabric, getattr(fabric, field), (*loc, field))
    yield from _check_failures(fabric, (*loc, "failed_links"))


def _check_links(
    fabric: LeafSpine, links: Sequence[LinkOverride | FailedLink], loc: Loc
) -> Iterator[Issue]:
    """Check that each entry names an existing leaf and spine, and that none is repeated."""
    names_by_end = {"leaf": fabric.leaf_names(), "spine": fabric.spine_names()}
    for position, link in enumerate(links):
        for end, names in names_by_end.items():
            name = getattr(link, end)
            if names.find(name) is not None:
                continue

            fix = names.suggested_fix(name, end)
            # Unless it is a bare number, the name may be left over from a fabric of another size.
            if not str(name).isdigit():
                fix += f" If you resized the fabric, set its `{loc[-1]}=[]` (`[[]]` in a study)."
            for place, real_name in getattr(fabric, "switch_names", {}).items():
                if end == "spine" and real_name == name and place.startswith("pod"):
                    fix = f"Write `{place.partition('/')[2]}`, its position in the pod."
            message = f"there is no {end} `{name}`"
            yield Issue(code="unknown-node", loc=(*loc, position, end), message=message, fix=fix)

    # Each entry becomes a key that identifies its link, and a name for the message. Only a failed
    # link can name a plane, which is one of several parallel copies of the fabric.
    identified = (
        ((link.leaf, link.spine, getattr(link, "plane", None)), f"{link.leaf}-{link.spine}")
        for link in links
    )
    yield from check_repeats(identified, loc)


def _check_failures(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check that no more parallel links are down than there are."""
    spines = fabric.spine_names()
    overridden = {(link.leaf, link.spine): link.parallel_links for link in fabric.link_overrides}
    group_ends = list(itertools.accumulate(group.count for group in fabric.spine_groups))

    for position, failed in enumerate(fabric.failed_links):
        spine = spines.find(failed.spine)
        # `links=None` means that all links are down. `_check_links` reports an unknown spine.
        if failed.links is None or spine is None:
            continue

        regular = fabric.parallel_links
        if fabric.spine_groups:
            group_of_spine = bisect.bisect(group_ends, spine)  # Groups hold consecutive spines.
            regular = fabric.spine_groups[group_of_spine].parallel_links
        existing = overridden.get((failed.leaf, failed.spine)) or regular

        if failed.links > existing:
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
