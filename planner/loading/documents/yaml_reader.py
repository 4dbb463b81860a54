"""Reads YAML 1.2 from the events of PyYAML's C parser; nothing in a file can run code."""

import functools
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import yaml

from planner.loading.documents import yaml_scalars, yaml_syntax
from planner.loading.documents.paths import format_path
from planner.loading.documents.places import Place, Reading, Spot
from planner.loading.documents.yaml_alike import MARK, Entries, Row, cut_out, is_far_too_long
from planner.loading.limits import DEPTH, VALUES
from planner.models.base.errors import Finding, InputError

FAULTS = {
    "yaml-documents": (
        "A second document begins.",
        "`---` in the middle",
        "Keep one instance per file.",
    ),
    "yaml-alias": (
        "An alias stands for nothing, or inside what it names.",
        "`spines: &s [*s]`",
        "Define the anchor first, or write the value out.",
    ),
    "yaml-merge": (
        "Merge keys are not part of YAML 1.2.",
        "`<<: *defaults`",
        "Write the keys out.",
    ),
    "yaml-tag": (
        "Tags are refused: they could ask for code to run.",
        "`!!python/object:...`",
        "Remove the tag.",
    ),
}

_Parser: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_MANY = f"the file holds more than {VALUES:,} values, aliases written out"
_SIDECARS = "Move large tables into `.npz` or `.csv` side-cars and name them in the instance."
_HERE = Place(1, 1)
_NOTHING: dict[str | int, Spot] = {}  # Shared by all scalars, which have nothing inside.


def read_yaml(text: str) -> Reading:
    """Return the data of a YAML text.

    Raises `InputError` (`yaml-syntax`, `yaml-documents`, `too-deep`, `too-many-values`). Repeated
    keys, keys that are not text, tags, merge keys and bad aliases are findings of the reading.
    """
    short, parts = cut_out(text)
    if is_far_too_long(short, parts):
        raise InputError([Finding(code="too-many-values", message=_MANY, fix=_SIDECARS)])
    composer = _Composer(short, parts)
    try:
        data, _ = composer.compose()
    except _Misplaced:
        short, parts = text, []
        composer = _Composer(text)
        data, _ = composer.compose()
    findings = tuple(composer.findings)
    return Reading(data, lambda: _Composer(short, parts, track=True).compose()[1], findings)


class _Misplaced(Exception):
    """What was cut out stood inside a text."""


@dataclass(slots=True)
class _Anchor:
    """What `&name` stands for; `size` counts its values, aliases written out."""

    value: Any
    spot: Spot
    size: int = 0
    is_open: bool = True


class _Composer:
    """Turns events into values and, if asked to `track`, into spots."""

    def __init__(
        self, text: str, parts: Sequence[Entries | Row] = (), *, track: bool = False
    ) -> None:
        self.findings: list[Finding] = []
        self._text = text
        self._parts = parts
        self._track = track
        self._parser = _Parser(text)
        self._anchors: dict[str, _Anchor] = {}
        self._path: list[str | int] = []
        self._values = 0
        self._nowhere = Spot(_HERE)

    def compose(self) -> tuple[Any, Spot]:
        """Return the value and the spot of the only document; `None` for an empty text."""
        try:
            return self._document()
        except yaml.YAMLError as error:
            found = yaml_syntax.explain(error, self._text)
            raise InputError([*self.findings, found]) from None

    def _document(self) -> tuple[Any, Spot]:
        self._parser.get_event()
        if isinstance(self._parser.get_event(), yaml.StreamEndEvent):
            return None, self._nowhere
        found = self._node(self._parser.get_event())
        self._parser.get_event()
        after = self._parser.get_event()
        if not isinstance(after, yaml.StreamEndEvent):
            message = "a second document begins here"
            fix = "Keep one instance per file: remove the `---` line or move the rest away."
            self._stop("yaml-documents", message, fix, after)
        return found

    def _node(self, event: Any) -> tuple[Any, Spot]:
        kind = type(event)
        if kind is yaml.AliasEvent:
            return self._alias(event)
        part = self._part(event) if self._parts else None
        self._values += part.size if isinstance(part, Row) else 1
        if self._values > VALUES:
            self._too_many(event)
        if event.tag is not None:
            tag = event.tag.replace("tag:yaml.org,2002:", "!!")
            message = f"the tag `{tag[:60]}` is not allowed"
            self._note("yaml-tag", message, "Remove the tag; write the plain value.", event)
        is_scalar = kind is yaml.ScalarEvent
        spot = self._nowhere
        if self._track:
            spot = Spot(_place(event), inside=_NOTHING if is_scalar else {})
        if part is not None:
            return self._row(part, event, spot), spot
        if is_scalar:
            value = yaml_scalars.resolve(event.value) if event.implicit[0] else event.value
            if event.anchor is not None:
                self._anchors[event.anchor] = _Anchor(value, spot, 1, is_open=False)
            return value, spot
        return self._collection(event, spot), spot

    def _part(self, event: Any) -> Entries | Row | None:
        """Return what an event stands for, if it is the mark of a part that was cut out."""
        if type(event) is not yaml.ScalarEvent or MARK not in event.value:
            return None
        number = event.value[1:]
        if event.value[0] != MARK or not event.implicit[0] or not number.isdigit():
            raise _Misplaced
        return self._parts[int(number)]

    def _row(self, part: Entries | Row, event: Any, spot: Spot) -> list[Any]:
        """Return a list that was cut out."""
        if isinstance(part, Entries):
            raise _Misplaced
        if self._track:
            # The event begins with its anchor, and the list behind that.
            end = event.end_mark
            before = " " * (end.column - len(event.value))

            @functools.cache
            def inside() -> Spot:
                return _Composer(before + part.source, track=True).compose()[1]

            spot.later = ((0, len(part.values), lambda at: inside().inside[at].moved(end.line)),)
        if event.anchor is not None:
            self._anchors[event.anchor] = _Anchor(part.values, spot, part.size, is_open=False)
        return part.values

    def _entries(self, part: Entries, event: Any, before: int, spot: Spot) -> list[Any]:
        """Return entries that were cut out of a list, of which `before` come earlier."""
        line, column = _place(event)
        room = (VALUES - self._values) // part.size
        if room < part.count:
            self._path.append(before + room)
            self._too_many(Place(line + room * part.lines, column))
        self._values += part.count * part.size
        if self._track:
            sources = functools.cache(part.sources)

            def find(at: int) -> Spot:
                root = _Composer(sources()[at], track=True).compose()[1]
                return root.inside[0].moved(line - 1 + at * part.lines)

            spot.later += ((before, part.count, find),)
        return part.read()

    def _collection(self, event: Any, spot: Spot) -> Any:
        if len(self._path) >= DEPTH:
            message = f"the lists and mappings are more than {DEPTH} levels deep"
            self._stop("too-deep", message, "Write the instance with fewer levels.", event)
        is_list = type(event) is yaml.SequenceStartEvent
        value: Any = [] if is_list else {}
        before = self._values - 1
        anchor = _Anchor(value, spot)
        if event.anchor is not None:
            self._anchors[event.anchor] = anchor
        if is_list:
            self._items(value, spot)
        else:
            self._pairs(value, spot)
        anchor.size, anchor.is_open = self._values - before, False
        return value

    def _items(self, values: list[Any], spot: Spot) -> None:
        while type(event := self._parser.get_event()) is not yaml.SequenceEndEvent:
            part = self._part(event) if self._parts else None
            if isinstance(part, Entries):
                values += self._entries(part, event, len(values), spot)
                continue
            self._path.append(len(values))
            value, inner = self._node(event)
            self._path.pop()
            if self._track:
                spot.inside[len(values)] = inner
            values.append(value)

    def _pairs(self, values: dict[str, Any], spot: Spot) -> None:
        while type(event := self._parser.get_event()) is not yaml.MappingEndEvent:
            key = self._key(event)
            self._path.append("?" if key is None else key)
            if key is not None and key in values:
                message = f"the key `{key[:60]}` stands here twice"
                self._note("duplicate-key", message, "Keep one of the two.", event)
                key = None
            value, inner = self._node(self._parser.get_event())
            self._path.pop()
            if key is not None:
                values[key] = value
                if self._track:
                    inner.key = _place(event)
                    spot.inside[key] = inner

    def _key(self, event: Any) -> str | None:
        """Return the key that the event stands for, or `None` where the pair has to be skipped."""
        if self._parts and self._part(event) is not None:
            raise _Misplaced
        if type(event) is not yaml.ScalarEvent:
            self._path.append("?")
            value, _ = self._node(event)
            self._path.pop()
            if not isinstance(value, str):
                message = "a key is a list, a mapping or an alias"
                self._note("key-not-text", message, "Write the key as text.", event)
                return None
            return value
        if event.implicit[0] and event.value == "<<":
            fix = "Write the keys out; `*name` may still stand for a whole value."
            self._note("yaml-merge", "merge keys (`<<`) are not read", fix, event)
            return None
        key: str = event.value
        if key.isdigit() and self._is_cut_off(event):
            return None
        if event.tag is not None:
            self._note("yaml-tag", "a key has a tag", "Remove the tag.", event, key)
        elif event.implicit[0] and not _is_text(key):
            message = f"the key `{key[:60]}` is not text"
            self._note("key-not-text", message, f'Put it in quotes: `"{key[:60]}"`.', event, key)
        if event.anchor is not None:
            self._anchors[event.anchor] = _Anchor(key, Spot(_place(event)), 1, is_open=False)
        return key

    def _is_cut_off(self, event: Any) -> bool:
        """Return whether a key is the end of a number in braces, `2,000` or `1,5`, and note it."""
        start, end = event.start_mark.index, event.end_mark.index
        before = self._text[max(start - 5, 0) : start]
        if not (before[-2:-1].isdigit() and before[-1] == ","):
            return False
        if len(event.value) != 3 and self._text[end : end + 8].lstrip().startswith(":"):
            return False
        if before[0] != "," or not before[1:-1].isdigit():
            fix = "Write the number without commas: `1.5`, `2000000` or `2_000_000`."
            self._note("number-ambiguous", "commas cut this number into pieces", fix, event)
        return True

    def _alias(self, event: Any) -> tuple[Any, Spot]:
        anchor = self._anchors.get(event.anchor)
        if anchor is None or anchor.is_open:
            what = "is not defined above" if anchor is None else "stands inside what it names"
            message = f"the alias `*{event.anchor[:60]}` {what}"
            fix = "Write the value out, or define it with `&name` before its first use."
            self._note("yaml-alias", message, fix, event)
            return None, Spot(_place(event))
        self._values += anchor.size
        if self._values > VALUES:
            self._too_many(event)
        # The alias has a place of its own; what is inside stands where the anchor is.
        spot = Spot(_place(event), inside=anchor.spot.inside)
        spot.later = anchor.spot.later
        return anchor.value, spot

    def _too_many(self, event: Any) -> None:
        self._stop("too-many-values", _MANY, _SIDECARS, event)

    def _note(self, code: str, message: str, fix: str, event: Any, *key: str) -> None:
        path = format_path((*self._path, *key)[:12])
        place = event if isinstance(event, Place) else _place(event)
        self.findings.append(
            Finding(
                code=code, message=message, fix=fix, path=path, line=place.line, column=place.column
            )
        )

    def _stop(self, code: str, message: str, fix: str, event: Any) -> None:
        self._note(code, message, fix, event)
        raise InputError(self.findings)


@functools.lru_cache(maxsize=1024)
def _is_text(key: str) -> bool:
    """Return whether a key without quotes is text or digits; the same few come again and again."""
    return key.isdigit() or isinstance(yaml_scalars.resolve(key), str)


def _place(event: Any) -> Place:
    mark = event.start_mark
    return Place(mark.line + 1, mark.column + 1)
