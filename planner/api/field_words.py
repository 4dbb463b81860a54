"""Describes the type and the default of a pydantic field in words, for the reference and `help`.

For example, `tuple[str, ...]` becomes "list of texts", and a `float` with `gt=0, le=1` becomes
"number in (0, 1]". Such constraints, and the dimension of a quantity, are *marks* of `Annotated`.
"""

import re
import typing
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from planner.models.base.quantities import Quantity

Link = Callable[[type[BaseModel]], str]
"""Turns a model into a link to its section."""

_PLURALS = re.compile(r"^(name|text|number|integer|size|rate|duration|list|boolean)\b")
"""Matches the first word of a description if it takes a plural `s`, as in `integer in [1, 8]`."""
MAX_SHOWN = 1000
"""A range of values or lengths is shown if it ends below this. Wider ones only guard against
overflow."""


class _End(NamedTuple):
    """One end of a range of numbers."""

    value: float
    is_open: bool


class _Marks:
    """The constraints that the marks of an `Annotated` type state; `None` where there is none."""

    def __init__(self, marks: Iterable[Any]) -> None:
        flat = list(_flat(marks))
        self.quantity = next((mark for mark in flat if isinstance(mark, Quantity)), None)
        self.is_name = any(getattr(mark, "pattern", None) for mark in flat)  # Names have a pattern.
        self.min_length = next(iter(_values(flat, "min_length")), None)
        self.max_length = next(iter(_values(flat, "max_length")), None)

        # The tightest end counts. Of two ends with equal values, the open one is tighter.
        lower_ends = _ends(flat, closed="ge", open="gt")
        upper_ends = _ends(flat, closed="le", open="lt")
        self.low = max(lower_ends, key=lambda end: (end.value, end.is_open), default=None)
        self.high = min(upper_ends, key=lambda end: (end.value, not end.is_open), default=None)


def _flat(marks: Iterable[Any]) -> Iterator[Any]:
    """Yield the marks, with each `Field(...)` replaced by the constraints in it."""
    for mark in marks:
        if isinstance(mark, FieldInfo):
            yield from _flat(mark.metadata)
        else:
            yield mark


def _values(marks: Sequence[Any], constraint: str) -> list[Any]:
    """Return the values that the marks give for a constraint, such as `min_length`."""
    return [getattr(mark, constraint) for mark in marks if hasattr(mark, constraint)]


def _ends(marks: Sequence[Any], *, closed: str, open: str) -> list[_End]:
    """Return the ends on one side of a range; `closed` and `open` name the two constraints."""
    closed_ends = [_End(value, is_open=False) for value in _values(marks, closed)]
    open_ends = [_End(value, is_open=True) for value in _values(marks, open)]
    return closed_ends + open_ends


def words(info: FieldInfo, link: Link) -> str:
    """Return the type of a field in words."""
    # The field itself becomes a mark, since it holds the constraints of the outermost type.
    return _words(Annotated[info.annotation, info], link)


def _words(annotation: Any, link: Link) -> str:
    # Separate the bare type from its marks.
    bare = annotation
    all_marks: list[Any] = []
    while typing.get_origin(bare) is Annotated:
        bare, *layer_marks = typing.get_args(bare)
        all_marks += layer_marks
    marks = _Marks(all_marks)

    origin = typing.get_origin(bare)
    arguments = typing.get_args(bare)
    if origin is typing.Union or origin is UnionType:
        # If the union is a quantity, such as a rate, so is each member. `None` is not mentioned.
        members = [Annotated[one, marks.quantity] for one in arguments if one is not NoneType]
        return _either(dict.fromkeys(_words(member, link) for member in members))
    if origin is Literal:
        return _either([f"`{_plain(value)}`" for value in arguments])
    if origin in (tuple, list):
        return _list(arguments, marks, link)
    if isinstance(origin, type) and issubclass(origin, Mapping):
        key, value = (_words(argument, link) for argument in arguments)
        return f"mapping from {key} to {value}"

    if isinstance(bare, type) and issubclass(bare, BaseModel):
        return link(bare)
    if bare is str:
        return "name" if marks.is_name else "text"
    return "boolean" if bare is bool else _number(bare, marks)


def _list(arguments: tuple[Any, ...], marks: _Marks, link: Link) -> str:
    """Describe a list or tuple with these type arguments, as in `list of 2 to 4 integers`."""
    min_length = marks.min_length
    max_length = marks.max_length
    # `tuple[int, int]` has a fixed length, unlike `tuple[int, ...]` and `list[int]`.
    is_fixed_tuple = Ellipsis not in arguments and len(arguments) > 1
    if is_fixed_tuple:
        min_length = max_length = len(arguments)

    singulars = [_words(argument, link) for argument in arguments if argument is not Ellipsis]
    plurals = [_PLURALS.sub(r"\1s", singular) for singular in singulars]
    entries = _either(dict.fromkeys(plurals))

    if not min_length or max_length is None or max_length >= MAX_SHOWN:
        return f"list of {entries}"
    if min_length == max_length:
        return f"list of {min_length} {entries}"
    return f"list of {min_length} to {max_length:,} {entries}"


def _number(bare_type: Any, marks: _Marks) -> str:
    """Describe a number by its dimension, such as `rate`, or else by its type and range."""
    if marks.quantity is not None:
        return marks.quantity.dimension.name

    name = {int: "integer", float: "number"}.get(bare_type, "value")
    if marks.low is None or marks.high is None or marks.high.value >= MAX_SHOWN:
        return name

    opening = "(" if marks.low.is_open else "["
    closing = ")" if marks.high.is_open else "]"
    return f"{name} in {opening}{_plain(marks.low.value)}, {_plain(marks.high.value)}{closing}"


def _either(texts: Iterable[str]) -> str:
    """Join alternatives, as in `a, b or c`."""
    *others, last = texts
    return f"{', '.join(others)} or {last}" if others else last


def _plain(value: Any) -> str:
    """Return a value as a user writes it in YAML."""
    if isinstance(value, bool):
        return str(value).lower()
    # Write 1.0 as 1, except for huge values, which are shorter with an exponent.
    if isinstance(value, float) and value.is_integer() and abs(value) < 1e15:
        value = int(value)
    return f"{value:,}" if isinstance(value, int) else str(value)


def default_words(info: FieldInfo, version_2_default: str | None) -> str:
    """Return a text such as "default `2`" or "default: `4`; in version 1 `2`"."""
    if not version_2_default:
        return _default(info)
    version_1_default = _default(info).removeprefix("default ") or "none"
    return f"default: {version_2_default}; in version 1 {version_1_default}"


def _default(info: FieldInfo) -> str:
    """Return `required`, the default in words, or an empty text for a default not worth showing."""
    if info.is_required():
        return "required"
    value = info.get_default(call_default_factory=True)
    is_empty = isinstance(value, Sized) and len(value) == 0
    if value is None or is_empty or isinstance(value, BaseModel):
        return ""

    quantity = next((mark for mark in info.metadata if isinstance(mark, Quantity)), None)
    if quantity is not None and isinstance(value, float):
        return f"default `{value:.10g} {quantity.dimension.unit}`"
    return f"default `{_as_written(value)}`"


def _as_written(value: Any) -> str:
    """Return a default as a user would write it in YAML."""
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, tuple | list):
        return f"[{', '.join(map(_as_written, value))}]"
    if isinstance(value, BaseModel):
        given = value.model_dump(exclude_defaults=True)
        pairs = [f"{key}: {_as_written(item)}" for key, item in given.items()]
        return "{" + ", ".join(pairs) + "}"
    return f"{value:.10g}" if isinstance(value, float) else str(value)
