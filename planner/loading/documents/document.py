"""A document: plain data, and the place of every key and value in its file."""

import functools
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path as FilePath
from typing import Any

from planner.loading.documents import files
from planner.loading.documents.json_reader import read_json
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.documents.places import Place, Reading, Spot
from planner.loading.documents.text import tidy
from planner.loading.documents.toml_reader import read_toml
from planner.loading.documents.tree import at, put, remove
from planner.loading.documents.values import check_values, plain
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.limits import DOCUMENT_BYTES, FINDINGS, TOML_BYTES
from planner.loading.words import printable, shorten
from planner.models.base.derivation import Derivation, RowFile
from planner.models.base.errors import Finding, InputError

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

_FORMATS = {
    ".yaml": read_yaml,
    ".yml": read_yaml,
    ".json": read_json,
    ".toml": read_toml,
}
_HARD_BLANKS = re.compile(r"^[ \u00a0]+|(?<=[-:,=\[{])[ \u00a0]+", re.MULTILINE)
_LOOKS_LIKE_TOML = re.compile(r"\s*(?:#[^\n]*\n\s*)*(?:\[\[?[\w.\" -]+\]|[\w.\"-]+\s*=)")


@dataclass(frozen=True, eq=False, kw_only=True)
class Document:
    """Plain data (`None`, bool, int, float, str, list, dict) and where it was written."""

    data: Any
    file: str | None = None
    """Name of the file, as it was given."""
    findings: tuple[Finding, ...] = ()
    """Errors that were found while reading and do not keep the rest from being checked."""
    spellings: tuple[tuple[str, str], ...] = ()
    """Keys and choices that are spelled otherwise than ours: as written, and as read."""
    unused: tuple[str, ...] = ()
    """Columns of tables and attributes of graphs that stand for no field."""
    scan: Callable[[], Spot] | None = None
    """Finds where everything stands in the file."""
    touched: tuple[Path, ...] = ()
    """Paths whose values do not come from the file but from `touched_by`."""
    touched_by: str = "--set"
    notes: tuple[str, ...] = ()
    """What was approximated or left out in making the data from what was written."""
    source_of: Callable[[Path], Path | None] | None = None
    """Finds where a value that is not in the file was derived from."""
    sources: Mapping[str, str] = field(default_factory=dict)
    """As `Expansion.sources`."""
    efficiencies: Mapping[str, float] = field(default_factory=dict)
    """As `Expansion.efficiencies`."""
    inlined: tuple[tuple[Path, "Document"], ...] = ()
    """Paths of values that are top-level fields of other files, and those files."""
    moves: tuple[tuple[Path, Path], ...] = ()
    """The old and the new path of each value that was moved, in order."""
    row_files: tuple[RowFile, ...] = ()
    synonyms: Mapping[Path, str] = field(default_factory=dict)

    @functools.cached_property
    def _root(self) -> Spot | None:
        return self.scan() if self.scan is not None else None

    @property
    def derivation(self) -> Derivation:
        """Where the values come from; a list with an overridden entry is no longer its file's."""
        unchanged = tuple(
            rows
            for rows in self.row_files
            if not any(path[: len(rows.path)] == rows.path for path in self.touched)
        )
        return Derivation(
            sources=self.sources,
            efficiencies=self.efficiencies,
            row_files=unchanged,
            synonyms=self.synonyms,
        )

    def place(self, path: Path, *, at_key: bool = False) -> Place | None:
        """Return where the value (or, `at_key`, the key) at `path` stands.

        A value that begins on a later line than its key is looked for at its key, and a path that
        is not in the file at the nearest value around it. Returns `None` for data without a file.
        """
        if self._root is None:
            return None
        for old, new in reversed(self.moves):
            if path[: len(new)] == new:
                path = (*old, *path[len(new) :])
        spot, depth = self._root.find(path)
        if spot.key is not None and (
            at_key or depth < len(path) or spot.place.line > spot.key.line
        ):
            return spot.key
        return spot.place

    def finding(
        self, code: str, path: Path, message: str, fix: str, *, at_key: bool = False
    ) -> Finding:
        """Return a finding that names the file and the place of `path`."""
        if self.source_of is not None and (source := self.source_of(path)) is not None:
            message = f"{message} (in `{format_path(path)}`, which is derived from this)"
            path = source
        is_touched = any(path[: len(prefix)] == prefix for prefix in self.touched)
        for prefix, other in () if is_touched else self.inlined:
            if path[: len(prefix)] == prefix:
                return other.finding(code, path[len(prefix) - 1 :], message, fix, at_key=at_key)
        place = None if is_touched else self.place(path, at_key=at_key)
        found = Finding(
            code=code,
            message=printable(shorten(message, 500)),
            fix=printable(shorten(fix, 1000)),
            path=printable(shorten(format_path(path), 200)),
            file=self.touched_by if is_touched else self.file,
            line=place.line if place else None,
            column=place.column if place else None,
        )
        if row := self._row_of(path):
            return replace(found, file=printable(row[0]), line=row[1], column=None)
        return found

    def _row_of(self, path: Path) -> tuple[str, int] | None:
        """Return the CSV file and the line that hold a value, unless it was overridden."""
        for rows in self.row_files:
            depth = len(rows.path)
            if path[:depth] != rows.path or len(path) == depth:
                continue
            row = path[depth]
            is_changed = any(len(x) > depth and path[: len(x)] == x for x in self.touched)
            if isinstance(row, int) and row < len(rows.lines) and not is_changed:
                return rows.file, rows.lines[row]
        return None

    def path_of(self, finding: Finding) -> Path:
        """Return the path of a finding; it is empty for one of an override or of another file."""
        return parse_path(finding.path)[0] if finding.file == self.file else ()

    def error(self, code: str, path: Path, message: str, fix: str) -> InputError:
        """Return an error with that one finding."""
        return InputError([self.finding(code, path, message, fix)])

    def with_unique_keys(self) -> "Document":
        """Return the document, for readers that ignore its other findings; raises `InputError`."""
        if repeated := [found for found in self.findings if found.code == "duplicate-key"]:
            raise InputError(repeated)
        return self

    def part(self, path: Path) -> "Document":
        """Return what stands at `path` as a document of its own, with the lines of this file."""
        root = self._root
        scan = None if root is None else lambda: root.find(path)[0]
        return Document(data=at(self.data, path), file=self.file, scan=scan)

    def report(self, findings: Iterable[Finding]) -> list[Finding]:
        """Return the document's own and further findings by line, cut after `limits.FINDINGS`.

        What a value itself is accused of is not said again of the field it stands in.
        """
        accused = {found.path for found in self.findings if found.code != "duplicate-key"}
        others = (found for found in findings if found.path not in accused)
        ordered = sorted(
            dict.fromkeys((*self.findings, *others)),
            key=lambda found: (found.line is None, found.line or 0, found.column or 0),
        )
        if len(ordered) > FINDINGS:
            more = "further errors are not shown"
            last = Finding(
                code="more-faults", message=more, fix="Fix the errors above first.", file=self.file
            )
            ordered[FINDINGS:] = [last]
        return ordered

    def moved(self, old: Path, new: Path) -> "Document":
        """Return the document with a value at another path; its errors keep their lines."""
        data = put(remove(self.data, old), new, at(self.data, old))
        return replace(self, data=data, moves=(*self.moves, (old, new)))

    def path_after_moves(self, path: Path) -> Path:
        """Return where a path of the file leads now."""
        for old, new in self.moves:
            if path[: len(old)] == old:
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
        """Return the document with other data, and what more there is to say of it."""
        # A list that an override replaces no longer comes from its file.
        kept = (x for x in self.row_files if not any(x.path[: len(y)] == y for y in touched))
        return replace(
            self,
            data=data,
            row_files=tuple(kept),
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
    name, reader = printable(file), _FORMATS.get(FilePath(file).suffix.lower())
    text = tidy(text)
    if "\u00a0" in text:  # Text copied from a page has them where a format wants blanks.
        text = _HARD_BLANKS.sub(lambda blanks: " " * len(blanks[0]), text)
    try:
        reading = (reader or _guess(text))(text) if text.strip() else None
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
    return document.changed(copied, findings=_check(document))


def _document(reading: Reading, name: str) -> Document:
    document = Document(
        data=reading.data,
        file=name,
        findings=tuple(_in_file(reading.findings, name)),
        scan=functools.cache(reading.scan),
    )
    try:
        return document.changed(document.data, findings=_check(document))
    except InputError as error:
        raise InputError([*document.findings, *_in_file(error.findings, name)]) from None


def _check(document: Document) -> tuple[Finding, ...]:
    return tuple(
        document.finding(issue.code, issue.loc, issue.message, issue.fix)
        for issue in check_values(document.data)
    )


def _guess(text: str) -> Callable[[str], Reading]:
    if text.lstrip()[:1] == "{":
        return read_json
    return read_toml if _LOOKS_LIKE_TOML.match(text) else read_yaml


def _in_file(findings: tuple[Finding, ...], name: str) -> list[Finding]:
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
