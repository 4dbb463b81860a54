"""Validation of a leaf-spine fabric."""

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
    groups = {"leaf": fabric.leaf_names(), "spine": fabric.spine_names()}
    for position, link in enumerate(links):
        for end, names in groups.items():
            if names.find(name := getattr(link, end)) is None:
                clear = f" If you resized the fabric, set its `{loc[-1]}=[]` (`[[]]` in --vary)."
                yield Issue(
                    code="unknown-node",
                    loc=(*loc, position, end),
                    message=f"there is no {end} `{name}`",
                    fix=names.suggested_fix(name, end) + ("" if str(name).isdigit() else clear),
                )
    named = (
        ((link.leaf, link.spine, getattr(link, "plane", None)), f"{link.leaf}-{link.spine}")
        for link in links
    )
    yield from check_repeats(named, loc)


def _check_failures(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    """Check that no more parallel links are down than there are."""
    spines = fabric.spine_names()
    own = {(link.leaf, link.spine): link.parallel_links for link in fabric.link_overrides}
    ends = list(itertools.accumulate(group.count for group in fabric.spine_groups))
    for position, failed in enumerate(fabric.failed_links):
        spine = spines.find(failed.spine)
        if failed.links is None or spine is None:
            continue
        there = own.get((failed.leaf, failed.spine)) or (
            fabric.spine_groups[bisect.bisect(ends, spine)].parallel_links
            if ends
            else fabric.parallel_links
        )
        if failed.links > there:
            yield Issue(
                code="out-of-range",
                loc=(*loc, position, "links"),
                message=f"{failed.links} links are down between `{failed.leaf}` and "
                f"`{failed.spine}`, where there are {there}",
                fix=f"Give at most {there}, or leave `links` out if all are down.",
            )


def _check_fields(fabric: LeafSpine, loc: Loc) -> Iterator[Issue]:
    if (fabric.spines is None) == (not fabric.spine_groups):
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
    given = fabric.model_fields_set if fabric.spine_groups and fabric.spines is None else set[str]()
    for field in ("link_rate", "parallel_links"):
        if field in given and getattr(fabric, field) is not None:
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
    groups = {
        "leaves": fabric.leaf_names(),
        "spines": fabric.spine_names(),
        "hosts": fabric.host_names(),
    }
    for field, names in groups.items():
        for name in names.repeated():
            yield Issue(
                code="name-repeated",
                loc=(*loc, field),
                message=f"two nodes are named `{name}`",
                fix="Give every node a unique name.",
            )
    for leaf in fabric.hosts or {}:
        if groups["leaves"].find(leaf) is not None:
            continue
        message, fix = f"there is no leaf `{leaf}`", groups["leaves"].suggested_fix(leaf, "leaf")
        if groups["spines"].find(leaf) is not None:
            message = f"`{leaf}` is a spine, and a `{fabric.kind}` has hosts only on its leaves"
            fix = (
                "Write the fabric as `kind: graph`: switches and hosts in `nodes`, the hosts again "
                f"in `hosts`, and each cable in `links`, such as `{{a: HOST, b: {leaf}}}`."
            )
        yield Issue(code="unknown-node", loc=(*loc, "hosts", leaf), message=message, fix=fix)
