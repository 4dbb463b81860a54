"""Validation of the links of any topology: rates too far apart, and links listed twice."""

from collections.abc import Hashable, Iterable, Iterator

from pydantic import BaseModel

from planner.models.base.errors import Issue

INPUT_ERRORS = {
    "link-repeated": (
        "A link is listed twice in `failed_links` or `link_overrides`.",
        "`{leaf: leaf0, spine: spine0}` twice",
        "Keep one entry for each link.",
    ),
}

MOST_APART = 1e9
"""Largest ratio of two rates in one topology: from 1 kbit/s to 1 Tbit/s."""

Loc = tuple[str | int, ...]


def check_rates(topology: BaseModel, loc: Loc) -> Iterator[Issue]:
    """Yield an issue where the slowest and the fastest rate below `topology` are too far apart.

    Such a file has a wrong unit somewhere, and its plan would be lost in rounding errors.
    """
    rates = sorted(_rates(topology, loc), key=lambda found: found[1])
    if len(rates) < 2:
        return

    slowest_loc, slowest = rates[0]
    fastest_loc, fastest = rates[-1]
    if fastest > MOST_APART * slowest:
        steps = (f"[{step}]" if isinstance(step, int) else f".{step}" for step in fastest_loc)
        path = "".join(steps).removeprefix(".")
        yield Issue(
            code="rates-apart",
            loc=slowest_loc,
            message=(
                f"this rate is {fastest / slowest:.3g} times slower than `{path}`; the largest "
                f"supported ratio is {MOST_APART:g}"
            ),
            fix="Check the units of both; leave out links that carry nothing.",
        )


def _rates(value: object, loc: Loc) -> Iterator[tuple[Loc, float]]:
    """Yield every rate with its place, by the names of the fields."""
    if isinstance(value, BaseModel):
        for name, field in type(value).model_fields.items():
            item = getattr(value, name)
            at = (*loc, field.alias or name)
            if isinstance(item, float) and name.endswith("rate"):
                yield at, item
            elif name == "host_rates":
                yield from (((*at, host), rate) for host, rate in item.items())
            elif isinstance(item, tuple):
                yield from _rates(item, at)
    elif isinstance(value, Iterable) and not isinstance(value, str):
        for position, item in enumerate(value):
            yield from _rates(item, (*loc, position))


def check_repeats(links: Iterable[tuple[Hashable, str]], loc: Loc) -> Iterator[Issue]:
    """Yield an issue for each entry of the list at `loc` that names a link of an earlier entry.

    `links` gives for each entry a key that identifies its link, and the link's name.
    """
    seen: dict[Hashable, int] = {}
    for position, (link, name) in enumerate(links):
        first = seen.setdefault(link, position)
        if first != position:
            yield repeated_link(name, first, (*loc, position))


def repeated_link(name: str, first: int, loc: Loc) -> Issue:
    """Return the error for the entry at `loc`, whose link is also that of the entry `first`."""
    message = f"the link `{name}` is already listed in entry {first} (counted from 0)"
    fix = "Keep one entry for each link."
    return Issue(code="link-repeated", loc=loc, message=message, fix=fix)
