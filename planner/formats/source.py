"""A text file that is being imported, and the errors found in it.

An importer opens a `Source`, and reads it as lines, a table, JSON or YAML. It collects errors with
`add_error` and raises them together with `stop_if_faulty`, so that the user sees all at once.
`accounting` collects notes for the user on what an import has left out or assumed.
"""

import functools
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

from pydantic import BaseModel, ValidationError

from planner.formats import accounting
from planner.formats.pasted import pasted_text
from planner.loading.data_files.decimal_signs import ambiguous_points
from planner.loading.data_files.tables import Table, TableError, read_table
from planner.loading.documents.json_reader import read_json
from planner.loading.documents.paths import format_path
from planner.loading.documents.text import TextError
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.words import choices, in_lines
from planner.models.base.errors import Finding, InputError
from planner.models.base.quantities import Dimension

# By error code: its meaning, an example and the suggested fix.
INPUT_ERRORS = {
    "import-missing": (
        "The source, or a package needed to read it, is missing.",
        "topohub not installed",
        "Check the name, or install the package.",
    ),
    "import-size": (
        "The source exceeds the size limit of the format.",
        "a video",
        "Check the file.",
    ),
    "import-encoding": (
        "The source is binary, or is neither UTF-8 nor UTF-16.",
        "a binary file",
        "Check the file, or save it as UTF-8.",
    ),
    "import-syntax": (
        "A line of the source does not follow the format.",
        "a link without a rate",
        "Correct the line.",
    ),
    "import-count": (
        "The source has more or fewer entries than it declares.",
        "`16 links`, 15 lines",
        "Correct the count or the entries.",
    ),
    "import-reference": (
        "The source refers to a node that it does not define.",
        "a link to node 300 of 256",
        "Correct the line.",
    ),
    "import-unsupported": (
        "The source describes something that cannot be planned.",
        "a three-dimensional torus",
        "Import a supported part of it.",
    ),
}

LARGEST = 64 * 2**20
"""Bytes; a topology or plan file above this size is not read."""
SHOWN = 50
"""Errors reported for one file; the rest are counted."""
_OTHER_KIND = "Check that this is the right kind of file."
_MESSAGES = {
    "missing": "this is missing",
    "model_type": "this is not an object",
    "dict_type": "this is not an object",
    "tuple_type": "this is not a list",
    "too_long": "this list has too many entries",
}
"""Replacements for the messages of pydantic that name Python types."""

_SHELL_COMMAND = re.compile(r"\A(\s*).{0,200}[$%>#] +(aws|kubectl|cat) .*")
"""A first line such as `me@host:~$ kubectl get nodes`; group 1 is the white space before it."""


def whole(word: str) -> int | None:
    """Return an integer of at most 15 digits, or `None`."""
    return int(word) if re.fullmatch(r"[0-9]{1,15}", word) else None


def whole_cell(cell: str) -> int | None:
    """Return an integer that a spreadsheet may have written as `64.0` or `6.4E+01`."""
    if not re.fullmatch(r"\d{1,15}(\.0{1,2}|(\.\d+)?[eE]\+?\d\d?)?", cell):
        return None
    number = float(cell)
    return int(number) if number.is_integer() and number < 1e15 else None


def share(word: str) -> float | None:
    """Return a number from 0 to below 1, such as `0.25`, `.5` or `1e-3`, or else `None`."""
    if not re.fullmatch(r"[0-9]{0,15}\.?[0-9]{0,15}([eE]-?[0-9]{1,2})?", word):
        return None
    try:
        value = float(word)
    except ValueError:
        return None
    return value if value < 1 else None


class Source:
    """The text of one file; errors are collected and raised all at once.

    Raises `InputError` with `import-missing` or `import-size` when the file cannot be read.
    `size_fix` is the advice for a file that is too large.
    """

    def __init__(self, path: Path, size_fix: str = _OTHER_KIND) -> None:
        self.path = path
        self._size_fix = size_fix
        self.findings: list[Finding] = []
        if not path.is_file():
            self.stop("import-missing", "there is no such file", "Check the name of the source.")
        self.raw = self._content()

    @functools.cached_property
    def text(self) -> str:
        """The decoded content; raises `InputError` (`import-encoding`)."""
        try:
            return pasted_text(self.raw)
        except TextError as error:
            self.stop("import-encoding", error.message, error.fix, line=error.line)

    @property
    def name(self) -> str:
        """Name of the file, without its folder."""
        return self.path.name

    def lines(self) -> list[tuple[int, list[str]]]:
        """Return (line number from 1, words) of every line that is neither blank nor comment."""
        lines = []
        for number, line in enumerate(self.text.split("\n"), start=1):
            words = line.partition("#")[0].split()
            if words:
                lines.append((number, words))
        return lines

    def table(
        self,
        columns: Mapping[str, Collection[str]],
        *,
        needed: Collection[str] = (),
        numbers: Collection[str] = (),
        quantities: Mapping[str, Dimension] | None = None,
        empty: Mapping[str, str] | None = None,
        empty_fix: str = "Fill in every row; a spreadsheet saves merged cells as empty ones.",
        is_used: Callable[[str], object] | None = None,
    ) -> Table:
        """Return the text as a table, and tell the user in notes what is unused or defaulted.

        Raises `InputError` (`import-syntax`) with the line of each error.

        Parameters
        ----------
        columns
            The importer's name for each column, with the headings that a file may use for it.
        needed, numbers, quantities
            The columns that must exist, that hold numbers, and that hold values with units.
        empty
            By column, what an empty cell is read as. In other columns, an empty cell is an error.
        empty_fix
            The suggested fix for that error.
        is_used
            Accepts further columns by their heading. Their empty cells are unknown values.
        """
        try:
            table = read_table(
                self.text, columns, needed=needed, numbers=numbers, quantities=quantities
            )
        except TableError as error:
            self.stop("import-syntax", error.message, error.fix, line=error.line)
        self.note_ambiguous_points(table.separator)
        table = accounting.without_comments(table, needed)

        extra_columns: list[str] = []
        if is_used:
            extra_columns = [name for name in table.columns if is_used(name)]
        used_columns = {*columns, *needed, *extra_columns}
        accounting.note_unused(table.columns, table.rows, set(table.columns) - used_columns)
        if table.above:  # These lines look like data, but stand above the header.
            accounting.note(f"Not used, as the header comes later: {in_lines(table.above)}.")

        defaults = {**dict.fromkeys(extra_columns, "unknown"), **(empty or {})}
        accounting.note_defaults(table, defaults)
        self._refuse_empty_cells(table, used_columns - defaults.keys(), empty_fix)
        return table

    def _refuse_empty_cells(self, table: Table, names: Collection[str], fix: str) -> None:
        """Raise `InputError` if any of these columns has an empty cell."""
        columns = [column for column, name in enumerate(table.columns) if name in names]
        for line, cells in table.rows:
            headings = [table.header.cells[column] for column in columns if not cells[column]]
            if headings:
                verb = "are" if len(headings) > 1 else "is"
                self.add_error("import-syntax", f"{choices(headings)} {verb} empty", fix, line=line)
        self.stop_if_faulty()

    def json(
        self, fix: str, keys: Collection[str] | None, named: Mapping[str, int] | None = None
    ) -> Any:
        """Return the text as JSON; raises `InputError` (`import-syntax`, `duplicate-key`).

        `keys` are those that the importer uses. A note lists all others, unless `keys` is `None`.
        `named` exempts keys that the user chooses: `{"demands": 2}` accepts any key in the two
        levels below `demands`.
        """
        try:
            reading = read_json(self.text)
        except InputError as error:
            first = error.findings[0]
            self.stop("import-syntax", f"this is not JSON: {first.message}", fix, line=first.line)

        self._stop_at_findings(reading.findings)
        if keys is not None:
            accounting.note_unused_keys(accounting.unknown_keys(reading.data, keys, named or {}))
        return reading.data

    def document(self, fix: str) -> Any:
        """Return the text as JSON if it begins as JSON does, else as YAML; raises `InputError`."""
        # A command may have been copied with its output.
        self.text = _SHELL_COMMAND.sub(r"\1", self.text)
        if self.text.lstrip().startswith(("{", "[")):
            return self.json(fix, keys=None)

        try:
            reading = read_yaml(self.text)
        except InputError as error:
            first = error.findings[0]
            self.stop("import-syntax", first.message, fix, line=first.line)

        self._stop_at_findings(reading.findings)
        return reading.data

    def record[Record: BaseModel](self, model: type[Record], values: object, fix: str) -> Record:
        """Return JSON values as a record; raises `InputError` with the path of every error."""
        try:
            return model.model_validate(values)
        except ValidationError as error:
            for detail in error.errors():
                # Pydantic writes "Input should be ..."; the value itself says more.
                value = str(detail["input"])[:60]
                with_value = detail["msg"].replace("Input", f"`{value}`", 1)
                message = _MESSAGES.get(detail["type"], with_value)
                self.add_error("import-syntax", message, fix, path=format_path(detail["loc"]))
            self.stop_if_faulty()
            raise

    def note_ambiguous_points(self, separator: str) -> None:
        """Say how `6.100` is read in a table with semicolons, where it often means 6100."""
        if separator != ";":
            return
        ambiguous = ambiguous_points(self.text)
        if ambiguous:
            accounting.note(ambiguous.note(self.name))

    def add_error(
        self, code: str, message: str, fix: str, *, line: int | None = None, path: str = ""
    ) -> None:
        """Record an error at a `line`, or at the `path` of a key, without raising it."""
        where = str(self.path)
        self.findings.append(
            Finding(code=code, message=message, fix=fix, path=path, file=where, line=line)
        )

    def stop_if_faulty(self) -> None:
        """Raise `InputError` with every error noted so far, if there is one."""
        if len(self.findings) > SHOWN:
            more = len(self.findings) - SHOWN
            del self.findings[SHOWN:]
            message = f"{more} more errors in this file"
            self.add_error("import-syntax", message, _OTHER_KIND)
        if self.findings:
            raise InputError(self.findings)

    def stop(
        self, code: str, message: str, fix: str, *, line: int | None = None, path: str = ""
    ) -> NoReturn:
        """Note one error and raise `InputError` with all of them."""
        self.add_error(code, message, fix, line=line, path=path)
        self.stop_if_faulty()
        raise InputError(self.findings)

    def _stop_at_findings(self, findings: Iterable[Finding]) -> None:
        """Add a parser's errors, which lack the file name, and raise if there is any error."""
        self.findings += [replace(finding, file=str(self.path)) for finding in findings]
        self.stop_if_faulty()

    def _content(self) -> bytes:
        size = self.path.stat().st_size
        if size > LARGEST:
            message = f"the file has {size} bytes, more than {LARGEST}"
            self.stop("import-size", message, self._size_fix)
        return self.path.read_bytes()
