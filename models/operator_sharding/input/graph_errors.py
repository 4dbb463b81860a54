"""The input errors that are raised while the computation graph is built."""

import difflib
from collections.abc import Collection

from planner.models.base.errors import Issue, PicklableError

Loc = tuple[str | int, ...]
"""The path of a field in the instance, for error messages."""


class GraphError(PicklableError, ValueError):
    """Input errors that leave no graph to plan."""

    def __init__(self, *issues: Issue) -> None:
        super().__init__(issues[0].message)
        self.issues = issues


def graph_error(code: str, loc: Loc, message: str, fix: str) -> GraphError:
    """Return the exception for one error."""
    return GraphError(Issue(code=code, loc=loc, message=message, fix=fix))


def unknown_name(loc: Loc, what: str, name: str, known: Collection[str]) -> GraphError:
    """Return the error for an undefined name, which suggests the most similar known names."""
    similar = difflib.get_close_matches(name, known, n=5, cutoff=0.0)
    closest = ", ".join(f"`{candidate}`" for candidate in similar)
    fix = f"Closest: {closest}." if closest else "List it under `model.inputs`."
    return graph_error("graph-name", loc, f"`{name}` is not a known {what}", fix)
