"""Durations in running text."""

import re

_UNIT_WORDS = {"d": "day", "h": "hour", "min": "minute"}


def spelt_out(amount: str) -> str:
    """Return `30 days` for `30 d`; only days, hours and minutes are changed."""
    return re.sub(r"([\d.,]+)\s*(d|h|min)\b", _in_words, amount)


def _in_words(match: re.Match[str]) -> str:
    number, unit = match.groups()
    word = _UNIT_WORDS[unit]
    if number != "1":
        word += "s"
    return f"{number} {word}"
