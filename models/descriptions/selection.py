"""Matches a user's names, ranges and patterns against labels, such as the names of switches."""

import fnmatch
import functools
import re
from collections.abc import Mapping, Sequence
from itertools import compress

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


class Selection:
    """Labels and their aliases; `fallbacks` are aliases that count only if nothing else matches.

    Each alias has the indices of the labels that it stands for. The methods raise the field error
    `hostlist-invalid` for a malformed range.
    """

    def __init__(
        self,
        labels: Sequence[str],
        aliases: Mapping[str, Sequence[int]] = {},
        fallbacks: Mapping[str, Sequence[int]] = {},
    ) -> None:
        self.labels = labels
        self.aliases = aliases
        self.fallbacks = fallbacks
        self._selected: dict[str, list[int]] = {}

    @functools.cached_property
    def _by_name(self) -> dict[str, list[int]]:
        """The indices behind each label and alias, so that a long list of names needs no search."""
        by_name: dict[str, list[int]] = {}
        for index, label in enumerate(self.labels):
            by_name.setdefault(label, []).append(index)
        for alias, indices in self.aliases.items():
            by_name[alias] = sorted({*by_name.get(alias, ()), *indices})
        return by_name

    def of(self, text: str) -> list[int]:
        """Return the indices of the labels that a text selects, in ascending order."""
        if text in self._by_name:
            return self._by_name[text]
        if text not in self._selected:
            indices = _matching(text, self._by_name) or _matching(text, self.fallbacks)
            self._selected[text] = indices
        return self._selected[text]

    def names_of(self, text: str) -> list[str]:
        """Return the labels that a text selects."""
        return [self.labels[index] for index in self.of(text)]

    def items_of(self, text: str) -> list[str]:
        """Return the names or patterns that the ranges of a text stand for, in their order."""
        if text in self._by_name or "[" not in text:
            return [text]
        return expand_hostlist(text)

    def first_unknown(self, text: str) -> str | None:
        """Return the first name that selects nothing, as `n1` in `n[1-12]` for `n01` to `n12`."""
        selected = set(self.of(text))
        ends = None if text in self._by_name else _RANGE.fullmatch(text)
        for item in ends.groups() if ends else self.items_of(text):
            indices = self.of(item)  # By itself, it may reach a fallback that the text does not.
            if not indices or not selected.issuperset(indices):
                return item
        return None


def _matching(text: str, aliases: Mapping[str, Sequence[int]]) -> list[int]:
    names = compress(aliases, matching_labels(text, list(aliases)))
    return sorted({index for name in names for index in aliases[name]})
