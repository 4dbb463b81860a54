"""Line breaking, and the widths of texts.

Lines break between words, but never between a number and its unit.
"""

import re
import textwrap
import unicodedata

_BEFORE_UNIT = re.compile(r"(?<![\w.])(\d+(?:[.,]\d+)*(?:e[-+]?\d+)?) (?=[A-Za-z%])")
"""A number and the space between it and a following unit or word, as in `1.5e-3 s`."""
_BEFORE_VALUE = re.compile(
    r"(\b(?:[TPCDE]P|x|batch|accumulation|weights|gradients|optimizer|activations|logits|buffers)"
    r"(?= [\d<])|±|--set|--gpus|--save-instance) "
)
"""A name or an option, and the space between it and its value, as in `TP 8`."""
_COMMAND = re.compile(r"`planner (?:solve|study run) [^`]*`")
"""A command to copy."""
_IN_PATH = re.compile(r"(?<=[A-Za-z\]])(?=\[)|(?<=[A-Za-z\]]\.)(?=[A-Za-z])|(?<=,)(?=\S+\])")
"""The places before `[`, and after `.` and the comma, in `links[a,b].capacity`."""
_UNBROKEN_PATH = 12
"""A heading's path of up to this many characters stays on one line."""
_NO_BREAK = "\N{NO-BREAK SPACE}"


def unbreakable_pieces(text: str) -> list[str]:
    """Return the pieces of a text that are never broken; a number and its unit are one piece."""
    return wrap(text, 1)


def wrap(text: str, width: int, indent: int = 0) -> list[str]:
    """Return the lines of a text, broken between words, but not between a number and its unit."""
    if len(text) <= width:
        return [text]

    for pattern in (_BEFORE_UNIT, _BEFORE_VALUE):
        text = pattern.sub(rf"\1{_NO_BREAK}", text)
    text = _COMMAND.sub(lambda command: command[0].replace(" ", _NO_BREAK), text)
    text = text.replace(" = ", f"{_NO_BREAK}={_NO_BREAK}")
    lines = textwrap.wrap(
        text,
        width,
        subsequent_indent=" " * indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [each.replace(_NO_BREAK, " ") for each in lines]


def wrap_heading(heading: str, width: int) -> list[str]:
    """Return the lines of a column's heading, in which the path of a field may be broken too."""
    lines = []
    for line in wrap(heading, width):
        first, *steps = _IN_PATH.split(line) if len(line) > _UNBROKEN_PATH else [line]
        lines.append(first)
        for step in steps:
            if text_width(lines[-1] + step) <= width:
                lines[-1] += step
            else:
                lines.append(step)
    return lines


def text_width(text: str) -> int:
    """Return the terminal columns that a text takes; East Asian characters take two."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def plain(text: str) -> str:
    """Return text without control characters, which a file could hold to deceive a terminal."""
    return "".join(map(_plain_character, text))


def _plain_character(character: str) -> str:
    if character.isprintable():
        return character
    return " " if unicodedata.category(character) == "Zs" else "?"  # Such as a no-break space.


def fitted(line: str, width: int, indent: int = 0) -> str:
    """Return a line wrapped to a width, never inside a word or a quantity."""
    if len(line) <= width:
        return line

    # Reduce the indent if the longest word would not fit after it.
    longest_word = max(map(len, unbreakable_pieces(line)), default=0)
    indent = max(0, min(indent, width - longest_word))
    return "\n".join(wrap(line, width, indent))
