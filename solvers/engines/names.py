"""Names of variables that every solver's file format accepts, whatever the user's names are."""

import functools
import re
import unicodedata
from collections.abc import Callable, Mapping
from typing import Any

_MAX_NAME_LENGTH = 90
"""Characters before a suffix; PuLP's own LP writer accepts 100."""
_MAX_KEY_LENGTH = 40
FOREIGN_VARIABLE = (
    "a variable belongs to another formulation. Each call of `formulate` makes new variables, so "
    "take them all from the `variables` of one formulation."
)
"""The error for a constraint that mixes two models."""


def name_variables(families: Mapping[str, Any], text: Callable[[Any], str] = str) -> dict[str, Any]:
    """Name PuLP or CP-SAT variables `family(key,key)`, and return the families.

    A family is one variable, or a dict of them by a key or a tuple of keys; `text` formats a key.
    Names that would be equal get the suffixes `_2`, `_3`, ...
    """
    name_counts: dict[str, int] = {}
    for family, members in families.items():
        if not isinstance(members, Mapping):
            members.name = family
            continue

        for key, variable in members.items():
            indices = key if isinstance(key, tuple) else (key,)
            subscript = ",".join(legal(text(index)) for index in indices)
            name = f"{family}({subscript}"[:_MAX_NAME_LENGTH] + ")"
            name_counts[name] = name_counts.get(name, 0) + 1
            variable.name = name if name_counts[name] == 1 else f"{name}_{name_counts[name]}"
    return dict(families)


def name_of(row: Any) -> str | None:
    """Return the name of a PuLP row; `None` if PuLP has only numbered it, as in `_C1`."""
    name: str | None = row.name
    return None if not name or name.startswith("_") else name


@functools.lru_cache(maxsize=4096)
def legal(text: str) -> str:
    """Return a text in ASCII letters, digits, `.` and `_`; a long one loses its middle."""
    decomposed = unicodedata.normalize("NFKD", text)
    unaccented = "".join(char for char in decomposed if not unicodedata.combining(char))
    cleaned = re.sub(r"[^A-Za-z0-9.]+", "_", unaccented)
    if len(cleaned) <= _MAX_KEY_LENGTH:
        return cleaned

    half = _MAX_KEY_LENGTH // 2 - 1
    return f"{cleaned[:half]}..{cleaned[-half:]}"
