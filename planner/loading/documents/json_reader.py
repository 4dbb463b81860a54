"""Reads strict JSON, and reports repeated keys.

    {"problem": "flow_splitting", "topology": {"leaves": 4, "spines": 2}}

The standard library parses the data, but gives no positions. So a second pass, which runs only if
there is an error to report, builds a tree of `Spot`s: the line and column of each key and value.
A spot has the `place` of its value, the place of its `key` if it has one, and the spots `inside` it
by key or list index.
"""

import functools
import json
import math
import re
import unicodedata
from collections import Counter
from dataclasses import dataclass
from typing import Any

from pydantic_core import PydanticCustomError

from planner.loading.documents.paths import format_path
from planner.loading.documents.places import Lines, Reading, Spot
from planner.loading.limits import MAX_DEPTH, MAX_DIGITS, VALUES
from planner.models.base.errors import Finding, InputError
from planner.models.base.field_errors import field_error

# For each error code: its meaning, an example, and the fix.
INPUT_ERRORS = {
    "too-deep": (
        "Lists and mappings are nested more than 100 levels.",
        "`[[[[...`",
        "Write it with fewer levels.",
    ),
    "too-many-values": (
        "The document has more than 2,000,000 values after expanding aliases.",
        "an alias bomb",
        "Move large tables into data files.",
    ),
    "json-syntax": (
        "The text is not valid JSON.",
        '`{"a": 1,}`',
        "Fix the syntax, or use YAML, which is more lenient.",
    ),
}

_TOKEN = re.compile(
    r'\s*(?:(?P<string>"[^"\\]*(?:\\.[^"\\]*)*")'
    r"|(?P<punctuation>[{}\[\],:])"
    r'|(?P<literal>[^\s{}\[\],:"]+))'
)
"""The next token. `{"a": 1.5}` has the string `"a"`, the literal `1.5` and three delimiters."""


def read_json(text: str) -> Reading:
    """Return the data of a JSON text, a function that finds its spots, and any repeated keys.

    Raises `InputError` (`json-syntax`, `too-deep`, `too-many-values`). NaN and Infinity are
    accepted here, so that a later check can refuse them with their line and column.
    """
    # The commas estimate the number of values before anything is parsed.
    if text.count(",") >= VALUES:
        message = f"the file contains more than {VALUES:,} values"
        fix = (
            "Move large tables into `.npz` or `.csv` data files and refer to them in the instance."
        )
        raise InputError([Finding(code="too-many-values", message=message, fix=fix)])

    try:
        data, has_repeated_keys = _loads(text)
    except json.JSONDecodeError as error:
        raise InputError([_syntax_error(error, text)]) from None
    except RecursionError:
        message = f"the lists and mappings are more than {MAX_DEPTH} levels deep"
        fix = "Write the instance with fewer levels."
        raise InputError([Finding(code="too-deep", message=message, fix=fix)]) from None

    scanner = _Scanner(text)
    if has_repeated_keys:
        scanner.scan()
    return Reading(data, lambda: _Scanner(text).scan(), tuple(scanner.findings))


def _syntax_error(error: json.JSONDecodeError, text: str) -> Finding:
    character = text[error.pos : error.pos + 1]
    if not character.isascii() and unicodedata.name(character, "").endswith("QUOTATION MARK"):
        message = f"the quotation mark `{character}` is not a straight one"
        fix = 'Write `"`.'
    elif text.strip() and (error.msg.startswith("Unterminated") or not text[error.pos :].strip()):
        message = "the file ends too early"
        fix = "Copy or download it again, or close its open quotes and brackets."
    else:
        message = error.msg[:1].lower() + error.msg[1:].removesuffix(" at")
        fix = (
            "JSON needs double quotes and allows no comments or trailing commas; YAML "
            "(`.yaml`) is more lenient."
        )
    return Finding(
        code="json-syntax", message=message, fix=fix, line=error.lineno, column=error.colno
    )


def unique_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return a mapping or raise the error `duplicate-key`, as an `object_pairs_hook`."""
    values = dict(pairs)
    if len(values) < len(pairs):
        key, _ = Counter(key for key, _ in pairs).most_common(1)[0]
        raise field_error(
            "duplicate-key", f"the key `{key[:60]}` occurs twice", "Keep one of the two."
        )
    return values


def _loads(text: str) -> tuple[Any, bool]:
    """Return the data, with the first value of each repeated key, and whether there is one."""
    loads = functools.partial(json.loads, text, parse_int=_integer)
    try:
        return loads(object_pairs_hook=unique_keys), False
    except PydanticCustomError:
        return loads(object_pairs_hook=_first_values), True


def _first_values(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return a mapping in which a repeated key has its first value."""
    values: dict[str, Any] = {}
    for key, value in pairs:
        values.setdefault(key, value)
    return values


def _integer(text: str) -> int | float:
    """Parse an integer; an overlong one becomes infinite, and is later refused as such."""
    return int(text) if len(text) <= MAX_DIGITS else math.inf


@dataclass(slots=True)
class _OpenCollection:
    """A list or mapping whose closing bracket is still to come."""

    spot: Spot
    step: str | int
    """The index or key of the next value. In a mapping it is a placeholder before the first key."""
    expects_key: bool
    """Whether a key comes next, which will replace `step`."""


class _Scanner:
    """Walks over the tokens of a text that is known to be JSON and notes where they stand."""

    def __init__(self, text: str) -> None:
        self.findings: list[Finding] = []
        self._text = text
        self._lines = Lines(text)
        self._root = Spot(self._lines.place(len(text) - len(text.lstrip())))
        self._stack: list[_OpenCollection] = []

    def scan(self) -> Spot:
        """Return the spots of the whole text; repeated keys go to `findings`."""
        position = 0
        while match := _TOKEN.match(self._text, position):
            position = match.end()
            string, punctuation, literal = match.groups()
            offset = position - len(string or punctuation or literal)

            if punctuation in ("{", "["):
                spot = self._begin_value(offset)
                self._stack.append(_OpenCollection(spot, step=0, expects_key=punctuation == "{"))
            elif punctuation in ("}", "]"):
                self._stack.pop()
                self._end_value()
            elif punctuation is not None:
                continue  # In valid JSON, commas and colons add no information.
            elif self._stack and self._stack[-1].expects_key:
                self._add_key(offset, json.loads(string, strict=False))
            else:
                self._begin_value(offset)
                self._end_value()
        return self._root

    def _add_key(self, offset: int, key: str) -> None:
        mapping = self._stack[-1]
        mapping.step = key
        mapping.expects_key = False

        place = self._lines.place(offset)
        if key not in mapping.spot.inside:
            # The value has the place of its key until `_begin_value` sets its own.
            mapping.spot.inside[key] = Spot(place, key=place)
            return
        self.findings.append(
            Finding(
                code="duplicate-key",
                message=f"the key `{key[:60]}` occurs twice",
                fix="Keep one of the two.",
                path=format_path(tuple(collection.step for collection in self._stack)),
                line=place.line,
                column=place.column,
            )
        )

    def _begin_value(self, offset: int) -> Spot:
        """Record the value that begins at `offset`, and return its spot."""
        if not self._stack:
            return self._root
        parent = self._stack[-1]
        place = self._lines.place(offset)

        spot = parent.spot.inside.get(parent.step)
        if spot is None:  # An entry of a list.
            spot = parent.spot.inside[parent.step] = Spot(place)
        elif spot.place == spot.key:  # The key has had no value yet; see `_add_key`.
            spot.place = place
        else:  # The value of a repeated key stays out of the tree.
            spot = Spot(place)
        return spot

    def _end_value(self) -> None:
        """Advance to the next position of a list, or to the next key of a mapping."""
        if not self._stack:
            return
        parent = self._stack[-1]
        if isinstance(parent.step, int):
            parent.step += 1
        else:
            parent.expects_key = True
