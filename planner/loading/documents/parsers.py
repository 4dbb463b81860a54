"""Choice of the parser for a text: YAML, JSON or TOML, by the file's suffix or else by its look."""

import re
from collections.abc import Callable
from pathlib import Path as FilePath

from planner.loading.documents.json_reader import read_json
from planner.loading.documents.places import Reading
from planner.loading.documents.text import tidy
from planner.loading.documents.toml_reader import read_toml
from planner.loading.documents.yaml_reader import read_yaml

_FORMATS = {
    ".yaml": read_yaml,
    ".yml": read_yaml,
    ".json": read_json,
    ".toml": read_toml,
}
_SYNTACTIC_SPACES = re.compile(r"^[ \u00a0]+|(?<=[-:,=\[{])[ \u00a0]+", re.MULTILINE)
"""Ordinary and non-breaking spaces in the indentation or after punctuation, as in `a: 1`."""
_LOOKS_LIKE_TOML = re.compile(r"\s*(?:#[^\n]*\n\s*)*(?:\[\[?[\w.\" -]+\]|[\w.\"-]+\s*=)")
"""After any comments, the text begins with `[table]` or `key =`."""


def parse(text: str, file: str) -> Reading | None:
    """Return the parsed text of a file, or `None` if it is blank; raises `InputError`."""
    reader = _FORMATS.get(FilePath(file).suffix.lower())
    text = tidy(text)
    if "\u00a0" in text:  # Text from a web page has non-breaking spaces, which parsers reject.
        text = _SYNTACTIC_SPACES.sub(lambda spaces: " " * len(spaces[0]), text)
    if not text.strip():
        return None

    read = reader or _guess_reader(text)
    return read(text)


def _guess_reader(text: str) -> Callable[[str], Reading]:
    if text.lstrip()[:1] == "{":
        return read_json
    return read_toml if _LOOKS_LIKE_TOML.match(text) else read_yaml
