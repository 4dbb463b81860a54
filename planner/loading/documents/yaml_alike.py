"""Cuts long lists of alike entries out of a YAML text, so that they are read as columns.

Three forms are cut out: entries of one shape below each other (`- {from: a, to: b}`, or a key per
line), long lists of plain values in brackets, and rows of numbers in brackets within brackets. A
sign of the private use area stands in for each, and everything else keeps its line and column.
Entries with comments, anchors, colons in values and the like are left to the parser.
"""

import functools
import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NoReturn

import yaml

from planner.loading.documents import yaml_scalars
from planner.loading.limits import VALUES

MARK = "\ue000"
"""Begins what stands in for a part that was cut out; the number of the part follows."""

_WORTHWHILE = 50_000
"""Characters of a text that is searched for alike entries."""
_LEAST = 16
"""Entries that are cut out; fewer are parsed as quickly."""
_LONGEST = 2_000
"""Characters of an entry; longer ones are lists in brackets, which are cut out by themselves."""

# A plain value that means the same in brackets and outside of them; `:` and `#` only within words.
_SIGN = r"[\w.+/%()*^=;<>$~?!@&|'\"-]"
_REST = rf"{_SIGN}*+(?:(?::(?=[\w/])|#){_SIGN}*+)*+"
_PLAIN = rf"(?!-[\s,\]}}])[\w.+(/~$^=;-]{_REST}(?: ++(?!-\s){_SIGN}{_REST})*+"
_INSIDE = r"\w .,:;+/%()\[\]{}#*=<>^$~?!@&|\-"
_VALUE = rf"(?:{_PLAIN}|\"[{_INSIDE}']*+\"|'[{_INSIDE}\"]*+')"
_COMMENT = r" *+(?:(?<= )#[^\n]*+)?+"
_TOKEN = re.compile(
    rf"(?P<key>{_VALUE}:(?=[ \n]))|(?P<value>{_VALUE})|- |(?P<end>{_COMMENT}\n)|[ ,{{}}\[\]]"
)
_ENTRY = re.compile(r"^( *)- (?=\S)[^\n]*\n(?:\1 [^\n]*\n){0,40}+", re.MULTILINE)
_LOOSE = re.compile(r"(: ) *|(\n)| *([,}\]]) *|([{\[]) *|.", re.DOTALL)
_NEXT = re.compile(r"(?: *(?:#[^\n]*)?\n)*+( *)")
_ROW = r"[\w.+%()*^/ ,\n-]"
_ROWS = re.compile(rf"\[\s*+(?:\[{_ROW}*+\]\s*+,?\s*+){{{_LEAST},}}+\]")
_LONG_ROW = re.compile(rf"\[{_ROW}{{{5 * _LEAST},}}+\]")

_REMARK = re.compile(r"(?:^| )#[^\n]*", re.MULTILINE)
_DASH = re.compile(r"^ *- ", re.MULTILINE)

_Loader: Any = getattr(yaml, "CBaseLoader", yaml.BaseLoader)


@dataclass(frozen=True, slots=True)
class _Template:
    """The shape that entries share, and how to find their values."""

    run: re.Pattern[str]
    """Matches entries below each other."""
    entry: re.Pattern[str]
    """Matches one entry, with a group per value."""
    shape: Any
    """An entry with the number of its group in place of each value."""
    size: int
    lines: int


@dataclass(frozen=True, slots=True)
class Entries:
    """Alike entries of one list, from `start` to `end` of the text."""

    template: _Template
    text: str
    start: int
    end: int
    count: int

    @property
    def size(self) -> int:
        """Values in each entry, itself and the lists and mappings in it included."""
        return self.template.size

    @property
    def lines(self) -> int:
        """Lines of each entry."""
        return self.template.lines

    def read(self) -> list[Any]:
        """Return the entries."""
        pattern = self.template.entry
        found = pattern.findall(self.text, self.start, self.end)
        columns = list(zip(*found, strict=True)) if pattern.groups > 1 else [found]
        return _entries(self.template.shape, [_resolved(column) for column in columns])

    def sources(self) -> list[str]:
        """Return the text of each entry, whole lines."""
        lines = self.text[self.start : self.end].splitlines(keepends=True)
        return ["".join(lines[at : at + self.lines]) for at in range(0, len(lines), self.lines)]


@dataclass(frozen=True, slots=True)
class Row:
    """A list in brackets, and its text."""

    values: list[Any]
    source: str

    @property
    def size(self) -> int:
        """Its values, itself and the lists in it included."""
        has_rows = bool(self.values) and isinstance(self.values[0], list)
        return 1 + len(self.values) + (sum(map(len, self.values)) if has_rows else 0)


def cut_out(text: str) -> tuple[str, list[Entries | Row]]:
    """Return the text with a mark for every part that is read as columns, and the parts.

    Behind the largest number of values that a document may hold, nothing more is cut out.
    """
    parts: list[Entries | Row] = []
    if len(text) < _WORTHWHILE or MARK in text:
        return text, parts
    pieces, position = [], 0
    for entries in _alike(text):
        pieces.append(_without_rows(text[position : entries.start], parts))
        dash = text.index("-", entries.start)
        lines = "\n" * (entries.lines * entries.count)
        pieces.append(f"{text[entries.start : dash]}- {MARK}{len(parts)}{lines}")
        parts.append(entries)
        position = entries.end
    pieces.append(_without_rows(text[position:], parts))
    return "".join(pieces), parts


def is_far_too_long(text: str, parts: Sequence[Entries | Row]) -> bool:
    """Return whether a text with marks holds too many values, most of them outside of the parts.

    The parser would need long to find that out. Counted are `key: ` and commas, whichever are more,
    and the dashes before entries; the margin allows for signs inside of texts.
    """
    if len(text) < 2 * VALUES:
        return False
    bare = _REMARK.sub("", text)
    left = max(bare.count(": "), bare.count(",")) + len(_DASH.findall(bare))
    cut = sum(part.size * (part.count if isinstance(part, Entries) else 1) for part in parts)
    return left > cut and left + cut > 1.1 * VALUES


def _alike(text: str) -> Iterator[Entries]:
    """Yield the runs of alike entries; where many entries are unlike, some are passed over."""
    position = total = misses = 0
    while total <= VALUES and (found := _ENTRY.search(text, position)) is not None:
        entries = _run(text, found)
        if entries is not None:
            yield entries
            position, misses = entries.end, 0
            total += entries.count * entries.size
        else:
            misses += 1
            skipped = int(1.1 ** min(misses - 100, 200)) if misses > 100 else 0
            position = text.find("\n", found.start() + skipped) + 1 or len(text)


def _run(text: str, found: re.Match[str]) -> Entries | None:
    """Return the entries that are like the one found, from there on."""
    template = _template_of(found[0])
    run = template.run.match(text, found.start()) if template is not None else None
    if template is None or run is None:
        return None
    end = run.end()
    count = text.count("\n", run.start(), end) // template.lines
    following = _NEXT.match(text, end)
    if following is not None and len(following[1]) > len(found[1]) and following.end() < len(text):
        # The last entry goes on, with a key that the others do not have.
        count -= 1
        for _ in range(template.lines):
            end = text.rfind("\n", 0, end - 1) + 1
    return Entries(template, text, run.start(), end, count) if count >= _LEAST else None


def _template_of(entry: str) -> _Template | None:
    """Return the shape of an entry; `None` where it holds anything but plain or quoted values."""
    if len(entry) > _LONGEST:
        return None
    form, position = [], 0
    for token in _TOKEN.finditer(entry):
        if token.start() != position:
            return None
        form.append(MARK if token["value"] else "\n" if token["end"] else token[0])
        position = token.end()
    return _template("".join(form)) if position == len(entry) else None


@functools.lru_cache(maxsize=256)
def _template(form: str) -> _Template | None:
    """Return the template of an entry that has a mark in place of every value."""
    pieces = form.split(MARK)
    numbered = "".join(f"{piece}{MARK}{at}" for at, piece in enumerate(pieces[:-1])) + pieces[-1]
    try:
        (entry,) = yaml.load(numbered, Loader=_Loader)
        leaves: list[int] = []
        shape, size = _shape(entry, leaves)
    except (yaml.YAMLError, ValueError):
        return None
    if leaves != list(range(len(pieces) - 1)) or not leaves:
        return None
    literal = [_LOOSE.sub(_loosely, piece) for piece in pieces]
    return _Template(
        run=re.compile(f"(?:{_VALUE.join(literal)})++"),
        entry=re.compile(f"({_VALUE})".join(literal)),
        shape=shape,
        size=size,
        lines=form.count("\n"),
    )


def _loosely(found: re.Match[str]) -> str:
    """Return the pattern of a sign between values, with as many blanks as people like."""
    blank, end, closing, opening = found.groups()
    if blank:
        return ": ++"
    if end:
        return rf"{_COMMENT}\n"
    if closing:
        return rf" *+\{closing} *+"
    return rf"\{opening} *+" if opening else re.escape(found[0])


def _shape(value: Any, leaves: list[int]) -> tuple[Any, int]:
    """Return a value with numbers for its marks, and its size; raises `ValueError` for others."""
    if isinstance(value, str):
        leaves.append(int(value.removeprefix(MARK)) if value[:1] == MARK else -1)
        return leaves[-1], 1
    if isinstance(value, dict):
        if not all(isinstance(yaml_scalars.resolve(key), str) for key in value):
            raise ValueError("a key is not text")
        found = {key: _shape(inner, leaves) for key, inner in value.items()}
        return {key: shape for key, (shape, _) in found.items()}, 1 + sum(
            size for _, size in found.values()
        )
    items = [_shape(inner, leaves) for inner in value]
    return [shape for shape, _ in items], 1 + sum(size for _, size in items)


def _entries(shape: Any, columns: Sequence[list[Any]]) -> list[Any]:
    """Return the entries of a shape whose values stand in columns."""
    if isinstance(shape, int):
        return columns[shape]
    if not shape:
        return [type(shape)() for _ in columns[0]]
    if isinstance(shape, dict):
        keys, inner = tuple(shape), [_entries(part, columns) for part in shape.values()]
        return [dict(zip(keys, row, strict=True)) for row in zip(*inner, strict=True)]
    return list(map(list, zip(*(_entries(part, columns) for part in shape), strict=True)))


def _resolved(column: Sequence[str]) -> list[Any]:
    """Return the values of texts, each distinct text looked at once."""
    known = {
        text: text[1:-1] if text[0] in "\"'" else yaml_scalars.resolve(text) for text in set(column)
    }
    return list(map(known.__getitem__, column))


def _without_rows(text: str, parts: list[Entries | Row]) -> str:
    """Return a text with marks for its long lists in brackets, which go to `parts`."""

    def replace(read: Callable[[str], list[Any] | None], found: re.Match[str]) -> str:
        values = read(found[0])
        if values is None:
            return found[0]
        parts.append(Row(values, found[0]))
        first, *others = found[0].split("\n")
        mark = f"{MARK}{len(parts) - 1}".ljust(len(first))
        return "\n".join([mark, *(" " * len(line) for line in others)])

    text = _ROWS.sub(functools.partial(replace, _numbers), text)
    return _LONG_ROW.sub(functools.partial(replace, _plain_values), text)


def _numbers(source: str) -> list[Any] | None:
    """Return a list of JSON, which means the same in YAML; `None` where it is none."""
    try:
        values: list[Any] = json.loads(source, parse_constant=_refuse)
    except ValueError:
        return None
    return values


def _refuse(word: str) -> NoReturn:
    raise ValueError(f"{word} is a text in YAML")


def _plain_values(source: str) -> list[Any] | None:
    """Return the values of a list in brackets; `None` where it has to be parsed."""
    if (numbers := _numbers(source)) is not None:
        return numbers
    texts = [text.strip(" \n") for text in source[1:-1].split(",")]
    if not texts[-1]:
        texts.pop()
    is_plain = re.compile(_PLAIN).fullmatch
    return _resolved(texts) if all(map(is_plain, set(texts))) else None
