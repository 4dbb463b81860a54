"""JSON for people: short values stay on one line, and so does every list of scalars.

Longer objects and lists get one line per entry:

    {
     "method": "greedy",
     "stages": [{"layers": 16}, {"layers": 16}],
     ...
    }
"""

import json
from collections.abc import Mapping
from typing import Any

WIDTH = 96


def json_text(value: Any, depth: int = 0) -> str:
    """Return a value as JSON. It stands at level `depth`, and each level is indented by one space.

    Raises `ValueError` for NaN and infinities.
    """
    one_line = json.dumps(value, ensure_ascii=False, allow_nan=False)
    if len(one_line) + depth <= WIDTH or not _may_span_lines(value):
        return one_line

    if isinstance(value, Mapping):
        opening, closing = "{", "}"
        entries = [
            f"{json.dumps(key, ensure_ascii=False)}: {json_text(item, depth + 1)}"
            for key, item in value.items()
        ]
    else:
        opening, closing = "[", "]"
        entries = [json_text(item, depth + 1) for item in value]

    indent = " " * depth
    body = ",\n".join(f"{indent} {entry}" for entry in entries)
    return f"{opening}\n{body}\n{indent}{closing}"


def _may_span_lines(value: Any) -> bool:
    """Return whether a value is an object, or a list that holds objects or lists."""
    if isinstance(value, list):
        return any(isinstance(item, Mapping | list) for item in value)
    return isinstance(value, Mapping)
