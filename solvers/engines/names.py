"""Names of variables that every solver's file format accepts, whatever the user's names are."""

import functools
import re
import unicodedata
from collections.abc import Callable, Mapping
from typing import Any

_LONGEST = 90
"""Characters before a suffix; PuLP's own LP writer accepts 100."""
_LONGEST_PART = 40


def name_variables(families: Mapping[str, Any], text: Callable[[Any], str] = str) -> dict[str, Any]:
    """Name PuLP or CP-SAT variables `family(key,key)`, and return the families.

    A family is one variable, or a dict of them by a key or a tuple of keys; `text` words one key.
    Names that would be equal get the suffixes `_2`, `_3`, ...
    """
    taken: dict[str, int] = {}
    for family, members in families.items():
        if not isinstance(members, Mapping):
            members.name = family
            continue
        for key, variable in members.items():
            parts = key if isinstance(key, tuple) else (key,)
            inside = ",".join(legal(text(part)) for part in parts)
            name = f"{family}({inside}"[:_LONGEST] + ")"
            taken[name] = taken.get(name, 0) + 1
            variable.name = name if taken[name] == 1 else f"{name}_{taken[name]}"
    return dict(families)


@functools.lru_cache(maxsize=4096)
def legal(text: str) -> str:
    """Return a text in ASCII letters, digits, `.` and `_`; of a long one, both ends."""
    letters = unicodedata.normalize("NFKD", text)
    unaccented = "".join(each for each in letters if not unicodedata.combining(each))
    found = re.sub(r"[^A-Za-z0-9.]+", "_", unaccented)
    half = _LONGEST_PART // 2 - 1
    return found if len(found) <= _LONGEST_PART else f"{found[:half]}..{found[-half:]}"
