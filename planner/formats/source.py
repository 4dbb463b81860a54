"""A text file that is being imported: its lines, and every error found in them."""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn, TypeVar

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
        "The source is not text, or uses a code page that it does not declare.",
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

Record = TypeVar("Record", bound=BaseModel)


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
    """Return a number from 0 to below 1, or `None`."""
    if not re.fullmatch(r"[0-9]{0,15}\.?[0-9]{0,15}([eE]-?[0-9]{1,2})?", word):
        return None
    try:
        value = float(word)
    except ValueError:
        return None
    return value if value < 1 else None


class Source:
    """The text of one file; errors are collected and raised all at once.

    Raises `InputError` with `import-missing`, `import-size` or `import-encoding` when the file
    cannot be read. `size_fix` is the advice for a file that is too large.
    """

    def __init__(self, path: Path, size_fix: str = _OTHER_KIND) -> None:
        self.path = path
        self._size_fix = size_fix
        self.findings: list[Finding] = []
        self.text = self._read()

    @property
    def name(self) -> str:
        """Name of the file, without its folder."""
        return self.path.name

    def lines(self) -> list[tuple[int, list[str]]]:
        """Return (line number from 1, words) of every line that is neither blank nor comment."""
        rows = [
            (number, line.partition("#")[0].split())
            for number, line in enumerate(self.text.split("\n"), start=1)
        ]
        return [(number, words) for number, words in rows if words]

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
        """Return the text as a table, see `planner.loading.data_files.tables.read_table`.

        Columns that the caller does not declare are named in a note. An empty cell is refused,
        unless `empty` says what it is read as; that is then named with its lines. `is_used` accepts
        further columns by their heading, in which an empty cell is an unknown value.
        Raises `InputError` (`import-syntax`) with the line of what is wrong.
        """
        try:
            table = read_table(
                self.text, columns, needed=needed, numbers=numbers, quantities=quantities
            )
        except TableError as error:
            self.stop("import-syntax", error.message, error.fix, line=error.line)
        self.note_ambiguous_points(table.separator)
        # In a column that is not needed, `#A1` is more likely a label.
        comments = {line for line, cells in table.rows if re.match(r"#\D", cells[0])}
        if comments and table.columns[0] in needed:
            accounting.note(f"Left out as a comment: {in_lines(sorted(comments))}.")
            table = replace(table, rows=[row for row in table.rows if row.line not in comments])
        further = dict.fromkeys(filter(is_used, table.columns) if is_used else (), "unknown")
        used = {*columns, *needed, *further}
        accounting.note_unused(table.columns, table.rows, set(table.columns) - used)
        if table.above:
            accounting.note(f"Not used, as the header comes later: {in_lines(table.above)}.")
        defaults = {**further, **(empty or {})}
        accounting.note_defaults(table, defaults)
        required = [at for at, name in enumerate(table.columns) if name in used - defaults.keys()]
        for line, cells in table.rows:
            if missing := [table.header.cells[at] for at in required if not cells[at]]:
                message = f"{choices(missing)} {'are' if missing[1:] else 'is'} empty"
                self.add_error("import-syntax", message, empty_fix, line=line)
        self.stop_if_faulty()
        return table

    def json(
        self, fix: str, keys: Collection[str] | None, named: Mapping[str, int] | None = None
    ) -> Any:
        """Return the text as JSON; raises `InputError` (`import-syntax`, `duplicate-key`).

        Keys other than `keys` are named in a note, unless that is `None`. `named` holds the keys
        below which some levels are keyed by the user's names, with the number of these levels.
        """
        try:
            reading = read_json(self.text)
        except InputError as error:
            first = error.findings[0]
            self.stop("import-syntax", f"this is not JSON: {first.message}", fix, line=first.line)
        self.findings += [replace(each, file=str(self.path)) for each in reading.findings]
        self.stop_if_faulty()
        if keys is not None:
            accounting.note_unused_keys(accounting.unknown_keys(reading.data, keys, named or {}))
        return reading.data

    def document(self, fix: str) -> Any:
        """Return the text as JSON if it begins as JSON does, else as YAML; raises `InputError`."""
        # A command may have been copied with its output.
        self.text = re.sub(r"\A(\s*).{0,200}[$%>#] +(aws|kubectl|cat) .*", r"\1", self.text)
        if self.text.lstrip().startswith(("{", "[")):
            return self.json(fix, None)
        try:
            reading = read_yaml(self.text)
        except InputError as error:
            self.stop("import-syntax", error.findings[0].message, fix, line=error.findings[0].line)
        self.findings += [replace(each, file=str(self.path)) for each in reading.findings]
        self.stop_if_faulty()
        return reading.data

    def record(self, model: type[Record], values: object, fix: str) -> Record:
        """Return JSON values as a record; raises `InputError` with the path of every error."""
        try:
            return model.model_validate(values)
        except ValidationError as error:
            for each in error.errors():
                general = each["msg"].replace("Input", f"`{str(each['input'])[:60]}`", 1)
                message = _MESSAGES.get(each["type"], general)
                self.add_error("import-syntax", message, fix, path=format_path(each["loc"]))
            self.stop_if_faulty()
            raise

    def note_ambiguous_points(self, separator: str) -> None:
        """Say how `6.100` is read in a table with semicolons, where it often means 6100."""
        if separator == ";" and (ambiguous := ambiguous_points(self.text)):
            accounting.note(ambiguous.note(self.name))

    def add_error(
        self, code: str, message: str, fix: str, *, line: int | None = None, path: str = ""
    ) -> None:
        """Note one error."""
        where = str(self.path)
        self.findings.append(
            Finding(code=code, message=message, fix=fix, path=path, file=where, line=line)
        )

    fault = add_error  # Released name, for formats that live in other packages.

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

    def _read(self) -> str:
        if not self.path.is_file():
            self.stop("import-missing", "there is no such file", "Check the name of the source.")
        try:
            return pasted_text(self._content())
        except TextError as error:
            self.stop("import-encoding", error.message, error.fix, line=error.line)

    def _content(self) -> bytes:
        size = self.path.stat().st_size
        if size > LARGEST:
            message = f"the file has {size} bytes, more than {LARGEST}"
            self.stop("import-size", message, self._size_fix)
        return self.path.read_bytes()
