"""Translation of pydantic's errors into issues: a stable code, a message and a suggested fix.

`word` selects a handler by pydantic's error type, through the tables `_EXPECTED`, `_BOUNDS` and
`_HANDLERS`. A handler gets the failure, the record type `model` and the whole `data`, from which it
looks up the offending value and the types (`Kind`) that are allowed in its place.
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
    offered_names,
)
from planner.loading.validation.synonyms import meant_field
from planner.loading.words import choices, nearest, quote, show, suggest
from planner.models.base.errors import Issue
from planner.models.base.quantities import dimension_of
from planner.models.base.readable import limit
from planner.models.base.record import NODE_PATTERN

INPUT_ERRORS = {
    "unknown-key": (
        "There is no such field.",
        "`leafs: 4`",
        "Use the field that the message suggests.",
    ),
    "wrong-type": (
        "The value has the wrong type: a string, a number, a list or a mapping.",
        "`leaves: many`",
        "Use the type that the message names; quote names such as `1.5` or `true`.",
    ),
    "not-one-of": (
        "The value is not one of the allowed choices.",
        "`splitting: half`",
        "Use one of the listed values.",
    ),
    "text-pattern": (
        "A string has the wrong format, or a name contains spaces, commas or semicolons.",
        '`from: "host 0"`',
        "Write the name without them.",
    ),
    "invalid-value": (
        "The value fails a check specific to this field.",
        "depends on the problem",
        "See the message.",
    ),
}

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
_UNQUOTED = {"an integer": r"-?\d+", "a number": r"-?\d+(\.\d+)?"}
"""Patterns of texts that would have the expected type without their quotes."""
_NUMBER_WITH_UNIT = re.compile(r"[\d.]+ ?[/%a-zA-Z]+")
_NAME_PATTERN = r"^[^\s,;]+$"


def word(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    """Return what to tell the user about an error of an instance of `model`."""
    issue = _issue(failure, model, data)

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


def _issue(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    if "fix" in failure.context:  # Our own validators word their errors themselves.
        message, fix = str(failure.context["message"]), str(failure.context["fix"])
        return Issue(code=failure.type, loc=failure.path, message=message, fix=fix)
    if failure.type in _EXPECTED:
        return _wrong_type(failure, model, data)
    if failure.type in _BOUNDS:
        return _out_of_range(failure, data)
    return _HANDLERS.get(failure.type, _invalid)(failure, model, data)


def missing_key(path: Path, data: object, what: str = "") -> Issue:
    """Return the issue of a required key that is absent; `what` describes its value."""
    key = str(path[-1])
    parent = at(data, path[:-1])
    siblings = parent if isinstance(parent, dict) else ()
    misspelling = next((other for other in siblings if meant_field((other,), [key])), None)

    if misspelling:
        fix = f"Is `{misspelling}` a misspelling of it?"
    elif what:
        fix = f"Add `{key}`: {what}"
    else:
        fix = f"Add `{key}`."
    return Issue(code="missing-key", loc=path, message=f"`{key}` is missing", fix=fix)


def wrong_type(path: Path, value: object, expected: str, sample: str = "") -> Issue:
    """Return the issue of a value that is not of the type `expected`; `sample` is a valid one."""
    is_scalar = value is not None and not isinstance(value, list | dict)
    number_pattern = _UNQUOTED.get(expected)
    if expected == "text" and is_scalar:
        fix = "Put the value in quotes."
    elif number_pattern and isinstance(value, str) and re.fullmatch(number_pattern, value):
        fix = "Write the number without quotes."
    elif sample:
        fix = f"Write {expected}, as in `{sample}`."
    else:
        fix = f"Write {expected}."

    message = f"{expected} is expected here, not {show(value)}"
    return Issue(code="wrong-type", loc=path, message=message, fix=fix)


def not_one_of(path: Path, value: object, options: list[str]) -> Issue:
    """Return the issue of a value outside a short list of options."""
    if isinstance(value, str) and value in options and value.isdecimal():
        # The options are integers, listed here as text, and the user has put one in quotes.
        return wrong_type(path, value, "an integer")

    meant = nearest(value, options) if isinstance(value, str) else None
    fix = f"Did you mean `{meant}`?" if meant else "Choose one of them."
    message = f"{quote(value)} is not one of {choices(options)}"
    return Issue(code="not-one-of", loc=path, message=message, fix=fix)


def _offending_value(failure: FieldFailure, data: object) -> Any:
    """Return the key or the value that a failure is about."""
    return failure.path[-1] if failure.at_key else at(data, failure.path)


def _wrong_type(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    # pydantic names one type. If the field is a union, the message lists the other members too.
    kinds = () if failure.at_key else kinds_at(model, failure.path, data)
    phrases = [_EXPECTED[failure.type], *filter(None, map(_phrase, kinds))]
    expected = " or ".join(dict.fromkeys(phrases))

    # A number or a text needs no example.
    containers = [kind for kind in kinds if _phrase(kind) in ("a mapping", "a list")]
    sample = example(containers) if containers else ""
    return wrong_type(failure.path, _offending_value(failure, data), expected, sample)


def _phrase(kind: Kind) -> str | None:
    """Return what a kind is called in the message on a wrong type."""
    if kind.model is not None or kind.is_mapping:
        return "a mapping"
    if kind.is_list:
        return "a list"
    return _SCALARS.get(kind.type)


def _out_of_range(failure: FieldFailure, data: object) -> Issue:
    key, message, fix = _BOUNDS[failure.type]
    value = _offending_value(failure, data)
    bound = _bound(failure.context.get(key, ""), value, upper=key in _UPPER_BOUND_KEYS)
    return Issue(
        code="out-of-range",
        loc=failure.path,
        message=message.format(value=quote(value), bound=bound),
        fix=fix.format(bound=bound),
    )


def _bound(bound: Any, value: object, *, upper: bool) -> Any:
    """Return a bound as the user would write it: with a unit if `value` has one, unless it is 0."""
    dimension = dimension_of(value) if bound and isinstance(value, str) else None
    if dimension is not None:
        return limit(bound, dimension, upper=upper)
    return int(bound) if isinstance(bound, float) and bound.is_integer() else bound


def _unknown_key(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = str(failure.path[-1])
    parent = failure.path[:-1]
    fields = offered_names(kinds_at(model, parent, data))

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
        fix=f"Did you mean `{meant}`?" if meant else suggest("", fields, "fields"),
    )


def misplaced_field(model: type[BaseModel], path: Path, data: object) -> str:
    """Return the field of another top-level section that has the name of an unknown key, or "".

    For example, `job.tensor` gives `search.tensor`.
    """
    key = str(path[-1])
    if len(path) != 2:
        return ""  # Only a key directly inside a section can be in the wrong section.

    # A key that resembles a field of its own section, as `node` does `nodes`, is rather a typo.
    siblings = field_names(kinds_at(model, path[:-1], data))
    if any(key in name or key == f"{name}s" for name in siblings):
        return ""

    given_first = sorted(Kind(model).fields, key=lambda section: not has(data, section))
    for section in given_first:
        if key in offered_names(kinds_at(model, (section,), data)):
            return f"{section}.{key}"
    return ""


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


def _pattern(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    value = _offending_value(failure, data)
    pattern = str(failure.context.get("pattern", ""))
    if pattern == _NAME_PATTERN:
        message = f"the name {quote(value)} contains a space, a comma or a semicolon"
        fix = "Write the name without them, for example with `_` instead."
    elif pattern == NODE_PATTERN:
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
    "string_pattern_mismatch": _pattern,
    "finite_number": _not_finite,
}
