"""A short example of a value of some type, for the messages of type errors."""

from collections.abc import Sequence
from typing import Literal, get_args, get_origin

from planner.loading.validation.schema import Kind

_SCALARS = {int: "2", float: "0.5", bool: "true"}
_DEEPEST = 3
"""Levels of an example that are written out."""


def example(kinds: Sequence[Kind], name: str = "name", depth: int = 0) -> str:
    """Return a value of the first kind in YAML's flow style; text is `name` in capitals."""
    if not kinds or depth > _DEEPEST:
        return "..."
    kind = kinds[0]
    if kind.dimension is not None and kind.type is float:
        return kind.dimension.examples[0]
    if get_origin(kind.type) is Literal:
        return str(get_args(kind.type)[0])
    if kind.model is not None:
        required = [key for key, info in kind.fields.items() if info.is_required()]
        keys = required or list(kind.fields)[:1]
        pairs = (f"{key}: {example(kind.child(key), key, depth + 1)}" for key in keys)
        return f"{{{', '.join(pairs)}}}"
    if kind.is_mapping:
        return f"{{NAME: {example(kind.child(''), 'value', depth + 1)}}}"
    if kind.is_list:
        return f"[{example(kind.child(0), 'name', depth + 1)}, ...]"
    return name.upper() if kind.type is str else _SCALARS.get(kind.type, "...")
