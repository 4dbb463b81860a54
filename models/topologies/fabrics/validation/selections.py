"""Validation of the names, ranges and patterns that select switches or hosts."""

from collections.abc import Iterator
from dataclasses import replace

from pydantic_core import PydanticCustomError

from planner.models.base.errors import Issue
from planner.models.base.field_errors import fix_of
from planner.models.descriptions.selection import Selection
from planner.models.topologies.fabrics.validation.links import Loc
from planner.models.topologies.naming import Naming, unknown_node


def check_selection(
    text: str, among: Selection, kind: str, loc: Loc, fix: str = ""
) -> Iterator[Issue]:
    """Yield an issue unless the text, and each name of its ranges, selects a node of this kind.

    A `fix` for an unknown name replaces the suggestion of a similar one.
    """
    try:
        unknown = among.first_unknown(text)
    except PydanticCustomError as error:
        yield Issue(code=error.type, loc=loc, message=error.message(), fix=fix_of(error))
        return

    if unknown is not None:
        names = among.labels if isinstance(among.labels, Naming) else Naming(among.labels, kind)
        if unknown.isdigit():  # It is like no name, but may be a node's number.
            fix = fix or names.suggested_fix(unknown, kind)
        issue = unknown_node(loc, unknown, kind, names)
        yield replace(issue, fix=fix) if fix else issue


def no_link(one: str, other: str, loc: Loc) -> Issue:
    """Return the error for two selections of switches between which there is no link."""
    message = f"no link joins `{one}` and `{other}`"
    fix = "Name two switches that are cabled to each other, or remove the entry."
    return Issue(code="unknown-link", loc=loc, message=message, fix=fix)
