"""The arrays of a side-car, looked up by what people call them."""

from collections.abc import Iterator, Mapping
from typing import Any

from numpy.typing import NDArray

from planner.loading.data_files.tables import same_end
from planner.loading.words import same_word


class Columns(Mapping[str, NDArray[Any]]):
    """Arrays by the names in the file; other spellings and usual names of the ends find them too.

    `from` finds `From`, and `source` or `src` where no column is called `from`.
    """

    def __init__(self, arrays: Mapping[str, NDArray[Any]]) -> None:
        self._arrays = arrays
        self._asked: set[str] = set()

    def __getitem__(self, name: str) -> NDArray[Any]:
        written = name if name in self._arrays else same_word(name, self._arrays)
        if written is None:
            written = same_end(name, self._arrays)
        if written is None:
            raise KeyError(name)
        self._asked.add(written)
        return self._arrays[written]

    def __iter__(self) -> Iterator[str]:
        return iter(self._arrays)

    def __len__(self) -> int:
        return len(self._arrays)

    def unused(self) -> dict[str, NDArray[Any]]:
        """Return the arrays that nobody asked for, once any was."""
        return {x: self._arrays[x] for x in self._arrays if self._asked and x not in self._asked}
