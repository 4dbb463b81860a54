"""The parts of which a view composes an answer."""

import re
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from planner.results.outline import Section

# These match `east` and `[0]` in "GPUs in a node of `east` ... `clusters[0].gpu.link_bandwidth`".
_CLUSTER_NAME = re.compile(r"(?<=node of )`[^`]+`")
_CLUSTER_INDEX = re.compile(r"\[\d+\](?=\.gpu\.link_bandwidth)")


class Writer(ABC):
    """Renders paragraphs and tables. Texts may come from users' files, and are escaped."""

    is_command = False
    """Whether the reader ran a command, and so can follow hints such as `--json`."""

    @abstractmethod
    def line(self, text: str = "") -> None:
        """Write a line that must not wrap, such as a command; an empty one separates parts."""

    @abstractmethod
    def headline(self, text: str, colour: str | None = None) -> None:
        """Write the sentence that answers the question."""

    @abstractmethod
    def wrapped(self, text: str, start: str = "", indent: int | None = None) -> None:
        """Write a paragraph after the prefix `start`.

        Further lines begin at the column `indent`; by default they align with the start of `text`.
        """

    @abstractmethod
    def facts(self, pairs: Iterable[Sequence[str]]) -> None:
        """Write rows of a label and a text."""

    @abstractmethod
    def table(
        self,
        headings: Sequence[str],
        rows: Iterable[Sequence[str]],
        right: Sequence[int] = (),
        *,
        drop: Sequence[int] | None = None,
        units: Sequence[str] = (),
        is_plain: bool = False,
    ) -> list[str]:
        """Write a table; return the headings of the columns that a narrow terminal hides.

        Parameters
        ----------
        headings, rows
            The names of the columns, and one cell for each in every row.
        right
            The positions of the columns that are aligned right.
        drop
            The positions of the columns that may be hidden, the least important first. By default
            all but the first, from the right.
        units
            If given, the unit of each column, which stands below its heading.
        is_plain
            Whether the headings have no rule below them, and so stay on one line if they can.

        """

    @abstractmethod
    def split_table(
        self,
        headings: Sequence[str],
        rows: Sequence[Sequence[str]],
        roles: Sequence[str],
        units: Sequence[str],
    ) -> list[str]:
        """Write a table, as several if it is too wide; return the headings of hidden columns.

        `units` has the unit of each column, and `roles` has one of these for each:

        - `key`: identifies a row, and is repeated in every table;
        - `value`: is never hidden, and starts a further table if it does not fit;
        - `detail`: is hidden in text if it does not fit.
        """

    def section(self, section: "Section", *, drop: Sequence[int] | None = ()) -> None:
        """Write the table or the labelled rows of a section after an empty line, if it has any."""
        if not section.rows:
            return

        self.line()
        if section.is_table:
            numeric = [index for index, kind in enumerate(section.classes()) if kind == "n"]
            self.table(section.head, section.rows, right=numeric, drop=drop, is_plain=True)
        else:
            self.facts(section.rows)
        if section.note:
            self.line()
            self.wrapped(section.note)

    def warnings(self, messages: Iterable[object]) -> None:
        """Write one paragraph per warning; those that differ only in their cluster are merged."""
        groups: dict[str, list[str]] = {}
        for text in map(str, messages):
            without_cluster = _CLUSTER_INDEX.sub("", _CLUSTER_NAME.sub("", text))
            groups.setdefault(without_cluster, []).append(text)

        for paragraph, *repeats in groups.values():
            other_clusters = [name for text in repeats for name in _CLUSTER_NAME.findall(text)]
            if other_clusters:
                paragraph += f" The same holds for {', '.join(other_clusters)}."
            self.wrapped(paragraph, "warning: ", indent=2)
