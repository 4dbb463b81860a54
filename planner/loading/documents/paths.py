"""Formats and parses paths into an instance, such as `topology.failed_links[0].leaf`."""

import re

Path = tuple[str | int, ...]
"""The steps from the root to a value: keys, list positions and `Selector`s."""

_STEP = re.compile(
    r"\[(\d{1,9})\]"  # [3]
    r'|\["((?:[^"\\]|\\.)*)"\]'  # ["any text"]
    r'|\[(?!-?\d+\])((?:[^\s\[\]="]|(?<=[^\s\[]) (?!\]))+)\]'  # [crew], [a, New York], [*]
    r'|(\.?)([^\s.\[\]="]+)'  # .field
)
_BARE_KEY = re.compile(r"[^\W\d][\w-]*")


class Selector(str):
    """A step written in brackets without quotes: `[crew]` is an entry's name, `[*]` every entry."""


def format_path(path: Path) -> str:
    """Return a path as text that `parse_path` reads back."""
    text = ""
    for step in path:
        if isinstance(step, int | Selector):
            text += f"[{step}]"
        elif _BARE_KEY.fullmatch(step) and len(step) <= 80:
            text += f".{step}" if text else step
        else:
            quoted = step.replace("\\", "\\\\").replace('"', '\\"')
            text += f'["{quoted}"]'
    return text


def parse_path(text: str) -> tuple[Path, str]:
    """Return the path at the beginning of `text`, and what follows it.

    The path is empty where the text does not begin with one.
    """
    path: list[str | int] = []
    position = 0
    while match := _STEP.match(text, position):
        index, quoted, selector, dot, name = match.groups()
        if index is not None:
            path.append(int(index))
        elif selector is not None:
            path.append(Selector(selector.replace(", ", ",")))
        elif quoted is not None:
            path.append(re.sub(r"\\(.)", r"\1", quoted))
        else:
            # A name follows a dot, except at the start of the path.
            expected_dot = "." if path else ""
            if dot != expected_dot:
                break
            path.append(name)
        position = match.end()
    return tuple(path), text[position:]
