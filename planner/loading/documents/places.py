"""Source positions of the keys and values of a document, for error messages.

A `Place` is a line and a column. A `Spot` holds the places of one value and its key, and the spots
form a tree of the same shape as the data. A `Path` is not a file name here, but the keys and list
positions (*steps*) that lead from the root to a value.
"""

import bisect
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from planner.loading.documents.paths import Path
from planner.loading.words import match_spelling, synonym
from planner.models.base.errors import Finding


class Place(NamedTuple):
    """A line and a column, both counted from 1."""

    line: int
    column: int


class Spot:
    """Where one value stands, where its key stands, and the spots of the values inside it.

    There is one per value of a document, so places are stored as bare integers to save memory.
    A key line of 0 means that there is no key.
    """

    __slots__ = ("_column", "_key_column", "_key_line", "_line", "inside")

    def __init__(
        self,
        place: Place,
        key: Place | None = None,
        inside: "dict[str | int, Spot] | None" = None,
    ) -> None:
        self.place = place
        self.key = key
        self.inside: dict[str | int, Spot] = {} if inside is None else inside

    @property
    def place(self) -> Place:
        """Where the value begins."""
        return Place(self._line, self._column)

    @place.setter
    def place(self, place: Place) -> None:
        self._line, self._column = place

    @property
    def key(self) -> Place | None:
        """Where the key of the value begins; `None` in lists and at the root."""
        return Place(self._key_line, self._key_column) if self._key_line else None

    @key.setter
    def key(self, key: Place | None) -> None:
        self._key_line, self._key_column = key or (0, 0)

    def find(self, path: Path) -> "tuple[Spot, int]":
        """Return the spot of the longest prefix of `path` that is in the text, and its length."""
        spot = self
        for depth, step in enumerate(path):
            inner = spot.inner(step)
            if inner is None:
                return spot, depth
            spot = inner
        return spot, len(path)

    def inner(self, step: str | int) -> "Spot | None":
        """Return the spot of the value at `step` inside, or `None`."""
        spot = self.inside.get(step)
        if spot is not None or not isinstance(step, str):
            return spot

        # A user may write `demands: [...]` for `demands: {pairs: [...]}`. The path then has a step
        # `pairs` that the text lacks, and the list that it means is this very spot.
        keys = [key for key in self.inside if isinstance(key, str)]
        if step == "pairs" and not keys:
            return self

        # The text may spell the key differently (`Link Rate`) or use a synonym (`edges`).
        written = match_spelling(step, keys) or synonym(step, keys)
        return self.inside.get(written) if written is not None else None


@dataclass(frozen=True, slots=True)
class Reading:
    """The result of parsing a text."""

    data: Any
    scan: Callable[[], Spot]
    """Builds the tree of spots; called only once there is an error to report."""
    findings: tuple[Finding, ...] = ()
    """Errors that leave the rest of the text readable."""


class Lines:
    """Turns offsets into a text into places."""

    def __init__(self, text: str) -> None:
        self._starts = [0]  # The offset at which each line begins.
        position = text.find("\n")
        while position >= 0:
            self._starts.append(position + 1)
            position = text.find("\n", position + 1)

    def place(self, offset: int) -> Place:
        """Return the place of the character at `offset`."""
        line = bisect.bisect_right(self._starts, offset)
        return Place(line, offset - self._starts[line - 1] + 1)
