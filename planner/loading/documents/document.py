"""A document: plain data read from YAML, JSON or TOML, which can locate errors in its source.

Loading transforms the data in several steps, each of which returns a new `Document`. The document
records where values came from, so that `finding` can point at what the user wrote: a line of the
file, an override, another document or a row of a CSV file.
"""

import functools
import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path as FilePath
from typing import Any

from planner.loading.documents import files
from planner.loading.documents.parsers import parse
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.documents.places import Place, Reading, Spot
from planner.loading.documents.tree import at, put, remove
from planner.loading.documents.values import check_values, plain
from planner.loading.limits import DOCUMENT_BYTES, MAX_FINDINGS, TOML_BYTES
from planner.loading.words import printable, quote, shorten
from planner.models.base.derivation import Derivation, RowFile
from planner.models.base.errors import Finding, InputError, Issue

INPUT_ERRORS = {
    "document-empty": (
        "The file is empty.",
        "only comments",
        "Write an instance, or start from `planner new`.",
    ),
    "duplicate-key": (
        "A key occurs twice in one mapping, possibly in different spellings.",
        "`link_rate` and later `Link Rate`",
        "Keep one of the two.",
    ),
    "more-faults": (
        "There are more than 200 errors; the rest are not shown.",
        "a wrong unit in every line",
        "Fix the errors above first.",
    ),
}


@dataclass(frozen=True, eq=False, kw_only=True)
class Document:
    """Plain data (`None`, bool, int, float, str, list, dict) and where it was written."""

    data: Any
    file: str | None = None
    """Name of the file, as it was given."""
    findings: tuple[Finding, ...] = ()
    """Errors that were found while reading and do not keep the rest from being checked."""
    spellings: tuple[tuple[str, str], ...] = ()
    """Keys and choices that differ from the schema's spelling: as written, and as read."""
    unused: tuple[str, ...] = ()
    """Columns of tables and attributes of graphs that stand for no field."""
    scan: Callable[[], Spot] | None = None
    """Builds the tree of the lines and columns of all values, which only errors need."""
    touched: tuple[Path, ...] = ()
    """Paths whose values come from an override instead of the file."""
    touched_by: str = "--set"
    """What errors show instead of the file name for those values."""
    notes: tuple[str, ...] = ()
    """What was approximated or left out in making the data from what was written."""
    source_of: Callable[[Path], Path | None] | None = None
    """Finds where a value that is not in the file was derived from."""
    sources: Mapping[str, str] = field(default_factory=dict)
    """For each derived path, the field that users edit: `{"clusters[0]": "cluster.pools[1]"}`."""
    efficiencies: Mapping[str, float] = field(default_factory=dict)
    """For lists such as `topology.links`, their payload rates as a share of the written rates."""
    inlined: tuple[tuple[Path, "Document"], ...] = ()
    """Paths of values that are top-level fields of other files, and those files."""
    moves: tuple[tuple[Path, Path], ...] = ()
    """The old and the new path of each value that was moved, in order."""
    row_files: tuple[RowFile, ...] = ()
    """The lists that were read from CSV files, with the line of each entry."""
    synonyms: Mapping[Path, str] = field(default_factory=dict)
    """The user's key for a field of a list's entries: `capacity` for `(topology, links, rate)`."""

    @functools.cached_property
    def _root_spot(self) -> Spot | None:
        return self.scan() if self.scan is not None else None

    @property
    def derivation(self) -> Derivation:
        """Where the values come from; a list with an overridden entry is no longer its file's."""
        unchanged = tuple(
            row_file for row_file in self.row_files if not self.has_override_in(row_file.path)
        )
        return Derivation(
            sources=self.sources,
            efficiencies=self.efficiencies,
            row_files=unchanged,
            synonyms=self.synonyms,
        )

    def is_overridden(self, path: Path) -> bool:
        """Return whether the value at `path` comes from an override."""
        return _is_within_any(path, self.touched)

    def has_override_in(self, path: Path) -> bool:
        """Return whether an override has set the value at `path`, or any part of it."""
        return any(_starts_with(override, path) for override in self.touched)

    def place(self, path: Path, *, at_key: bool = False) -> Place | None:
        """Return where the value (or, `at_key`, the key) at `path` stands.

        A value that begins on a later line than its key is looked for at its key, and a path that
        is not in the file at the nearest value around it. Returns `None` for data without a file.
        """
        if self._root_spot is None:
            return None

        # `find` follows the path as far as the file has it. The spot that it reaches has the
        # `place` of a value and that of its `key`, which a list's entry lacks.
        path = self._path_before_moves(path)
        spot, steps_found = self._root_spot.find(path)
        if spot.key is None:
            return spot.place
        is_missing = steps_found < len(path)
        begins_below_key = spot.place.line > spot.key.line
        if at_key or is_missing or begins_below_key:
            return spot.key
        return spot.place

    def finding(
        self, code: str, path: Path, message: str, fix: str, *, at_key: bool = False
    ) -> Finding:
        """Return a finding that names the file and the place of `path`."""
        if empty := self._empty_file_behind(code, path):
            code, path = "sidecar-table", empty.path
            message = f"{quote(empty.file)} has no rows"
            fix = "Add a row for each entry below its header."

        # A derived value is reported at the field from which it was derived.
        source = self.source_of(path) if self.source_of is not None else None
        if source is not None:
            message = f"{message} (in `{format_path(path)}`, which is derived from this)"
            path = source

        # A value from another document is reported there.
        is_overridden = self.is_overridden(path)
        if not is_overridden and (origin := self._inlined_origin(path)):
            other, other_path = origin
            return other.finding(code, other_path, message, fix, at_key=at_key)

        place = None if is_overridden else self.place(path, at_key=at_key)
        found = Finding(
            code=code,
            message=printable(shorten(message, 500)),
            fix=printable(shorten(fix, 1000)),
            path=printable(shorten(format_path(path), 200)),
            file=self.touched_by if is_overridden else self.file,
            line=place.line if place else None,
            column=place.column if place else None,
        )

        # A value from a CSV file is reported at its row.
        if csv_row := self._csv_row_of(path):
            file, line = csv_row
            return replace(found, file=printable(file), line=line, column=None)
        return found

    def located(self, issue: Issue, *, at_key: bool = False) -> Finding:
        """Return an issue as a finding, with its file and line."""
        return self.finding(issue.code, issue.loc, issue.message, issue.fix, at_key=at_key)

    def _inlined_origin(self, path: Path) -> "tuple[Document, Path] | None":
        """Return the other document that a value came from, if any, and its path there.

        With `cluster: {file: site.yaml}`, the value `cluster.gpu` is the field `gpu` of that file.
        """
        for prefix, other in self.inlined:
            if _starts_with(path, prefix):
                key_index = len(prefix) - 1  # The prefix ends in the other document's key.
                return other, path[key_index:]
        return None

    def _empty_file_behind(self, code: str, path: Path) -> RowFile | None:
        """Return the CSV file without rows that causes an error. Other lists may well be empty."""
        for row_file in self.row_files:
            if row_file.lines:
                continue
            parent = row_file.path[:-1]
            is_needed_choice = code == "one-of" and path == parent
            # A graph that lists no nodes takes them from its links.
            implies_nodes = code == "missing-key" and path == (*parent, "nodes")
            if path == row_file.path or is_needed_choice or implies_nodes:
                return row_file
        return None

    def _csv_row_of(self, path: Path) -> tuple[str, int] | None:
        """Return the CSV file and the line that hold a value, unless it was overridden."""
        for row_file in self.row_files:
            # If the list is `topology.links`, then `topology.links[3].rate` lies in its row 3.
            list_depth = len(row_file.path)
            is_inside_list = _starts_with(path, row_file.path) and len(path) > list_depth
            if not is_inside_list:
                continue
            row = path[list_depth]

            # Only overrides of single rows or cells count: the list itself came from the file.
            deeper_overrides = (override for override in self.touched if len(override) > list_depth)
            is_overridden = _is_within_any(path, deeper_overrides)
            if isinstance(row, int) and row < len(row_file.lines) and not is_overridden:
                return row_file.file, row_file.lines[row]
        return None

    def path_of(self, finding: Finding) -> Path:
        """Return the path of a finding; it is empty for one of an override or of another file."""
        return parse_path(finding.path)[0] if finding.file == self.file else ()

    def error(self, code: str, path: Path, message: str, fix: str) -> InputError:
        """Return an error with that one finding."""
        return InputError([self.finding(code, path, message, fix)])

    def with_unique_keys(self) -> "Document":
        """Return the document if no key is repeated, and otherwise raise `InputError`."""
        if repeated := [found for found in self.findings if found.code == "duplicate-key"]:
            raise InputError(repeated)
        return self

    def part(self, path: Path) -> "Document":
        """Return what stands at `path` as a document of its own, with the lines of this file."""
        root = self._root_spot
        data = at(self.data, path)
        if root is None:
            return Document(data=data, file=self.file)

        def scan() -> Spot:
            spot, _ = root.find(path)
            return spot

        return Document(data=data, file=self.file, scan=scan)

    def report(self, findings: Iterable[Finding]) -> list[Finding]:
        """Return the document's own and further findings by line, cut after `MAX_FINDINGS`."""
        # An unreadable value, such as NaN, fails validation too, and is reported only once. A
        # repeated key says nothing about its value, so it hides no other finding.
        reported_paths = {found.path for found in self.findings if found.code != "duplicate-key"}
        others = (found for found in findings if found.path not in reported_paths)

        distinct = dict.fromkeys((*self.findings, *others))
        ordered = sorted(distinct, key=_position_in_file)
        if len(ordered) > MAX_FINDINGS:
            more = "further errors are not shown"
            last = Finding(
                code="more-faults", message=more, fix="Fix the errors above first.", file=self.file
            )
            ordered[MAX_FINDINGS:] = [last]
        return ordered

    def moved(self, old: Path, new: Path) -> "Document":
        """Return the document with a value at another path; its errors keep their lines."""
        data = put(remove(self.data, old), new, at(self.data, old))
        return replace(self, data=data, moves=(*self.moves, (old, new)))

    def _path_before_moves(self, path: Path) -> Path:
        """Return the path that a value has in the file."""
        for old, new in reversed(self.moves):
            if _starts_with(path, new):
                path = (*old, *path[len(new) :])
        return path

    def path_after_moves(self, path: Path) -> Path:
        """Return where a path of the file leads now."""
        for old, new in self.moves:
            if _starts_with(path, old):
                path = (*new, *path[len(old) :])
        return path

    def changed(
        self,
        data: Any,
        *,
        findings: tuple[Finding, ...] = (),
        spellings: tuple[tuple[str, str], ...] = (),
        touched: tuple[Path, ...] = (),
        touched_by: str | None = None,
        notes: tuple[str, ...] = (),
    ) -> "Document":
        """Return the document with other data; the given tuples are appended to its own."""
        # A list that an override replaces no longer comes from its file.
        row_files = tuple(
            row_file for row_file in self.row_files if not _is_within_any(row_file.path, touched)
        )
        return replace(
            self,
            data=data,
            row_files=row_files,
            findings=(*self.findings, *findings),
            spellings=(*self.spellings, *spellings),
            touched=(*self.touched, *touched),
            touched_by=touched_by or self.touched_by,
            notes=(*self.notes, *notes),
        )


def load_document(path: str | FilePath) -> Document:
    """Read a YAML, JSON or TOML file, by its suffix or else by its look.

    Raises `InputError` where the file cannot be read at all: `file-missing`, `file-unreadable`,
    `file-too-large`, `file-encoding`, `yaml-syntax`, `yaml-documents`, `json-syntax`,
    `toml-syntax`, `too-deep`, `too-many-values`, `document-empty`. Errors that leave the rest
    readable (repeated keys, NaN, tags) are the `findings` of the document.
    """
    path = FilePath(path)
    limit = TOML_BYTES if path.suffix.lower() == ".toml" else DOCUMENT_BYTES
    return from_text(files.read_text(path, limit), str(path))


def from_text(text: str, file: str) -> Document:
    """Return what `load_document` would for a file of that name and text, with Unix line ends."""
    name = printable(file)
    try:
        reading = parse(text, file)
    except InputError as error:
        raise InputError(_in_file(error.findings, name)) from None
    if reading is None or reading.data is None:
        message = "the file contains no instance"
        fix = "Write one, or start from `planner new`."
        raise InputError([Finding(code="document-empty", message=message, fix=fix, file=name)])
    return _document(reading, name)


def from_data(data: Mapping[str, Any]) -> Document:
    """Return a document of Python data, which have no file.

    Raises `InputError` (`too-deep`, `too-many-values`, `key-not-text`).
    """
    copied = plain(data)
    document = Document(data=copied)
    return document.changed(copied, findings=_invalid_values(document))


def _document(reading: Reading, name: str) -> Document:
    """Return the document of a parsed file, with findings for values that no field can hold."""
    document = Document(
        data=reading.data,
        file=name,
        findings=tuple(_in_file(reading.findings, name)),
        scan=functools.cache(reading.scan),
    )
    try:
        return document.changed(document.data, findings=_invalid_values(document))
    except InputError as error:
        raise InputError([*document.findings, *_in_file(error.findings, name)]) from None


def _invalid_values(document: Document) -> tuple[Finding, ...]:
    return tuple(document.located(issue) for issue in check_values(document.data))


def _position_in_file(finding: Finding) -> tuple[float, int]:
    """Return the line and the column; a finding without a line comes after the end."""
    return (math.inf if finding.line is None else finding.line), finding.column or 0


def _starts_with(path: Path, prefix: Path) -> bool:
    return path[: len(prefix)] == prefix


def _is_within_any(path: Path, prefixes: Iterable[Path]) -> bool:
    """Return whether a path is one of the prefixes, or leads to a value inside one of them."""
    return any(_starts_with(path, prefix) for prefix in prefixes)


def _in_file(findings: tuple[Finding, ...], name: str) -> list[Finding]:
    """Return a parser's findings with the file's name, and with control characters escaped."""
    return [
        replace(
            finding,
            file=name,
            message=printable(finding.message),
            fix=printable(finding.fix),
            path=printable(shorten(finding.path, 200)),
        )
        for finding in findings
    ]
