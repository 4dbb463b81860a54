"""The arrays of a data file, with tolerant look-up by name and a record of which were used."""

from collections.abc import Iterator, Mapping
from typing import Any

from numpy.typing import NDArray

from planner.loading.data_files.edge_columns import key_for_end
from planner.loading.words import match_spelling


class Columns(Mapping[str, NDArray[Any]]):
    """Arrays by the names in the file, which other spellings and synonyms also find.

    `from` finds `From`, and `source` or `src` where no column is called `from`.
    """

    def __init__(self, arrays: Mapping[str, NDArray[Any]]) -> None:
        self._arrays = arrays
        self._asked: set[str] = set()

    def __getitem__(self, name: str) -> NDArray[Any]:
        written = name if name in self._arrays else match_spelling(name, self._arrays)
        if written is None:
            written = key_for_end(name, self._arrays)
        if written is None:
            raise KeyError(name)
        self._asked.add(written)
        return self._arrays[written]

    def __iter__(self) -> Iterator[str]:
        return iter(self._arrays)

    def __len__(self) -> int:
        return len(self._arrays)

    def unused(self) -> dict[str, NDArray[Any]]:
        """Return the arrays that were never looked up; empty before the first look-up."""
        if not self._asked:
            return {}
        return {name: array for name, array in self._arrays.items() if name not in self._asked}
