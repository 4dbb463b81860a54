"""The names of a group of nodes, which a user lists or only counts, and fixes for misspelt ones."""

import difflib
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Annotated, Any, overload

import numpy as np
from numpy.typing import NDArray
from pydantic import Discriminator, Field, Tag

from planner.models.base.arrays import IntArray
from planner.models.base.errors import Issue
from planner.models.base.record import Count, Index, NodeName, NodeSelections

_TRIED = 2_000
"""The most names of a group with which a misspelt name is compared."""
_MAX_DIGITS = 18
"""The longest number in a name that is converted; it still fits into 64 bits."""


def _form(value: object) -> str:
    """Return the tag by which pydantic validates a value as a list of names, or as a count."""
    return "names" if isinstance(value, list | tuple) else "count"


_Names = Annotated[tuple[NodeName, ...], Field(min_length=1), Tag("names")]
Nodes = Annotated[Annotated[Count, Tag("count")] | _Names, Discriminator(_form)]
"""How many nodes there are (named by a prefix and a number from 0), or the list of their names."""
AnyNodes = Annotated[Annotated[Index, Tag("count")] | _Names, Discriminator(_form)]
"""`Nodes` whose number may be 0."""


def _ranks_form(value: object) -> str:
    is_host_list = isinstance(value, str) and any(map(str.isalpha, value))
    return "names" if is_host_list else _form(value)


_HostLists = Annotated[NodeSelections, Field(min_length=1), Tag("names")]
Ranks = Annotated[Annotated[Count, Tag("count")] | _HostLists, Discriminator(_ranks_form)]
"""How many ranks there are, or the names, ranges and patterns of their hosts."""


class Naming(Sequence[str]):
    """The names of a group of nodes, without storing `leaf0` ... `leaf1023`.

    If `nodes` is a number, the names are `prefix` followed by 0, 1 and so on.
    """

    def __init__(self, nodes: int | Sequence[str], prefix: str) -> None:
        self._prefix = prefix
        self._names = None if isinstance(nodes, int) else tuple(nodes)
        self._size = nodes if isinstance(nodes, int) else len(nodes)
        self._index = {name: index for index, name in enumerate(self._names or ())}

    def __len__(self) -> int:
        return self._size

    @overload
    def __getitem__(self, index: int) -> str: ...
    @overload
    def __getitem__(self, index: slice) -> list[str]: ...
    def __getitem__(self, index: int | slice) -> str | list[str]:
        """Return the name at a position (from 0, not from the end), or the names of a slice."""
        if isinstance(index, slice):
            return [self[position] for position in range(*index.indices(self._size))]
        if not 0 <= index < self._size:
            raise IndexError(index)
        return self._names[index] if self._names is not None else f"{self._prefix}{index}"

    def find(self, name: str) -> int | None:
        """Return the position of a name, or `None`."""
        if self._names is not None:
            return self._index.get(name)

        digits = name.removeprefix(self._prefix)
        is_numbered = digits != name and digits.isascii() and digits.isdigit()
        if not is_numbered or len(digits) > _MAX_DIGITS:
            return None

        # With leading zeros, such as `leaf07`, it is another name.
        index = int(digits)
        return index if index < self._size and str(index) == digits else None

    def position(self, name: str) -> int:
        """Return the position of a name that has been validated."""
        found = self.find(name)
        if found is None:
            raise ValueError("a link names a node that does not exist; run cross_check first")
        return found

    def positions(self, column: NDArray[Any]) -> IntArray:
        """Return the position of each node in a column of a table; -1 for an unknown node.

        The column gives its nodes either by name or by position.
        """
        kind = column.dtype.kind
        if kind in "US":  # Text or bytes. Each distinct name is looked up once.
            texts = np.char.decode(column, "utf-8") if kind == "S" else column.astype(str)
            distinct, inverse = np.unique(texts, return_inverse=True)
            found = [self.find(str(text)) for text in distinct]
            positions = [-1 if position is None else position for position in found]
            return np.array(positions, dtype=np.int64)[inverse]

        if kind not in "iuf":  # Not numbers either.
            return np.full(len(column), -1)
        is_position = (column >= 0) & (column < len(self)) & (column == np.floor(column))
        return np.where(is_position, column, -1).astype(np.int64)

    def describe(self) -> str:
        """Return the names in few words, for error messages."""
        if not self._size:
            return "not given"
        if self._names is None:
            return f"{self._prefix}0 to {self._prefix}{self._size - 1}"
        shown = ", ".join(self._names[:6])
        return shown if self._size <= 6 else f"{shown}, ... ({self._size} in all)"

    def numbered(self, number: str) -> str | None:
        """Return the name that a bare number was meant to be: `node0` for `0`."""
        name = f"{self._prefix}{number}"
        return name if self.find(name) is not None else None

    def suggested_fix(self, name: str, kind: str = "node") -> str:
        """Return a suggested fix for an unknown name of the given `kind`."""
        meant = self.numbered(name)
        return f"Did you mean `{meant}`?" if meant else f"The {kind} names are {self.describe()}."

    def repeated(self) -> list[str]:
        """Return the names that occur more than once."""
        return sorted(name for name, times in Counter(self._names or ()).items() if times > 1)


def unknown_node(loc: tuple[str | int, ...], name: str, kind: str, *groups: Naming) -> Issue:
    """Return the validation error for a name that is in no group, with a suggested fix."""
    return Issue(
        code="unknown-node",
        loc=loc,
        message=f"there is no {kind} `{name}`",
        fix=suggest(name, *groups),
    )


def suggest(name: str, *groups: Naming) -> str:
    """Return a fix for an unknown name: the nearest known one, or what the names are."""
    # The name may be a bare number, such as `3` for `host3`. It is looked up only in the first
    # group that has nodes: for the groups (hosts, leaves), it is a leaf only without hosts.
    meant = next((names.numbered(name) for names in groups if len(names)), None)
    if meant is not None:
        return f"Did you mean `{meant}`?"

    tried = [candidate for names in groups for candidate in _candidates(name, names)]
    folded = {candidate.lower(): candidate for candidate in tried}
    # The comparison ignores case, and all but the first 200 characters of the unknown name.
    near = difflib.get_close_matches(name.lower()[:200], list(folded), n=1, cutoff=0.7)
    if near:
        return f"Did you mean `{folded[near[0]]}`?"

    known = " and ".join(names.describe() for names in groups if len(names))
    return f"The names are {known}." if known else "Give the topology nodes first."


def _candidates(name: str, names: Naming) -> Iterator[str]:
    """Yield the names with which a misspelt `name` is compared.

    These are the first `_TRIED` names, and the one that ends in the same number, such as `leaf5000`
    for `laef5000`.
    """
    yield from names[:_TRIED]

    number = re.search(r"([0-9]+)$", name)
    if len(names) and number is not None:
        prefix = re.sub(r"[0-9]+$", "", names[0])
        same_number = prefix + str(int(number[1][-_MAX_DIGITS:]))
        if names.find(same_number) is not None:
            yield same_number
