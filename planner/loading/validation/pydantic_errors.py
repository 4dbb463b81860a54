"""Reduction of pydantic's error list to one entry per mistake, at the path that the user wrote.

For a value of a union type, pydantic reports the errors of every member that it tried, and inserts
each member's label into the path: `("topology", "leaf_spine", "leaves")` for `topology.leaves`.
`collect` removes the labels, and keeps only the errors of the member that is closest to the data.
"""

import functools
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pydantic import BaseModel, ValidationError

from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, has, inside
from planner.loading.limits import MAX_FINDINGS
from planner.loading.validation.schema import Kind, kinds_matching
from planner.loading.validation.synonyms import meant_field

_MAX_RAW_ERRORS = 10 * MAX_FINDINGS
"""The most errors that are read. Fewer are shown, as many are dropped."""
_KEY_MARKER = "[key]"
"""The last step of pydantic's location if a mapping's key is invalid, rather than its value."""


class Branch(NamedTuple):
    """The member of a union that pydantic was trying when it found an error."""

    union_path: Path
    label: str


@dataclass(frozen=True, slots=True)
class FieldFailure:
    """One thing that is wrong, in pydantic's terms but at the user's own path."""

    type: str
    """The code that pydantic gives the error, such as `missing` or `extra_forbidden`."""
    path: Path
    message: str
    context: Mapping[str, Any] = field(default_factory=dict)
    at_key: bool = False
    """Whether the key is wrong rather than its value."""
    branches: tuple[Branch, ...] = ()
    """One entry for each union along the path, the outermost first."""


def collect(error: ValidationError, model: type[BaseModel], data: object) -> list[FieldFailure]:
    """Return the failures of validating `data` as a `model`, for one member of each union."""
    entries = error.errors(include_url=False, include_input=False)[:_MAX_RAW_ERRORS]
    failures = [_failure_of(entry, model, data) for entry in entries]

    # Unions may be nested, so members are chosen from the outside in.
    depth = 0
    while any(len(failure.branches) > depth for failure in failures):
        failures = _keep_closest_members(failures, depth)
        depth += 1
    return failures


def _failure_of(entry: Any, model: type[BaseModel], data: object) -> FieldFailure:
    """Convert an entry of pydantic's list, splitting its `loc` into a path and union branches.

    The location is followed through the types and the data, to tell labels from keys. A `Kind` is
    one type that a value may have, and its `labels` are pydantic's names for it in a union.
    """
    loc: tuple[str | int, ...] = entry["loc"]
    kinds: Sequence[Kind] = (Kind(model),)  # The candidate types of `value`.
    value: Any = data
    path: Path = ()
    branches: list[Branch] = []

    for position, step in enumerate(loc):
        is_union = len(kinds) > 1
        labelled_members = [kind for kind in kinds if step in kind.labels] if is_union else []
        is_missing_key = entry["type"] == "missing" and position == len(loc) - 1
        if labelled_members:
            kinds = labelled_members
            branches.append(Branch(path, str(step)))
        elif has(value, step) or is_missing_key:
            # The step is a key or position.
            kinds = [child for kind in kinds_matching(kinds, value) for child in kind.child(step)]
            path = (*path, step)
            value = inside(value, step)
        elif step != _KEY_MARKER:
            # The data has no such key, so this is a label that pydantic made up, such as `int`.
            branches.append(Branch(path, str(step)))

    return FieldFailure(
        type=entry["type"],
        path=path,
        message=entry["msg"],
        context=entry.get("ctx") or {},
        at_key=loc[-1:] == (_KEY_MARKER,) or entry["type"] == "extra_forbidden",
        branches=tuple(branches),
    )


def _keep_closest_members(failures: list[FieldFailure], depth: int) -> list[FieldFailure]:
    """Drop the failures of all but the closest member, in every union at one depth of nesting."""
    # The failures by the path of their union, and then by the label of their member.
    unions: dict[Path, dict[str, list[FieldFailure]]] = defaultdict(lambda: defaultdict(list))
    for failure in failures:
        if len(failure.branches) > depth:
            branch = failure.branches[depth]
            unions[branch.union_path][branch.label].append(failure)

    kept_ids: set[int] = set()
    for union_path, members in unions.items():
        closest = min(members.values(), key=functools.partial(_distance, union_path))
        kept_ids.update(map(id, closest))

    return [
        failure for failure in failures if len(failure.branches) <= depth or id(failure) in kept_ids
    ]


def _distance(union_path: Path, failures: list[FieldFailure]) -> tuple[bool, int]:
    """Return the sort key of a union's member, given its failures.

    Members that refuse the type of the whole value come last. Otherwise fewer failures are better.
    """
    # pydantic's codes for a wrong type are like `list_type` and `int_parsing`.
    refuses_type = any(
        failure.path == union_path and failure.type.endswith(("_type", "_parsing"))
        for failure in failures
    )
    return refuses_type, len(failures)


def without_follow_ups(failures: list[FieldFailure], data: object) -> list[FieldFailure]:
    """Return the failures without those that are only a consequence of another."""
    unknown_keys: dict[Path, list[str]] = defaultdict(list)  # By the path of their mapping.
    for failure in failures:
        if failure.type == "extra_forbidden" and isinstance(at(data, failure.path[:-1]), dict):
            unknown_keys[failure.path[:-1]].append(str(failure.path[-1]))
    return [failure for failure in failures if not _is_follow_up(failure, unknown_keys, data)]


def _is_follow_up(
    failure: FieldFailure, unknown_keys: Mapping[Path, list[str]], data: object
) -> bool:
    # A missing field is a follow-up if an unknown key beside it is a typo or a synonym of it.
    if failure.type == "missing":
        parent = failure.path[:-1]
        name = str(failure.path[-1])
        return any(meant_field((*parent, key), [name]) for key in unknown_keys.get(parent, ()))

    # pydantic does not count invalid entries, so it may call a list too short that is long enough.
    if failure.type == "too_short":
        value = at(data, failure.path)
        return isinstance(value, list) and len(value) >= failure.context.get("min_length", 0)
    return False
