"""Durations in running text."""

import re


def spelt_out(amount: str) -> str:
    """Return `30 days` for `30 d`; only days, hours and minutes are changed."""
    units = {"d": "day", "h": "hour", "min": "minute"}
    pattern = r"([\d.,]+)\s*(d|h|min)\b"
    return re.sub(pattern, lambda x: f"{x[1]} {units[x[2]]}{'s' * (x[1] != '1')}", amount)
