"""Validation errors that several checks raise: an unsupported field, a limit, or a repeated name.

Each error has a code, a location in the instance, a message and a suggested fix.
"""

from collections.abc import Hashable, Iterable, Iterator

from planner.models.base.errors import Issue
from planner.models.heterogeneous_training.input.fields import Fields

MAX_LAYERS = 512
Location = tuple[str | int, ...]


def issue(code: str, loc: Location, message: str, fix: str) -> Issue:
    """Return a validation error at a location in the instance."""
    return Issue(code=code, loc=loc, message=message, fix=fix)


def unused(given: Fields, names: Iterable[str], beside: str) -> Iterator[Issue]:
    """Yield an error for each of these fields that is set, since `beside` excludes it."""
    for name in names:
        if getattr(given, name) != Fields.model_fields[name].default:
            yield unsupported((name,), beside)


def unsupported(loc: Location, beside: str) -> Issue:
    """Return the error that the field at `loc` cannot be combined with `beside`."""
    return issue(
        "choice-unsupported", loc, f"this cannot be combined with `{beside}`", "Remove it."
    )


def at_most(loc: Location, count: int, limit: int, what: str) -> Iterator[Issue]:
    """Yield an error if `count` exceeds `limit`; `what` is the plural of the thing counted."""
    if count > limit:
        yield issue(
            "training-too-large", loc, f"there are {count:,} {what}", f"Give at most {limit:,}."
        )


def repeated(loc: Location, names: Iterable[Hashable]) -> Iterator[Issue]:
    """Yield an error for each name that has appeared before in the list at `loc`."""
    seen = set()
    for index, name in enumerate(names):
        if name in seen:
            yield issue("name-repeated", (*loc, index), f"`{name}` appears twice", "Give it once.")
        seen.add(name)
