"""Finds the line and column of each key and value in valid TOML, which `tomllib` does not report.

    [topology]                      # the header of a table
    links = [{a = "x", b = "y"}]    # a pair, whose value is an array of one inline table
    [[workload.flows]]              # the header of a new entry in an array of tables

A recursive-descent scanner builds a tree of `Spot`s. Each has the `place` of a value, the place of
its `key`, and the spots `inside` it: by key for a table, and by position 0, 1, ... for an array.
"""

import re
import tomllib

from planner.loading.documents.places import Lines, Spot

_BLANK = re.compile(r"(?:[ \t\r\n]|#[^\n]*)*")
"""Matches white space and comments, such as `  # a note` with its line break."""
_KEY = re.compile(r"""[ \t]*("(?:[^"\\]|\\.)*"|'[^']*'|[A-Za-z0-9_-]+)[ \t]*(\.?)""")
"""Captures one part of a dotted key, and any dot after it: `link` and `.` in `link."a b" = 1`."""
_SCALAR = re.compile(
    # A multi-line string may end in one or two quotes of its own, before the three that close it.
    # In a basic string, a quote after an odd number of backslashes is escaped.
    r'"{3}[\s\S]*?(?<!\\)(?:\\\\)*"{3,5}'  # Multi-line basic string: """a"""
    r"|'{3}[\s\S]*?'{3,5}"  # Multi-line literal string: '''a'''
    r'|"(?:[^"\\\n]|\\.)*"'  # Basic string: "a\"b"
    r"|'[^'\n]*'"  # Literal string: 'a'
    r"|[^,\]}\n#]*"  # Number, boolean or date: 1.5e3
)


def scan(text: str) -> Spot:
    """Return the spots of all keys and values of a valid TOML text."""
    return _Scanner(text).document()


class _Scanner:
    def __init__(self, text: str) -> None:
        self._text = text
        self._lines = Lines(text)
        self._offset = 0

    def document(self) -> Spot:
        """Scan tables and key-value lines to the end of the text."""
        root = Spot(self._lines.place(0))
        table = root
        while self._skip():
            if self._text[self._offset] == "[":
                table = self._header(root)
            elif not self._pair(table):
                break
        return root

    def _skip(self) -> str:
        """Pass over blanks and comments; return the next character, empty at the end."""
        blank = _BLANK.match(self._text, self._offset)
        self._offset = blank.end() if blank else self._offset
        return self._text[self._offset : self._offset + 1]

    def _header(self, root: Spot) -> Spot:
        """Scan `[table]` or `[[array]]`, and return the table to which the next pairs belong."""
        is_array = self._text.startswith("[[", self._offset)
        brackets = 2 if is_array else 1
        self._offset += brackets
        spot = self._keys(root)
        self._offset += brackets
        if not is_array:
            return spot

        # Append a table to the array. It has no key of its own, and takes the place of the array's.
        entry = Spot(spot.key or spot.place, key=spot.key)
        spot.inside[len(spot.inside)] = entry
        return entry

    def _keys(self, table: Spot) -> Spot:
        """Follow a dotted key from `table`; arrays of tables are followed into their last entry."""
        spot = table
        while match := _KEY.match(self._text, self._offset):
            place = self._lines.place(match.start(1))
            token, dot = match.groups()
            name = _unquoted(token)

            # Only an array has integer keys.
            is_array = isinstance(next(iter(spot.inside), None), int)
            if is_array:
                spot = spot.inside[len(spot.inside) - 1]
            spot = spot.inside.setdefault(name, Spot(place, key=place))

            self._offset = match.end()
            if not dot:
                break
        return spot

    def _pair(self, table: Spot) -> bool:
        """Scan `key = value`; return whether there was one."""
        before = self._offset
        spot = self._keys(table)
        self._skip()
        self._offset += len("=")
        self._skip()
        self._value(spot)
        # Without a key or a value, the offset has advanced only by the assumed `=`.
        return self._offset > before + len("=")

    def _value(self, spot: Spot) -> None:
        """Scan a scalar, an array or an inline table into `spot`."""
        spot.place = self._lines.place(self._offset)
        opening = self._text[self._offset : self._offset + 1]
        if opening not in ("[", "{"):
            scalar = _SCALAR.match(self._text, self._offset)
            self._offset = scalar.end() if scalar else len(self._text)
            return

        self._offset += 1  # The opening bracket.
        while self._skip() not in ("]", "}", ""):
            if opening == "[":
                inner = Spot(self._lines.place(self._offset))
                spot.inside[len(spot.inside)] = inner
                self._value(inner)
            elif not self._pair(spot):
                break
            if self._skip() == ",":
                self._offset += 1
        self._offset += 1  # The closing bracket.


def _unquoted(token: str) -> str:
    """Return the text of a key; `tomllib` resolves the escapes of a quoted one."""
    if token[0] not in "\"'":
        return token
    name: str = next(iter(tomllib.loads(f"{token} = 0")))
    return name
