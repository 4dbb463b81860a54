"""Words each validation error for the user: a stable code, what is wrong, how to fix it."""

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
_UNQUOTED = {"an integer": r"-?\d+", "a number": r"-?\d+(\.\d+)?"}
"""Texts that only have to lose their quotes."""
_NUMBER_WITH_UNIT = re.compile(r"[\d.]+ ?[/%a-zA-Z]+")
_NAME_PATTERN = r"^[^\s,;]+$"


def word(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    """Return what to tell the user about an error of an instance of `model`."""
    issue = _issue(failure, model, data)
    value = at(data, failure.path)
    is_mismatch = issue.code in ("wrong-type", "quantity-dimension")
    has_unit = isinstance(value, str) and _NUMBER_WITH_UNIT.fullmatch(value)
    if is_mismatch and has_unit and (meaning := description_at(model, failure.path, data)):
        # The user means another quantity, and dropping the unit would change the question.
        meaning = " ".join(meaning.split()).rstrip(".")
        return dataclasses.replace(issue, message=f"{issue.message}. The field means: {meaning}")
    return issue


def _issue(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    if "fix" in failure.context:
        message, fix = str(failure.context["message"]), str(failure.context["fix"])
        return Issue(code=failure.type, loc=failure.path, message=message, fix=fix)
    if failure.type in _EXPECTED:
        return _wrong_type(failure, model, data)
    if failure.type in _BOUNDS:
        return _out_of_range(failure, data)
    return _WORDS.get(failure.type, _invalid)(failure, model, data)


def missing_key(path: Path, data: object, what: str = "") -> Issue:
    """Return the issue of a key that has to be there; `what` describes it."""
    key = str(path[-1])
    around = at(data, path[:-1])
    written = around if isinstance(around, dict) else ()
    meant = next((other for other in written if meant_field((other,), [key])), None)
    fix = (
        f"Is `{meant}` a misspelling of it?"
        if meant
        else f"Add `{key}`{what and ': '}{what or '.'}"
    )
    return Issue(code="missing-key", loc=path, message=f"`{key}` is missing", fix=fix)


def wrong_type(path: Path, value: object, expected: str, sample: str = "") -> Issue:
    """Return the issue of a value of another type than `expected`, such as `sample`."""
    fix = f"Write {expected}, as in `{sample}`." if sample else f"Write {expected}."
    if expected == "text" and value is not None and not isinstance(value, list | dict):
        fix = "Put the value in quotes."
    elif isinstance(value, str) and re.fullmatch(_UNQUOTED.get(expected, "$"), value):
        fix = "Write the number without quotes."
    message = f"{expected} is expected here, not {show(value)}"
    return Issue(code="wrong-type", loc=path, message=message, fix=fix)


def not_one_of(path: Path, value: object, options: list[str]) -> Issue:
    """Return the issue of a value outside a short list of options."""
    if isinstance(value, str) and value in options and value.isdecimal():
        return wrong_type(path, value, "an integer")
    meant = nearest(value, options) if isinstance(value, str) else None
    fix = f"Did you mean `{meant}`?" if meant else "Choose one of them."
    message = f"{quote(value)} is not one of {choices(options)}"
    return Issue(code="not-one-of", loc=path, message=message, fix=fix)


def _wrong_type(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    value = failure.path[-1] if failure.at_key else at(data, failure.path)
    kinds = () if failure.at_key else kinds_at(model, failure.path, data)
    expected = dict.fromkeys([_EXPECTED[failure.type], *filter(None, map(_phrase, kinds))])
    # A number or a text needs no example.
    shapes = [kind for kind in kinds if _phrase(kind) in ("a mapping", "a list")]
    return wrong_type(failure.path, value, " or ".join(expected), example(shapes) if shapes else "")


def _phrase(kind: Kind) -> str | None:
    """Return what a kind is called in the message on a wrong type."""
    if kind.model is not None or kind.is_mapping:
        return "a mapping"
    if kind.is_list:
        return "a list"
    return _SCALARS.get(kind.type)


def _out_of_range(failure: FieldFailure, data: object) -> Issue:
    key, message, fix = _BOUNDS[failure.type]
    value = failure.path[-1] if failure.at_key else at(data, failure.path)
    bound = _bound(failure.context.get(key, ""), value, upper=key.startswith("l"))
    return Issue(
        code="out-of-range",
        loc=failure.path,
        message=message.format(value=quote(value), bound=bound),
        fix=fix.format(bound=bound),
    )


def _bound(bound: Any, value: object, *, upper: bool) -> Any:
    """Return a bound as the user would write it: that of a quantity in a natural unit."""
    dimension = dimension_of(value) if bound and isinstance(value, str) else None
    if dimension is not None:
        return limit(bound, dimension, upper=upper)
    return int(bound) if isinstance(bound, float) and bound.is_integer() else bound


def _unknown_key(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = str(failure.path[-1])
    parent = failure.path[:-1]
    fields = offered_names(kinds_at(model, parent, data))
    unused = [name for name in fields if not has(at(data, parent), name)]
    # The loader has filled these in if they were missing.
    implied = [] if parent else [name for name in ("schema_version", "name") if name in fields]
    meant = misplaced_field(model, failure.path, data) or meant_field(
        failure.path, unused + implied
    )
    return Issue(
        code="unknown-key",
        loc=failure.path,
        message=f"there is no field {quote(key)} here",
        fix=f"Did you mean `{meant}`?" if meant else suggest("", fields, "fields"),
    )


def misplaced_field(model: type[BaseModel], path: Path, data: object) -> str:
    """Return the path of the field that an unknown key names in another section, or ""."""
    key, beside = str(path[-1]), field_names(kinds_at(model, path[:-1], data))
    # Deeper keys describe their own entry, and `node` beside the field `nodes` is a typo.
    if len(path) != 2 or any(key in name or key == f"{name}s" for name in beside):
        return ""
    sections = sorted(Kind(model).fields, key=lambda name: not has(data, name))  # Given ones first.
    owners = (name for name in sections if key in offered_names(kinds_at(model, (name,), data)))
    return next((f"{name}.{key}" for name in owners), "")


def _missing(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    if description := description_at(model, failure.path, data):
        return missing_key(failure.path, data, description.split("\n")[0])
    return missing_key(failure.path, data)


def _not_one_of(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    options = _literals(model, failure.path, data)
    if not options:
        options = re.findall(r"'([^']*)'", str(failure.context.get("expected", "")))
    return not_one_of(failure.path, at(data, failure.path), options)


def _unknown_tag(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = str(failure.context.get("discriminator", "")).strip("'")
    options = re.findall(r"'([^']*)'", str(failure.context.get("expected_tags", "")))
    if has(at(data, failure.path), key):
        path = (*failure.path, key)
        issue = not_one_of(path, at(data, path), options)
        for kind in kinds_at(model, failure.path, data):
            # `kind: ring` may mean one of the choices under `kind: family`.
            for name in kind.fields.keys() & options:
                if inner := _literals(model, (*failure.path, name), data):
                    fix = (
                        f"{issue.fix} In `{example([kind])}`, `{name}` is one of {choices(inner)}."
                    )
                    issue = dataclasses.replace(issue, fix=fix)
        return issue
    return not_one_of(failure.path, at(data, failure.path), options)


def _missing_tag(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    key = str(failure.context.get("discriminator", "")).strip("'")
    options = _literals(model, (*failure.path, key), data)
    what = f"one of {choices(options)}." if options else ""
    return missing_key((*failure.path, key), data, what)


def _pattern(failure: FieldFailure, model: type[BaseModel], data: object) -> Issue:
    value = failure.path[-1] if failure.at_key else at(data, failure.path)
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
_WORDS: dict[str, _Wording] = {
    "extra_forbidden": _unknown_key,
    "missing": _missing,
    "literal_error": _not_one_of,
    "enum": _not_one_of,
    "union_tag_invalid": _unknown_tag,
    "union_tag_not_found": _missing_tag,
    "string_pattern_mismatch": _pattern,
    "finite_number": _not_finite,
}
