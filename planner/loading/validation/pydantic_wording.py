"""Translation of pydantic's errors into issues: a stable code, a message and a suggested fix.

`issue_of` selects a handler by the error's type, through the tables `_EXPECTED`, `_BOUNDS` and
`_HANDLERS`. A handler also gets the record type `model` and the whole `data`. From these,
`kinds_at` finds the types (`Kind`) that are allowed at a path: one for each member of a union.
"""

import dataclasses
import re
import typing
from collections.abc import Callable
from typing import Any, Literal

from pydantic import BaseModel

from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, has
from planner.loading.validation.examples import example
from planner.loading.validation.pydantic_errors import FieldFailure
from planner.loading.validation.schema import (
    Kind,
    description_at,
    field_names,
    kinds_at,
)
from planner.loading.validation.synonyms import meant_field
from planner.loading.validation.wording import misplaced_field, missing_key, not_one_of, wrong_type
from planner.loading.words import choices, list_options, quote
from planner.models.base.errors import Issue
from planner.models.base.quantities import dimension_of
from planner.models.base.readable import limit
from planner.models.base.record import NODE_PATTERN, SELECTION_PATTERN

_EXPECTED = {
    **dict.fromkeys(("int_type", "int_parsing", "int_from_float"), "an integer"),
    **dict.fromkeys(("float_type", "float_parsing"), "a number"),
    **dict.fromkeys(("bool_type", "bool_parsing"), "true or false"),
    **dict.fromkeys(("string_type",), "text"),
    **dict.fromkeys(("tuple_type", "list_type", "set_type", "frozen_set_type"), "a list"),
    **dict.fromkeys(("model_type", "model_attributes_type", "dict_type"), "a mapping"),
    **dict.fromkeys(("none_required",), "nothing (null)"),
}
"""What was expected, for each of pydantic's errors about a wrong type."""
_SCALARS = {int: "an integer", float: "a number", str: "text", bool: "true or false"}
_BOUNDS = {
    "greater_than": ("gt", "{value} is not above {bound}", "Give a value above {bound}."),
    "greater_than_equal": ("ge", "{value} is below {bound}", "Give at least {bound}."),
    "less_than": ("lt", "{value} is not below {bound}", "Give a value below {bound}."),
    "less_than_equal": ("le", "{value} is above {bound}", "Give at most {bound}."),
    "multiple_of": ("multiple_of", "{value} is not a multiple of {bound}", "Round the value."),
    "too_short": ("min_length", "{value} is too short", "Give at least {bound} entries."),
    "too_long": ("max_length", "{value} is too long", "Give at most {bound} entries."),
    "string_too_short": ("min_length", "{value} is too short", "Give at least {bound} characters."),
    "string_too_long": ("max_length", "{value} is too long", "Give at most {bound} characters."),
}
"""For each error about a bound: its key in the error's context, the message and the fix."""
_UPPER_BOUND_KEYS = ("lt", "le")
_NUMBER_WITH_UNIT = re.compile(r"[\d.]+ ?[/%a-zA-Z]+")
"""Matches `400 Gbit/s` or `5%`."""
_NAME_PATTERN = r"^[^\s,;]+$"
"""The pattern of a name, such as `host_0`. `NODE_PATTERN` also allows single spaces."""


def issue_of(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    """Return what to tell the user about an error of an instance of `model`."""
    issue = _issue_by_error_type(failure, model, data)

    value = at(data, failure.path)
    is_mismatch = issue.code in ("wrong-type", "quantity-dimension")
    has_unit = isinstance(value, str) and _NUMBER_WITH_UNIT.fullmatch(value)
    if not (is_mismatch and has_unit):
        return issue

    # A value with an unsuitable unit shows that the user takes the field for another quantity.
    description = description_at(model, failure.path, data)
    if not description:
        return issue
    meaning = " ".join(description.split()).rstrip(".")
    return dataclasses.replace(issue, message=f"{issue.message}. The field means: {meaning}")


def _issue_by_error_type(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    if "fix" in failure.context:  # Our own validators word their errors themselves.
        message, fix = str(failure.context["message"]), str(failure.context["fix"])
        return Issue(code=failure.type, loc=failure.path, message=message, fix=fix)
    if failure.type in _EXPECTED:
        return _wrong_type(failure, model, data)
    if failure.type in _BOUNDS:
        return _out_of_range(failure, data)
    return _HANDLERS.get(failure.type, _invalid)(failure, model, data)


def _offending_value(failure: FieldFailure, data: object) -> Any:
    """Return the key or the value that a failure is about."""
    return failure.path[-1] if failure.at_key else at(data, failure.path)


def _wrong_type(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    # pydantic names one type. If the field is a union, the message lists the other members too.
    kinds = () if failure.at_key else kinds_at(model, failure.path, data)
    phrases = [_EXPECTED[failure.type], *filter(None, map(_type_in_words, kinds))]
    expected = " or ".join(dict.fromkeys(phrases))

    # A number or a text needs no example.
    containers = [kind for kind in kinds if _type_in_words(kind) in ("a mapping", "a list")]
    sample = example(containers) if containers else ""
    return wrong_type(failure.path, _offending_value(failure, data), expected, sample)


def _type_in_words(kind: Kind) -> str | None:
    """Return what a kind is called in the message on a wrong type."""
    if kind.model is not None or kind.is_mapping:
        return "a mapping"
    if kind.is_list:
        return "a list"
    return _SCALARS.get(kind.type)


def _out_of_range(failure: FieldFailure, data: object) -> Issue:
    key, message, fix = _BOUNDS[failure.type]
    value = _offending_value(failure, data)
    bound = _bound_as_written(failure.context.get(key, ""), value, upper=key in _UPPER_BOUND_KEYS)
    return Issue(
        code="out-of-range",
        loc=failure.path,
        message=message.format(value=quote(value), bound=bound),
        fix=fix.format(bound=bound),
    )


def _bound_as_written(bound: Any, value: object, *, upper: bool) -> Any:
    """Return a bound as the user would write it: with a unit if `value` has one, unless it is 0."""
    dimension = dimension_of(value) if bound and isinstance(value, str) else None
    if dimension is not None:
        # `limit` formats the bound as a quantity, and `upper` says that it is a maximum.
        return limit(bound, dimension, upper=upper)
    return int(bound) if isinstance(bound, float) and bound.is_integer() else bound


def _unknown_key(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = str(failure.path[-1])
    parent = failure.path[:-1]
    fields = field_names(kinds_at(model, parent, data))

    # The key can only mean a field that the user has not given. The loader fills in two fields at
    # the top of the file, so these remain candidates although the data has them.
    candidates = [name for name in fields if not has(at(data, parent), name)]
    if not parent:
        candidates += [name for name in ("schema_version", "name") if name in fields]

    meant = misplaced_field(model, failure.path, data) or meant_field(failure.path, candidates)
    return Issue(
        code="unknown-key",
        loc=failure.path,
        message=f"there is no field {quote(key)} here",
        fix=f"Did you mean `{meant}`?" if meant else list_options(fields, "fields"),
    )


def _missing(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    if description := description_at(model, failure.path, data):
        return missing_key(failure.path, data, description.split("\n")[0])
    return missing_key(failure.path, data)


def _not_one_of(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    options = _literals(model, failure.path, data)
    if not options:
        options = _quoted_words(failure, "expected")
    return not_one_of(failure.path, at(data, failure.path), options)


def _unknown_tag(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    """Word an invalid tag of a union, such as `kind: ring` in a topology."""
    tag_key = _tag_key(failure)
    tags = _quoted_words(failure, "expected_tags")
    if not has(at(data, failure.path), tag_key):
        return not_one_of(failure.path, at(data, failure.path), tags)

    path = (*failure.path, tag_key)
    issue = not_one_of(path, at(data, path), tags)

    # A member may have further choices in a field that is named like a tag, as in
    # `{kind: family, family: torus}`. The user may mean one of those, so the fix lists them.
    for kind in kinds_at(model, failure.path, data):
        for name in kind.fields.keys() & tags:
            if options := _literals(model, (*failure.path, name), data):
                fix = f"{issue.fix} In `{example([kind])}`, `{name}` is one of {choices(options)}."
                issue = dataclasses.replace(issue, fix=fix)
    return issue


def _tag_key(failure: FieldFailure) -> str:
    """Return the key whose value selects the member of a union, usually `kind`."""
    return str(failure.context.get("discriminator", "")).strip("'")


def _quoted_words(failure: FieldFailure, context_key: str) -> list[str]:
    """Return the options that pydantic lists in a text such as `'a', 'b' or 'c'`."""
    return re.findall(r"'([^']*)'", str(failure.context.get(context_key, "")))


def _missing_tag(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = _tag_key(failure)
    options = _literals(model, (*failure.path, key), data)
    what = f"one of {choices(options)}." if options else ""
    return missing_key((*failure.path, key), data, what)


def _pattern_mismatch(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    value = _offending_value(failure, data)
    pattern = str(failure.context.get("pattern", ""))
    if pattern == _NAME_PATTERN:
        message = f"the name {quote(value)} contains a space, a comma or a semicolon"
        fix = "Write the name without them, for example with `_` instead."
    elif pattern in (NODE_PATTERN, SELECTION_PATTERN):
        message = f"the name {quote(value)} contains a comma, a semicolon or stray white space"
        fix = "Write words with single spaces or `_` between them."
    else:
        message = f"{quote(value)} has the wrong format"
        fix = f"Write text that matches the pattern `{pattern}`."
    return Issue(code="text-pattern", loc=failure.path, message=message, fix=fix)


def _not_finite(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    message = "the number is NaN, infinite or too large"
    return Issue(code="not-finite", loc=failure.path, message=message, fix="Write a finite number.")


def _invalid(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    message = failure.message.removeprefix("Value error, ").removeprefix("Assertion failed, ")
    return Issue(
        code="invalid-value",
        loc=failure.path,
        message=f"{quote(at(data, failure.path))} is refused: {message.rstrip('.')}",
        fix="Change the value.",
    )


def _literals(model: type[BaseModel], path: Path, data: object) -> list[str]:
    """Return the values that the literal fields at `path` allow, over all kinds around it."""
    options: list[str] = []
    for kind in kinds_at(model, path[:-1], data):
        for child in kind.child(path[-1]):
            if typing.get_origin(child.type) is Literal:
                options += [str(option) for option in typing.get_args(child.type)]
    return list(dict.fromkeys(options))


_Wording = Callable[[FieldFailure, type[BaseModel], object], Issue]
_HANDLERS: dict[str, _Wording] = {
    "extra_forbidden": _unknown_key,
    "missing": _missing,
    "literal_error": _not_one_of,
    "enum": _not_one_of,
    "union_tag_invalid": _unknown_tag,
    "union_tag_not_found": _missing_tag,
    "string_pattern_mismatch": _pattern_mismatch,
    "finite_number": _not_finite,
}
