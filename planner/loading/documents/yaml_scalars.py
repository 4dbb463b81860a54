"""The YAML 1.2 core schema: which plain (unquoted) scalars are null, booleans or numbers.

See YAML 1.2.2, section 10.3.2. Everything else is text: `no`, `12:30`, `2024-01-01`. Unlike in the
standard, `007` and `0x1F` are text too, because they may be names of nodes. A numeric field
converts them later.
"""

import math
import re

from planner.loading.limits import MAX_DIGITS

_WORDS = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), math.inf),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), -math.inf),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
}
_NUMBER_STARTS = frozenset("0123456789+-.")
_INTEGER = re.compile(r"[-+]?(?:0|[1-9][0-9]*)")
_ZERO_PADDED = re.compile(r"[-+]?0[0-9]+")
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")


def resolve(text: str) -> str | int | float | bool | None:
    """Return the value of a plain scalar.

    An integer with more than `MAX_DIGITS` digits becomes infinite, and is refused as such.
    """
    if text in _WORDS:
        return _WORDS[text]
    if text[0] not in _NUMBER_STARTS:
        return text
    if _INTEGER.fullmatch(text):
        return int(text) if len(text) <= MAX_DIGITS else math.inf
    if _FLOAT.fullmatch(text) and not _ZERO_PADDED.fullmatch(text):
        return float(text)
    return text
