"""Finds the square tables of GPUs that topology tools print, in a text that may be a pasted log.

            GPU0  GPU1  NIC0  CPU Affinity
    GPU0     X    NV18  SYS   0-55
    GPU1    NV18   X    SYS   56-111

A header names the GPUs, and each GPU then has a row with an entry per GPU; further columns are
ignored. A text may have several tables, whose entries show their kind. Lines may carry the
prefixes of a log, and may have been wrapped by a terminal or an email program.
"""

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from planner.formats.pasted import Line, split_sources
from planner.formats.source import Source

_NAME_PATTERN = r"GPU[0-9]{1,6}|[0-9A-Fa-f]{4,8}:[0-9A-Fa-f]{2}:[0-9A-Fa-f]{2}\.[0-7]"
"""A GPU is named by its number (`GPU0`), or by its address on the PCI bus (`0000:0c:00.0`)."""
KINDS = {
    # `nvidia-smi topo -m`: the path between two GPUs, such as `NV18` (18 NVLinks) or `SYS`.
    "classes": re.compile(r"NV[0-9]{1,3}|PIX|PXB|PHB|NODE|SYS|SOC"),
    # `nvidia-smi topo -p2p`: whether peer-to-peer access works (`OK`), or why it does not.
    "peers": re.compile(r"OK|CNS|GNS|TNS|NS|U"),
    # AMD's tools: the type of link, its range of bandwidths (`50000-100000`) and its weight (`15`).
    "links": re.compile(r"XGMI|PCIE|XXXX|UNKNOWN"),
    "rates": re.compile(r"[0-9]{1,9}-[0-9]{1,9}"),
    "weights": re.compile(r"[1-9][0-9]{1,2}"),  # One digit would be a count of hops.
}
"""The entries of each kind of table."""

_NAME = re.compile(_NAME_PATTERN)
# A name as a whole word, as `GPU0` in `[host1] GPU0  X  NV18`.
_NAME_IN_LINE = re.compile(rf"(?<![\w.-])(?:{_NAME_PATTERN})(?![\w.:])")
# What the tools print for a GPU's link to itself.
_DIAGONAL = re.compile(r"X|SELF|N/A|0")
_MARKDOWN_TO_SPACES = str.maketrans("|*`", "   ")


class MatrixRow(NamedTuple):
    """The row of one GPU; it has an entry per column, unless the line is too short."""

    line: int
    entries: list[str]


@dataclass(slots=True)
class Matrix:
    """One table."""

    line: int
    """Number of the line that names the columns."""
    names: list[str]
    rows: dict[str, MatrixRow] = field(default_factory=dict)
    surplus: list[tuple[int, str]] = field(default_factory=list)
    """Line and GPU of each row whose GPU has no column, or already has a row."""

    @property
    def kind(self) -> str | None:
        """The key of `KINDS` that most of its entries match; `None` if none matches."""
        entries = [entry.upper() for row in self.rows.values() for entry in row.entries]
        votes: Counter[str] = Counter()
        for entry in entries:
            votes.update(kind for kind, pattern in KINDS.items() if pattern.fullmatch(entry))
        return max(votes, key=lambda kind: votes[kind], default=None)

    @property
    def is_complete(self) -> bool:
        """Whether every GPU has exactly one row, and every row an entry per GPU."""
        if self.surplus or set(self.names) != set(self.rows):
            return False
        return all(len(row.entries) == len(self.names) for row in self.rows.values())

    def expects_row(self, name: str) -> bool:
        """Return whether a GPU has a column, but no row yet."""
        return name in self.names and name not in self.rows


def find_matrices(text: str) -> list[Matrix]:
    """Return the tables of a text that say how GPUs are joined, of two GPUs or more."""
    matrices = _find_all(text)
    if not matrices and "#" in text:  # The table may be a comment inside a script.
        return find_matrices(text.replace("#", " "))
    if all(matrix.is_complete for matrix in matrices):
        return matrices

    # A terminal may have broken the lines. Undo that if it completes every table.
    unwrapped = _find_all(_unwrap(text))
    if unwrapped and all(matrix.is_complete for matrix in unwrapped):
        return unwrapped
    return matrices


def only_matrix(source: Source, matrices: Iterable[Matrix], kind: str) -> Matrix | None:
    """Return the table of a kind, `None` if there is none.

    Raises `InputError` (`import-count`) where there are several that differ.
    """
    of_kind = [matrix for matrix in matrices if matrix.kind == kind]
    if not of_kind:
        return None

    first, *others = of_kind
    for other in others:
        if _entries_by_gpu(other) != _entries_by_gpu(first):
            message = f"the table differs from that in line {first.line}"
            source.stop("import-count", message, "Import one machine at a time.", line=other.line)
    return first


def read_entries(source: Source, matrix: Matrix, fix: str) -> Iterator[tuple[int, str, str, str]]:
    """Yield (line, GPU of the row, GPU of the column, entry) for every entry, row by row.

    Rows that are missing, short or surplus add errors (`import-count`) to the source.
    """
    if len(set(matrix.names)) < len(matrix.names):
        source.stop("import-syntax", "a GPU is named twice", fix, line=matrix.line)
    for line, name in matrix.surplus:
        source.add_error("import-count", f"unexpected line for `{name}`", fix, line=line)
    if missing := [name for name in matrix.names if name not in matrix.rows]:
        message = f"there is no line of {', '.join(missing[:8])}"
        source.add_error("import-count", message, fix, line=matrix.line)
    for name, row in matrix.rows.items():
        if len(row.entries) < len(matrix.names):
            message = f"`{name}` has {len(row.entries)} entries for {len(matrix.names)} GPUs"
            source.add_error("import-count", message, fix, line=row.line)

    for name in matrix.names:
        if name in matrix.rows:
            row = matrix.rows[name]
            for other, entry in zip(matrix.names, row.entries, strict=False):
                yield row.line, name, other, entry


def _entries_by_gpu(matrix: Matrix) -> dict[str, list[str]]:
    return {name: row.entries for name, row in matrix.rows.items()}


def _find_all(text: str) -> list[Matrix]:
    # A log may interleave the lines of several hosts, so each host's lines are parsed apart. What
    # precedes the first GPU name in a line is the prefix that identifies its host, and is removed.
    lines_by_host = split_sources(text, _start_of_first_name)
    candidates = [matrix for lines in lines_by_host for matrix in _parse(lines)]
    matrices = [matrix for matrix in candidates if matrix.rows and matrix.kind is not None]
    return sorted(matrices, key=lambda matrix: matrix.line)


def _start_of_first_name(line: str) -> int | None:
    match = _NAME_IN_LINE.search(line)
    return None if match is None else match.start()


def _unwrap(text: str) -> str:
    """Rejoin lines that a terminal has broken, taking the longest line as the terminal's width.

    A blank line replaces each continuation, so that all lines keep their numbers.
    """
    lines = text.split("\n")
    terminal_width = max(map(len, lines))

    joined: list[str] = []
    broken_line = 0  # The index of the line that a continuation belongs to.
    is_continuation = False
    for line in lines:
        if is_continuation:
            joined[broken_line] += line
            joined.append("")
        else:
            broken_line = len(joined)
            joined.append(line)
        is_continuation = len(line) == terminal_width
    return "\n".join(joined)


def _parse(lines: Iterable[Line]) -> list[Matrix]:
    """Return the tables in one host's lines."""
    matrices: list[Matrix] = []
    current = Matrix(line=0, names=[])  # Collects stray rows before the first header.
    latest_row: MatrixRow | None = None
    for line in lines:
        words = line.text.translate(_MARKDOWN_TO_SPACES).split()

        # A line without a GPU's name can only be the rest of a wrapped row.
        begins_with_gpu = line.is_known
        if not begins_with_gpu:
            if latest_row is not None:
                rest = _wrapped_entries(words, latest_row.entries, width=len(current.names))
                latest_row.entries.extend(rest)
            continue

        gpu = words[0]
        names = [word for word in words if _NAME.fullmatch(word)]
        if _is_expected_row(words, current):
            latest_row = MatrixRow(line.number, words[1 : len(current.names) + 1])
            current.rows[gpu] = latest_row
        elif _is_certain_row(words):  # No table expects this row.
            current.surplus.append((line.number, gpu))
        elif matrices and _continues_header(names, current):
            current.names += names
        elif len(names) > 1:  # This is the header of a new table.
            current = Matrix(line.number, names)
            matrices.append(current)
            latest_row = None
    return matrices


def _is_certain_row(words: list[str]) -> bool:
    """Return whether a line is a row wherever it stands, as `GPU1 NV18 X` is."""
    return len(words) >= 2 and _is_unmistakable_entry(words[1])


def _is_expected_row(words: list[str], matrix: Matrix) -> bool:
    """Return whether a line is a row that the table still lacks; here `GPU1 15 0` counts too."""
    if len(words) < 2 or not matrix.expects_row(words[0]):
        return False
    return _is_unmistakable_entry(words[1]) or _is_weight(words[1])


def _continues_header(names: list[str], matrix: Matrix) -> bool:
    """Return whether these are further GPUs of a wrapped header: new ones, before the first row."""
    return not matrix.rows and set(names).isdisjoint(matrix.names)


def _wrapped_entries(words: list[str], entries: list[str], width: int) -> list[str]:
    """Return the words with which a line continues a row that has fewer than `width` entries."""
    if "=" in words:  # A legend, such as `X = Self`.
        return []

    rest = words[: width - len(entries)]
    if all(map(_is_unmistakable_entry, rest)):
        return rest
    # Bare numbers may only continue a row of weights.
    if all(map(_is_weight, [*entries, *rest])):
        return rest
    return []


def _is_unmistakable_entry(word: str) -> bool:
    """Return whether a word is an entry such as `NV18` or `X`; a weight could be any number."""
    patterns = (_DIAGONAL, *(pattern for kind, pattern in KINDS.items() if kind != "weights"))
    return any(pattern.fullmatch(word.upper()) for pattern in patterns)


def _is_weight(word: str) -> bool:
    return word == "0" or KINDS["weights"].fullmatch(word) is not None
