"""Replaces `{file: rows.csv}` by the file's table wherever a list of records is expected.

From there on the rows are read like a DataFrame, and become part of the instance. The fields for
large tables (`flow_table`, `demands.table`, `edge_table`) are read as arrays by their problems.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, TypeGuard

from pydantic_core import PydanticCustomError

from planner.loading.data_files.decimal_signs import TableError
from planner.loading.data_files.sidecars import KnownReader
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, put
from planner.loading.limits import ROW_CELLS, ROWS
from planner.loading.validation.file_table import rate_table_of, table_of, takes_unit
from planner.loading.validation.forms import Form
from planner.loading.words import choices, quote
from planner.models.base.derivation import RowFile
from planner.models.base.field_errors import fix_of
from planner.models.base.quantities import RATE, unit_in
from planner.models.base.rate_column import rate_column
from planner.models.base.record import node_name
from planner.models.base.sidecar import SidecarContent, SidecarReader
from planner.models.topologies.naming import Naming

_FOR_LONG_FILES = {
    "flows": "Give it as `flow_table`.",
    "pairs": "Give it as `demands.table`.",
    "edges": "Give `nodes`, and an `edge_table` with only `a`, `b`, `cost` and `max_rate`.",
}
"""Suggested fixes, by the name of a list."""
_LISTED_ONLY = {"bandwidth", "latency", "min_rate"}
"""Fields of an edge that the arrays of an `edge_table` do not have."""


def names_file(value: Any) -> TypeGuard[dict[str, Any]]:
    """Return whether a value is `{file: NAME}`, with or without a `unit`."""
    return (
        isinstance(value, dict)
        and isinstance(value.get("file"), str)
        and isinstance(value.get("unit"), str | None)
        and value.keys() <= {"file", "unit"}
    )


def with_file_rows(
    document: Document, form: Form, sidecars: SidecarReader | None, path: Path = ()
) -> Document:
    """Return the document with the tables of the files inside the value at `path`.

    Raises `InputError` for a file that cannot be read.
    """
    opener = _Opener(document, KnownReader({}, sidecars))
    opener.visit(at(document.data, path), form, path, path)
    return opener.document


class _Opener:
    """Walks through a document along the types of an instance, and reads the files of rows.

    A `path` has the keys as they are written, and a `field` has them in our spelling.
    """

    def __init__(self, document: Document, sidecars: SidecarReader) -> None:
        self.document = document
        self._sidecars = sidecars

    def visit(self, data: Any, form: Form, path: Path, field: Path) -> None:
        """Read the files in a value."""
        if isinstance(data, list) and form.entry.deep:
            for position, entry in enumerate(data):
                self.visit(entry, form.entry, (*path, position), (*field, position))
        elif names_file(data) and form.entry.fields and "file" not in form.fields:
            self._list(data, form.entry, path, field)
        elif isinstance(data, dict) and form.is_demands:
            self._demands(data, form, path, field)
        elif isinstance(data, dict):
            self._record(data, form, path, field)

    def _record(self, data: dict[str, Any], form: Form, path: Path, field: Path) -> None:
        for key, value in data.items():
            if not isinstance(value, list | dict):
                continue
            meant = form.field_for(key) or (form.graph and form.graph.field_for(key))
            name = meant.name if meant else key
            if name == "edge_table" and meant and names_file(value) and "edges" not in data:
                self._edge_table(data, key, form.at("edges").entry, path, field)
            else:
                self.visit(value, form.at(name), (*path, key), (*field, name))

    def _list(self, given: dict[str, Any], record: Form, path: Path, field: Path) -> None:
        """Put a file's table in the place of its name."""
        file = given["file"]
        unit = given.get("unit")
        content = self._content(file, path)
        if "corner" in list(content.arrays):
            fix = "Give a row per entry, or a traffic matrix as `demands: {file: NAME}`."
            raise self.document.error("sidecar-array", path, f"{quote(file)} is a matrix", fix)
        if not _fits(len(content.lines), len(content.arrays)):
            message = f"{quote(file)} has more than {ROWS:,} rows or {ROW_CELLS:,} cells"
            fix = _FOR_LONG_FILES.get(str(field[-1]), "Reduce the data.")
            raise self.document.error("sidecar-too-large", path, message, fix)

        with self._placing_errors(file, path):
            table = table_of(content, record, unit)
        if unit is not None and not any(takes_unit(x, record, unit) for x in table["columns"]):
            self._note(f"`unit: {unit}` applies to no column of {quote(file)}.")
        self._put(table, record, file, path, field)

    def _demands(self, data: dict[str, Any], form: Form, path: Path, field: Path) -> None:
        """Read a file that stands for all demands, for `matrix` or for `table`."""
        keys = [key.name if key else None for key in map(form.field_for, data)]
        is_table = keys in (["table"], ["matrix"])
        given = next(iter(data.values())) if is_table else data
        if not names_file(given):
            self._record(data, form, path, field)
            return

        file = given["file"]
        unit = given.get("unit")
        pair = form.at("pairs").entry
        content = self._csv(file)
        heading = _listed_rates(content, unit) if content else None
        pairs = (*field, "pairs")
        if content and heading:
            with self._placing_errors(file, path):
                table = rate_table_of(content, heading, pair, unit)
            self._set(path, {})
            self._put(table, pair, file, (*path, "pairs"), pairs)
        elif content and not is_table and _lists_sizes(content, unit):
            self._set(path, {})
            self._list(given, pair, (*path, "pairs"), pairs)
        elif keys != ["table"]:
            self._set(path, {"table": given})

    def _edge_table(
        self, graph: dict[str, Any], key: str, edge: Form, path: Path, field: Path
    ) -> None:
        """Read an `edge_table` as `edges` where arrays would lose a column, or lack the nodes."""
        given = graph[key]
        content = self._csv(given["file"])
        if content is None:
            return
        lost = _LISTED_ONLY & {x.name for x in map(edge.field_for, content.arrays) if x}
        has_nodes = "cluster" in self.document.data or "nodes" in map(str.lower, graph)
        if has_nodes and not lost:
            return
        if has_nodes and self.document.data.get("schema_version") == 1:
            fix = f"write `edges: {{file: {given['file']}}}` instead of `edge_table`"
            self._note(f"To use {choices(sorted(lost))}, {fix}.")
            return

        edges = (*path, "edges")
        self.document = self.document.moved((*path, key), edges)
        self._list(given, edge, edges, (*field, "edges"))
        self._set(edges, _with_named_ends(at(self.document.data, edges), edge, graph.get("nodes")))

    def _content(self, file: str, path: Path) -> SidecarContent:
        if not file.lower().endswith(".csv"):
            message = f"{quote(file)} is not a `.csv` file"
            raise self.document.error("sidecar-format", path, message, "Save the rows as CSV.")
        try:
            return self._sidecars(file)
        except PydanticCustomError as error:
            raise self.document.error(error.type, path, error.message(), fix_of(error)) from None

    def _csv(self, file: str) -> SidecarContent | None:
        """Return a CSV file of a field that takes arrays too, whose validation reports errors."""
        with contextlib.suppress(PydanticCustomError):
            return self._sidecars(file) if file.lower().endswith(".csv") else None
        return None

    @contextlib.contextmanager
    def _placing_errors(self, file: str, path: Path) -> Iterator[None]:
        try:
            yield
        except TableError as error:
            message = f"line {error.line} of {quote(file)}: {error.message}"
            raise self.document.error("sidecar-table", path, message, error.fix) from None

    def _put(self, table: dict[str, Any], record: Form, file: str, path: Path, field: Path) -> None:
        self._set(path, table)
        keys = {heading: record.field_for(heading) for heading in table["columns"]}
        columns = {key.name: heading for heading, key in keys.items() if key}
        row_files = (*self.document.row_files, RowFile(field, file, table["lines"], columns))
        self.document = replace(self.document, row_files=row_files)

    def _set(self, path: Path, value: Any) -> None:
        self.document = self.document.changed(put(self.document.data, path, value))

    def _note(self, note: str) -> None:
        if note not in self.document.notes:
            self.document = self.document.changed(self.document.data, notes=(note,))


def _fits(rows: int, columns: int) -> bool:
    return rows <= ROWS and rows * columns <= ROW_CELLS


def _lists_sizes(content: SidecarContent, unit: str | None) -> bool:
    """Return whether a traffic table has a row per size, and few enough to be listed."""
    is_long_form = "corner" not in list(content.arrays)
    has_sizes = rate_column(content, unit) is None
    return is_long_form and has_sizes and _fits(len(content.lines), len(content.arrays))


def _listed_rates(content: SidecarContent, unit: str | None) -> str | None:
    """Return the heading of a traffic table's rates, unless they are left to the array reader.

    That reader takes long tables and nodes by position, and reports contradicting units.
    """
    heading = rate_column(content, unit)
    if heading is None:
        return None
    arrays = content.arrays
    ends = ("from",) if heading == "matrix" else ("from", "to")
    has_names = all(end in arrays and arrays[end].dtype.kind == "U" for end in ends)
    units = {unit, unit_in(content.title(heading), RATE)} - {None}
    is_listed = has_names and len(units) < 2 and _fits(arrays[heading].size, len(arrays))
    return heading if is_listed else None


def _with_named_ends(table: dict[str, Any], edge: Form, nodes: Any) -> dict[str, Any]:
    """Return an `edge_table` whose ends are all positions in `nodes` with names in their place."""
    if not isinstance(nodes, int | list):
        return table
    names = Naming(nodes if isinstance(nodes, int) else list(map(node_name, nodes)), "node")
    keys = enumerate(map(edge.field_for, table["columns"]))
    ends = [position for position, key in keys if key and key.name in edge.ends]
    cells = {row[end] for row in table["data"] for end in ends}
    if not all(cell and cell.isdecimal() and int(cell) < len(names) for cell in cells):
        return table
    rows = [
        [names[int(cell)] if position in ends else cell for position, cell in enumerate(row)]
        for row in table["data"]
    ]
    return {**table, "data": rows}
