"""Reads YAML 1.2 from the events of PyYAML's C parser; nothing in a file can run code.

    topology:
      spines: &spines [s0, s1]    # `&spines` is an anchor, which names a value
    preferred: *spines            # `*spines` is an alias, which repeats it

The parser emits one event per scalar and alias, and per start and end of a list or mapping.
`_Composer` builds the data from them. If an error has to be located, it runs again and also builds
a tree of `Spot`s, which hold the line and column of each key and value. `spot.inside` has the spots
of a collection's entries, by index or key.
"""

import functools
import logging
import re
from dataclasses import dataclass
from typing import Any

import yaml

from planner.loading.documents import yaml_scalars, yaml_syntax
from planner.loading.documents.paths import format_path
from planner.loading.documents.places import Place, Reading, Spot
from planner.loading.documents.yaml_slips import COMMENT, Parser, place_of
from planner.loading.limits import MAX_DEPTH, VALUES
from planner.models.base.errors import Finding, InputError

INPUT_ERRORS = {
    "yaml-documents": (
        "The file contains a second YAML document.",
        "`---` in the middle",
        "Keep one instance per file.",
    ),
    "yaml-alias": (
        "A YAML alias is undefined or recursive.",
        "`spines: &s [*s]`",
        "Define the anchor first, or write the value out.",
    ),
    "yaml-merge": (
        "Merge keys are not part of YAML 1.2.",
        "`<<: *defaults`",
        "Write the keys out.",
    ),
    "yaml-tag": (
        "YAML tags are not allowed, because they could execute code.",
        "`!!python/object:...`",
        "Remove the tag.",
    ),
}

log = logging.getLogger(__name__)

_TOO_MANY_MESSAGE = f"the file contains more than {VALUES:,} values after expanding aliases"
_TOO_MANY_FIX = (
    "Move large tables into `.npz` or `.csv` data files and refer to them in the instance."
)
_DASH = re.compile(r"^ *- ", re.MULTILINE)
"""The start of a list entry, as in `  - leaf0`."""
_SPLIT_QUANTITY = re.compile(
    r"[-+]?[\d.]+(?:,[\d.]+){1,6}(?P<space> *)(?:%|[^\W\d_])[^,:#\[\]{}\n]{0,40}?(?=\s*[,}\]])"
)
"""A number with commas and a unit, such as `90,5 Gbit/s`, which YAML splits within brackets."""
_START = Place(1, 1)
_NO_CHILDREN: dict[str | int, Spot] = {}  # Shared by all scalars, which have nothing inside.


def read_yaml(text: str) -> Reading:
    """Return the data of a YAML text, a function that locates its values, and its errors.

    Raises `InputError` (`yaml-syntax`, `yaml-documents`, `too-deep`, `too-many-values`). Repeated
    keys, keys that are not text, tags, merge keys and bad aliases leave the rest readable, and so
    are returned as `findings`.
    """
    if _is_far_too_long(text):
        raise InputError(
            [Finding(code="too-many-values", message=_TOO_MANY_MESSAGE, fix=_TOO_MANY_FIX)]
        )
    composer = _Composer(text)
    data, _ = composer.compose()

    def scan() -> Spot:
        _, root = _Composer(text, builds_spots=True).compose()
        return root

    return Reading(data, scan, tuple(composer.findings))


def _is_far_too_long(text: str) -> bool:
    """Return whether a text clearly holds too many values; the parser needs seconds to find out.

    The estimate counts `key: ` or commas, whichever are more, and the dashes before entries. The
    margin of 10 % allows for such characters inside strings.
    """
    if len(text) < 2 * VALUES:  # A value and its separator take at least two characters.
        return False
    bare = COMMENT.sub("", text)
    values = max(bare.count(": "), bare.count(",")) + len(_DASH.findall(bare))
    return values > 1.1 * VALUES


@dataclass(slots=True)
class _Anchor:
    """What `&name` stands for; `size` counts its values, aliases written out."""

    value: Any
    spot: Spot
    size: int = 0
    is_open: bool = True
    """Whether the value is still being read, so that an alias to it would be recursive."""


class _Composer:
    """Turns events into values and, if it `builds_spots`, into spots."""

    def __init__(self, text: str, *, builds_spots: bool = False) -> None:
        self.findings: list[Finding] = []
        self._text = text
        self._builds_spots = builds_spots
        self._parser = Parser(text)
        self._anchors: dict[str, _Anchor] = {}
        self._path: list[str | int] = []  # Keys and indices down to here; "?" for an invalid key.
        self._value_count = 0
        self._dummy_spot = Spot(_START)  # Stands for every value if no spots are built.

    def compose(self) -> tuple[Any, Spot]:
        """Return the value and the spot of the only document; `None` for an empty text."""
        try:
            return self._document()
        except yaml.YAMLError as error:
            found = yaml_syntax.explain(error, self._text)
            raise InputError([*self.findings, found]) from None

    def _document(self) -> tuple[Any, Spot]:
        self._parser.get_event()  # The start of the stream.
        document_start = self._parser.get_event()
        if isinstance(document_start, yaml.StreamEndEvent):
            return None, self._dummy_spot

        value, spot = self._node(self._parser.get_event())
        self._parser.get_event()  # The end of the document.

        after = self._parser.get_event()
        if not isinstance(after, yaml.StreamEndEvent):
            message = "a second document begins here"
            fix = "Keep one instance per file: remove the `---` line or move the rest away."
            self._abort("yaml-documents", message, fix, after)
        return value, spot

    def _node(self, event: Any) -> tuple[Any, Spot]:
        """Read the value that begins with `event`, and return it with its spot."""
        kind = type(event)
        if kind is yaml.AliasEvent:
            return self._alias(event)

        self._value_count += 1
        if self._value_count > VALUES:
            self._too_many(event)
        if event.tag is not None:
            tag = event.tag.replace("tag:yaml.org,2002:", "!!")
            message = f"the tag `{tag[:60]}` is not allowed"
            self._add_error("yaml-tag", message, "Remove the tag; write the plain value.", event)

        is_scalar = kind is yaml.ScalarEvent
        spot = self._dummy_spot
        if self._builds_spots:
            spot = Spot(_place(event), inside=_NO_CHILDREN if is_scalar else {})
        if not is_scalar:
            return self._collection(event, spot), spot

        # Only a plain scalar, which has no quotes or tag, can be a number, a boolean or null.
        is_plain, _ = event.implicit
        value = yaml_scalars.resolve(event.value) if is_plain else event.value
        if event.anchor is not None:
            self._anchors[event.anchor] = _Anchor(value, spot, size=1, is_open=False)
        return value, spot

    def _collection(self, event: Any, spot: Spot) -> Any:
        if len(self._path) >= MAX_DEPTH:
            message = f"the lists and mappings are more than {MAX_DEPTH} levels deep"
            self._abort("too-deep", message, "Write the instance with fewer levels.", event)

        is_list = type(event) is yaml.SequenceStartEvent
        value: Any = [] if is_list else {}
        count_before = self._value_count - 1  # `_node` has counted the collection itself.
        anchor = _Anchor(value, spot)
        if event.anchor is not None:
            self._anchors[event.anchor] = anchor

        if is_list:
            self._read_list(value, spot)
        else:
            self._read_mapping(value, spot)
        anchor.size = self._value_count - count_before
        anchor.is_open = False
        return value

    def _read_list(self, values: list[Any], spot: Spot) -> None:
        previous_event = None
        while type(event := self._parser.get_event()) is not yaml.SequenceEndEvent:
            self._path.append(len(values))
            value, value_spot = self._node(event)
            self._path.pop()
            if self._builds_spots:
                spot.inside[len(values)] = value_spot
            if type(value) is str and values and type(values[-1]) in (int, float):
                self._note_split_entry(previous_event)
            values.append(value)
            previous_event = event

    def _note_split_entry(self, event: Any) -> None:
        """Log a note if `event` is the `0` of `[0,5 ms]`, which remains a list of two entries."""
        match = _SPLIT_QUANTITY.match(self._text, event.start_mark.index)
        if match is None or self._builds_spots:
            return

        # These lists are probably just compact: `[0,5ms]`, `[0,1,5 ms]`, `[0,5 ms,9 ms]`, and the
        # rows of a matrix.
        before = self._text[match.start() - 1]
        after = self._text[match.end() : match.end() + 2]
        has_bare_comma = before == "," or re.match(r",\S", after) is not None
        is_row = bool(self._path) and isinstance(self._path[-1], int)
        if match["space"] and not has_bare_comma and not is_row:
            message = "The comma in `%s` separates two entries of a list. For one, write `%s`."
            log.warning(message, match[0], match[0].replace(",", "."))

    def _read_mapping(self, values: dict[str, Any], spot: Spot) -> None:
        while type(event := self._parser.get_event()) is not yaml.MappingEndEvent:
            key = self._key(event)
            self._path.append("?" if key is None else key)
            if key is not None and key in values:
                message = f"the key `{key[:60]}` occurs twice"
                self._add_error("duplicate-key", message, "Keep one of the two.", event)
                key = None

            # The value of a skipped pair is read too, to get past its events.
            value_event = self._parser.get_event()
            value, value_spot = self._node(value_event)
            if type(value) in (int, float):
                value = self._rejoined_quantity(value_event) or value
            self._path.pop()
            if key is not None:
                values[key] = value
                if self._builds_spots:
                    value_spot.key = _place(event)
                    spot.inside[key] = value_spot

    def _rejoined_quantity(self, event: Any) -> str | None:
        """Return the whole text if a comma has cut a quantity short, and skip its other pieces.

        YAML reads `{rate: 90,5 Gbit/s}` as `rate: 90` and a key `5 Gbit/s` without a value. Given
        the whole text, the parser of quantities can say what is wrong with it.
        """
        match = _SPLIT_QUANTITY.match(self._text, event.start_mark.index)
        if match is None or not self._parser.check_event(yaml.ScalarEvent):
            return None

        for _ in range(match[0].count(",")):
            self._parser.get_event()  # The key.
            self._parser.get_event()  # Its empty value.
        return match[0]

    def _key(self, event: Any) -> str | None:
        """Return the key that the event stands for, or `None` where the pair has to be skipped."""
        if type(event) is not yaml.ScalarEvent:
            self._path.append("?")
            value, _ = self._node(event)
            self._path.pop()
            if not isinstance(value, str):
                message = "a key is a list, a mapping or an alias"
                self._add_error("key-not-text", message, "Write the key as text.", event)
                return None
            return value

        key: str = event.value
        is_plain, _ = event.implicit
        if is_plain and key == "<<":
            fix = "Write the keys out; an alias `*name` is still allowed for a whole value."
            self._add_error("yaml-merge", "merge keys (`<<`) are not supported", fix, event)
            return None
        if key.isdigit() and self._report_split_number(event):  # The `000` in `{size: 2,000}`.
            return None

        if event.tag is not None:
            self._add_error("yaml-tag", "a key has a tag", "Remove the tag.", event, key=key)
        elif is_plain and not _is_text(key):
            message = f"the key `{key[:60]}` is not text"
            self._add_error(
                "key-not-text", message, f'Put it in quotes: `"{key[:60]}"`.', event, key=key
            )
        if event.anchor is not None:
            self._anchors[event.anchor] = _Anchor(key, Spot(_place(event)), size=1, is_open=False)
        return key

    def _report_split_number(self, event: Any) -> bool:
        """Return whether a key of digits is really the tail of a number, and report that number.

        YAML reads `{size: 2,000}` as `size: 2` and a further key `000`.
        """
        # `before` has the five characters before the key, enough for an earlier group of thousands.
        start, end = event.start_mark.index, event.end_mark.index
        before = self._text[max(start - len(",000,"), 0) : start]
        follows_digit_and_comma = before[-2:-1].isdigit() and before[-1] == ","
        if not follows_digit_and_comma:
            return False

        # A colon shows a real key, such as the `2` in `{b: 1,2: 3}`, unless it has three digits.
        has_colon = self._text[end : end + 8].lstrip().startswith(":")
        if has_colon and len(event.value) != 3:
            return False

        # `2,000,000` gives two such keys. Report only the first; before the second stands `,000,`.
        follows_group = before[0] == "," and before[1:-1].isdigit()
        if not follows_group:
            message = "commas split this number into several values"
            fix = "Write the number without commas: `1.5`, `2000000` or `2_000_000`."
            self._add_error("number-ambiguous", message, fix, event)
        return True

    def _alias(self, event: Any) -> tuple[Any, Spot]:
        anchor = self._anchors.get(event.anchor)
        if anchor is None or anchor.is_open:
            what = "is not defined above" if anchor is None else "refers to itself"
            message = f"the alias `*{event.anchor[:60]}` {what}"
            fix = "Write the value out, or define it with `&name` before its first use."
            self._add_error("yaml-alias", message, fix, event)
            return None, Spot(_place(event))

        self._value_count += anchor.size
        if self._value_count > VALUES:
            self._too_many(event)
        # The alias has a place of its own; what is inside stands where the anchor is.
        return anchor.value, Spot(_place(event), inside=anchor.spot.inside)

    def _too_many(self, event: Any) -> None:
        self._abort("too-many-values", _TOO_MANY_MESSAGE, _TOO_MANY_FIX, event)

    def _add_error(
        self, code: str, message: str, fix: str, event: Any, key: str | None = None
    ) -> None:
        """Record an error at the current path, or at a `key` inside it, and carry on."""
        steps = self._path if key is None else [*self._path, key]
        path = format_path(tuple(steps[:12]))  # A very deep path is cut short.
        place = _place(event)
        self.findings.append(
            Finding(
                code=code, message=message, fix=fix, path=path, line=place.line, column=place.column
            )
        )

    def _abort(self, code: str, message: str, fix: str, event: Any) -> None:
        """Record an error, and raise `InputError` with all errors so far."""
        self._add_error(code, message, fix, event)
        raise InputError(self.findings)


@functools.lru_cache(maxsize=1024)
def _is_text(key: str) -> bool:
    """Return whether an unquoted key is text or digits, unlike `true` or `1.5`."""
    return key.isdigit() or isinstance(yaml_scalars.resolve(key), str)


def _place(event: Any) -> Place:
    return place_of(event.start_mark)
