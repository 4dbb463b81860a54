"""The arrays of a side-car, looked up by what people call them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from numpy.typing import NDArray

from planner.loading.data_files.tables import same_end
from planner.loading.words import in_lines, quote, same_word, with_values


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

    def unused(self) -> list[str]:
        """Return the arrays that nobody asked for, once any was."""
        return [name for name in self._arrays if self._asked and name not in self._asked]

    def notes(self, file: str, lines: Sequence[int]) -> Iterator[str]:
        """Yield what was not used, and the empty cells that were accepted in the other columns."""
        if unused := [with_values(name, self._arrays[name].flat[:200]) for name in self.unused()]:
            yield f"Not used of {quote(file)}: {'; '.join(unused)}."
        for name in sorted(self._asked) if lines else ():
            if empty := [lines[at] for at in (self._arrays[name] == "").nonzero()[0]]:
                yield f"Empty cells of `{name}` in {in_lines(empty)} of `{file}` take the default."
