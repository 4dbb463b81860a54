"""Matches the names, ranges and patterns of a constraint's `where` against a column's labels."""

import fnmatch
import re
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import BoolArray
from planner.models.descriptions.hostlist import expand_hostlist

_NUMBER = re.compile(r"[0-9]{1,18}")
_RANGE = re.compile(rf"({_NUMBER.pattern}) ?- ?({_NUMBER.pattern})")


def matching_labels(pattern: str, labels: Sequence[str]) -> BoolArray:
    """Return which labels a text selects; raises the field error `hostlist-invalid`.

    A label of exactly that name wins. Otherwise the text is a range of numbers such as `0-15`, or a
    pattern with `*` and `?`. Brackets are those of a host list, and never a class of characters.
    """
    if pattern in labels:
        return np.array([label == pattern for label in labels])

    if ends := _RANGE.fullmatch(pattern):
        numbers = range(int(ends[1]), int(ends[2]) + 1)
        in_range = (bool(_NUMBER.fullmatch(label)) and int(label) in numbers for label in labels)
        return np.fromiter(in_range, dtype=bool)

    names = set(expand_hostlist(pattern)) if "[" in pattern else {pattern}
    is_selected = np.fromiter((label in names for label in labels), dtype=bool)
    for name in names:
        if "*" in name or "?" in name:
            matches = re.compile(fnmatch.translate(name)).match
            is_selected |= np.fromiter((bool(matches(label)) for label in labels), dtype=bool)
    return is_selected
