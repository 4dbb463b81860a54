"""Helpers for error messages: formatting of values, and fuzzy matching of misspelt names."""

import difflib
import re
import unicodedata
from collections.abc import Iterable, Sequence

from planner.loading.limits import MAX_DIGITS

LINKS = ("links", "edges")
"""Names for the list of a graph's links."""
RATES = ("rate", "bandwidth", "capacity", "link_rate", "trunk")
"""Names for the data rate of a link."""

_MAX_WORD_LENGTH = 100
"""Longer words get no suggestion; the cost of fuzzy matching grows with the length."""
_NOT_ALPHANUMERIC = re.compile(r"[\W_]+")


def printable(text: str) -> str:
    """Return `text` with control characters and lone surrogates written as escapes."""
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def shorten(text: str, length: int = 60) -> str:
    """Return `text`, cut to at most `length` characters."""
    return text if len(text) <= length else text[: length - 3] + "..."


def show(value: object) -> str:
    """Return a value of a document in few words, for messages."""
    if value is None:
        return "nothing (null)"
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, str):
        return f"the text `{shorten(value)}`" if value else "an empty text"
    if isinstance(value, int) and abs(value) >= 10**MAX_DIGITS:
        return "an extremely large number"
    if isinstance(value, int | float):
        return f"`{shorten(str(value))}`"
    if isinstance(value, dict):
        return "a mapping"
    if isinstance(value, list | tuple):
        return "a list" if value else "an empty list"
    return f"a value of the type `{type(value).__name__}`"


def quote(value: object) -> str:
    """Return a value as `show` does, but without the words "the text" before a text."""
    return f"`{shorten(value)}`" if isinstance(value, str) and value else show(value)


def nearest(word: str, options: Iterable[str], likeness: float = 0.6) -> str | None:
    """Return the option most similar to `word`, if its similarity (0 to 1) reaches `likeness`."""
    if len(word) > _MAX_WORD_LENGTH:
        return None
    by_folded = {fold(option): option for option in options}
    matches = difflib.get_close_matches(fold(word), list(by_folded), n=1, cutoff=likeness)
    return by_folded[matches[0]] if matches else None


def choices(options: Iterable[str], most: int = 20) -> str:
    """Return the first `most` options in backticks, and the number of the others."""
    names = [f"`{option}`" for option in options]
    text = ", ".join(names[:most])
    if names[most:]:
        text += f" and {len(names) - most} more"
    return text


def with_values(name: str, values: Iterable[object]) -> str:
    """Return a column's name with its first distinct values, such as "`gpu` (`A100`, `H100`)"."""
    distinct = dict.fromkeys(shorten(str(value), 20) for value in values if value not in ("", None))
    return printable(f"{quote(name)} ({choices(distinct, 3) or 'empty'})")


def in_lines(lines: Sequence[int], most: int = 8) -> str:
    """Return the first `most` line numbers in prose, such as "lines 2, 5 and 3 more"."""
    noun = "lines" if len(lines) > 1 else "line"
    text = f"{noun} {', '.join(map(str, lines[:most]))}"
    if lines[most:]:
        text += f" and {len(lines) - most} more"
    return text


def suggest(word: str, options: Iterable[str], what: str) -> str:
    """Return the fix for an unknown word: the nearest option, or else a list of the options.

    `what` is a plural noun for the options, such as "methods".
    """
    names = list(options)
    meant = nearest(word, names)
    if meant is not None:
        return f"Did you mean `{meant}`?"
    return list_options(names, what)


def list_options(names: Sequence[str], what: str) -> str:
    """Return a sentence such as "The fields are `a`, `b`."."""
    return f"The {what} are {choices(names)}." if names else f"There are no {what} here."


def fold(word: str) -> str:
    """Return a word without case, spaces and punctuation: `Link Rate` gives `linkrate`.

    A word of nothing but such characters is returned unchanged.
    """
    return _NOT_ALPHANUMERIC.sub("", unicodedata.normalize("NFKC", word).casefold()) or word


def match_spelling(word: str, options: Iterable[str]) -> str | None:
    """Return the only option that equals `word` after `fold`, or `None`."""
    matches = [option for option in options if fold(option) == fold(word)]
    return matches[0] if len(matches) == 1 else None


def synonym(word: str, options: Iterable[str]) -> str | None:
    """Return the option that is a synonym of `word`; `None` unless there is exactly one.

    Two words are synonyms if both are in `LINKS`, or both in `RATES`.
    """
    for names in (LINKS, RATES):
        if match_spelling(word, names):
            matches = [option for option in options if match_spelling(option, names)]
            return matches[0] if len(matches) == 1 else None
    return None
