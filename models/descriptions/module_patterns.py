"""Validates a user's regular expression for module names, such as PEFT's `target_modules`.

Python's matcher backtracks, so a short pattern can take exponential time. `checked_pattern`
estimates the number of ways in which a pattern can match, and refuses one that has too many.
"""

import math
import re

# These limit the backtracking of a user's regular expression.
_WILDCARD_CHOICES = 25
"""The number of lengths that one repetition, such as `.*`, is assumed to try."""
_MOST_CHOICES = 500_000
_MOST_GROUPS = 50


def checked_pattern(pattern: str) -> str:
    """Return a regular expression; raises `ValueError` if it is invalid or may backtrack long."""
    # Treat non-capturing groups and look-arounds as plain groups. A repeated digit counts as
    # optional only, since a layer's number has few digits.
    plain = re.sub(r"\(\?(:|<?[=!])", "(", pattern)
    plain = re.sub(r"(?<!\\)(\\d|\[\\d\]|\[0-9\])[+*]", "0?", plain)

    # Estimate the ways to match: the product over all alternatives, options and repetitions.
    alternatives = math.prod(part.count("|") + 1 for part in re.split("[()]", plain))
    repetitions = len(re.findall("[*+{]", plain))
    choices = alternatives * 2 ** plain.count("?") * _WILDCARD_CHOICES**repetitions

    # The estimate does not hold for a repeated group, or for other extensions of the form `(?`.
    has_unbounded_group = re.search(r"\)[*+{]|\(\?", plain) is not None
    if choices > _MOST_CHOICES or plain.count("(") > _MOST_GROUPS or has_unbounded_group:
        raise ValueError("the regular expression has too many repetitions; list the modules")

    try:
        return re.compile(pattern).pattern
    except (re.error, OverflowError) as error:
        raise ValueError(f"this is no regular expression ({error})") from None
