"""A short example of a value of some type, for the messages of type errors."""

from collections.abc import Sequence
from typing import Literal, get_args, get_origin

from planner.loading.validation.schema import ANY_KEY, Kind

_SCALARS = {int: "2", float: "0.5", bool: "true"}
_MAX_DEPTH = 3
"""Levels of an example that are written out."""


def example(kinds: Sequence[Kind], name: str = "name", depth: int = 0) -> str:
    """Return a value of the first of some types in YAML's flow style, such as `{a: A, b: B}`.

    `name` is the field that holds the value. In capitals, it is the placeholder for a text.
    """
    if not kinds or depth > _MAX_DEPTH:
        return "..."

    kind = kinds[0]
    if kind.dimension is not None and kind.type is float:  # A quantity with a unit.
        return kind.dimension.examples[0]
    if get_origin(kind.type) is Literal:
        return str(get_args(kind.type)[0])

    # A record shows its required fields, or else its first one.
    if kind.model is not None:
        required = [key for key, info in kind.fields.items() if info.is_required()]
        keys = required or list(kind.fields)[:1]
        pairs = (f"{key}: {example(kind.child(key), key, depth + 1)}" for key in keys)
        return "{" + ", ".join(pairs) + "}"

    if kind.is_mapping:
        value = example(kind.child(ANY_KEY), "value", depth + 1)
        return f"{{NAME: {value}}}"
    if kind.is_list:
        entry = example(kind.child(0), "name", depth + 1)
        return f"[{entry}, ...]"
    return name.upper() if kind.type is str else _SCALARS.get(kind.type, "...")
