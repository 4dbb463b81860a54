"""A table of a study: as short texts for people, as a DataFrame, and as a file.

A `Column` holds a value for every row number. A `Sheet` has some columns, and lists the row numbers
that belong to the table, so that it can select and sort rows without copying the columns. Programs
get the values in base units, such as seconds. People get rounded texts, and a limited number of
rows.
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

from planner.formats.csv_file import write_csv
from planner.loading.output import unwritable, write_file
from planner.models.base.errors import CapabilityError
from planner.models.base.measures import Unit, unit_name
from planner.results import shown

if TYPE_CHECKING:
    import pandas

ROWS = 40
"""The maximum number of rows that people are shown."""
REPORT_ROWS = 24
"""The same for the main table of a report."""
WARNED = "(!)"
"""Marks a case with a warning."""


@dataclass(frozen=True, slots=True)
class Column:
    """The values of one column by row number, in the base unit."""

    name: str
    values: Sequence[Any]
    unit: Unit = "1"
    words: Callable[[int], str] | None = None
    """Returns the text of a row. Without it, `cell` formats the row's value."""
    label: str | None = None
    """The title for people, if it differs from `name`."""
    role: Literal["key", "value", "detail"] = "value"
    """Keys identify a row. A narrow terminal may hide details, and splits the values over several
    tables, each of which repeats the keys."""
    shown_unit: str = ""
    """The unit in the heading, for a column whose `words` gives numbers without their unit."""

    @property
    def title(self) -> str:
        """What people call the column."""
        return self.label or self.name

    @property
    def heading(self) -> str:
        """The title with the unit, on one line."""
        return f"{self.title} ({self.shown_unit})" if self.shown_unit else self.title

    def text(self, row: int) -> str:
        """Return what people read in a row."""
        return self.words(row) if self.words else cell(self.values[row], self.unit)

    def picked(self, rows: Sequence[int]) -> "Column":
        """Return a column that consists of some rows of this one."""
        values = [self.values[row] for row in rows]
        return replace(self, values=values, words=lambda index: self.text(rows[index]))


def cell(value: Any, unit: Unit, digits: int = shown.DIGITS + 1) -> str:
    """Return a value as text, with enough digits to tell neighbouring cases apart."""
    if not isinstance(value, int | float) or isinstance(value, bool):
        return shown.metric(value)

    # A large value is made an integer, so that it has thousands separators like its neighbours.
    if abs(value) >= 10**digits:
        value = round(value, 0)
    return shown.quantity(value, unit, digits)


@dataclass(frozen=True, slots=True)
class Sheet:
    """A title, columns, and which of their rows belong to the table, in its order."""

    title: str
    columns: Sequence[Column]
    rows: Sequence[int]
    groups: Sequence[str] | None = None
    """For each row number, the name of its group. A table that is cut short takes rows from all
    groups in turn."""
    display: "Sheet | None" = None
    """What people are shown instead, while programs get every row and column."""
    facts: Sequence[tuple[str, str]] = ()
    """Labelled lines below the table, such as its constant columns."""
    pinned_rows: Collection[int] = ()
    """Rows that stay when the table is cut short."""
    pending_rows: Sequence[int] = ()
    """Rows whose gain is blank because their baselines had not run when the table was made."""
    remarks: Sequence[str] = ()
    """Clauses that qualify the title, such as `mean over seeds`."""

    @property
    def full_title(self) -> str:
        """The title with its remarks."""
        return "; ".join([self.title, *self.remarks])

    def for_people(self) -> "Sheet":
        """Return the table as it is displayed."""
        return self.display or self

    def shown_rows(self, most: int = ROWS) -> list[int]:
        """Return the rows that remain, in their order, if the table is cut short to `most` rows.

        The groups take turns: first each keeps its first row, then its second, and so on.
        """
        group_sizes: Counter[str] = Counter()
        rank_in_group = {}
        for row in self.rows:
            if row in self.pinned_rows:
                rank_in_group[row] = 1
                continue
            group = self.groups[row] if self.groups else ""
            group_sizes[group] += 1
            rank_in_group[row] = group_sizes[group]

        by_rank = sorted(rank_in_group, key=rank_in_group.__getitem__)
        remaining = set(by_rank[:most])
        return [row for row in self.rows if row in remaining]

    def with_constants_as_facts(
        self, fixed_names: Collection[str], compared_rows: Sequence[int]
    ) -> "Sheet":
        """Return the table without empty columns, and with constant columns moved to the `facts`.

        A column is constant if it has the same text in all `compared_rows`. Key columns always
        stay. Columns whose name is in `fixed_names` stay even if they are constant.
        """
        columns = []
        facts = []
        for column in self.columns:
            if column.role == "key":
                columns.append(column)
                continue
            is_empty = all(column.text(row) in ("", shown.NOTHING) for row in self.rows)
            if is_empty:
                continue
            if column.name in fixed_names or not compared_rows:
                columns.append(column)
                continue

            text = column.text(compared_rows[0])
            if all(column.text(row) == text for row in compared_rows):
                facts.append((column.title, f"{text} {column.shown_unit}".strip()))
            else:
                columns.append(column)
        return replace(self, columns=columns, facts=[*facts, *self.facts])

    def text(self, most: int = ROWS) -> tuple[list[str], list[list[str]], str]:
        """Return headings, at most `most` rows of texts, and a sentence on what is left out."""
        shown_rows = self.shown_rows(most)
        lines = [[column.text(row) for column in self.columns] for row in shown_rows]

        left_out = ""
        if hidden_count := len(self.rows) - len(shown_rows):
            left_out = f"{hidden_count:,} of {len(self.rows):,} rows are left out."
        return [column.heading for column in self.columns], lines, left_out

    def names(self) -> list[str]:
        """Return the names of the columns with their base units, none twice."""
        names: list[str] = []
        for column in self.columns:
            unit = unit_name(column.unit)
            name = column.name if unit == "1" else f"{column.name} [{unit}]"  # "1" means no unit.
            while name in names:  # A parameter that the study varies may be named like a metric.
                name += "_"
            names.append(name)
        return names

    def lines(self) -> Iterator[list[Any]]:
        """Yield the values of each row."""
        return ([column.values[row] for column in self.columns] for row in self.rows)

    def records(self) -> list[dict[str, Any]]:
        """Return the rows as JSON values."""
        names = self.names()
        return [dict(zip(names, line, strict=True)) for line in self.lines()]

    def frame(self) -> "pandas.DataFrame":
        """Return the table as a DataFrame."""
        import pandas

        return pandas.DataFrame(list(self.lines()), columns=self.names())

    def write(self, path: Path) -> None:
        """Write `.csv`, `.json` or `.parquet`; raises `InputError` and `CapabilityError`."""
        suffix = path.suffix.lower()
        try:
            if suffix == ".csv":
                write_csv(path, self.names(), self.lines())
            elif suffix == ".json":
                rows = (json.dumps(each, ensure_ascii=False) for each in self.records())
                write_file(path, "[\n" + ",\n".join(rows) + "\n]\n")
            elif suffix == ".parquet":
                write_file(path, self.frame().to_parquet(index=False))
            else:
                raise CapabilityError(f"`{path}` does not end in .csv, .json or .parquet.")
        except ImportError:
            raise CapabilityError("Parquet needs pyarrow: install the extra `parquet`.") from None
        except OSError as error:
            raise unwritable(path, error) from None
