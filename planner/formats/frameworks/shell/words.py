"""Splits a Bash script into words and operators.

    ARGS="--lr $LR" && run $ARGS > log     ->     ARGS="--lr $LR", &&, run, $ARGS, >, log

Words keep their quotes and `$` substitutions, since nothing is expanded here.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

PLACEHOLDER = re.compile(r"<[A-Za-z][\w /.,-]*(?<=\S)>")
"""As in `DATA=<path to data>`, which published scripts leave to their users."""

_BLANK = re.compile(r"(?:[^\S\n]|\\\n|#.*)*")
"""Spaces, line continuations and comments. A line break is an operator instead."""
_HERE_DOCUMENT = re.compile(r"""<<-?[ \t]*['"\\]?(\w+)['"]?""")
"""`<<EOF` or `<<-'EOF'`; the group is the word that ends the document."""
REDIRECTION = re.compile(r"[\d&]?[<>]{1,3}&?")
"""Such as `>`, `2>>` or `>&`, without the target."""
_OPERATOR = re.compile(rf"{REDIRECTION.pattern}|;;?&|;;|&&|\|[|&]|\(\s*\)|\((?!\()|[\n;&|)]")
"""A redirection, a separator such as `;`, `&&` or `|`, or a parenthesis other than `((`."""
_CLOSERS = {"$(": ")", "${": "}", "$[": "]", '"': '"', "`": "`", "'": "'", "(": ")"}
"""The character that closes each kind of quotation or substitution."""


class ShellError(Exception):
    """A script cannot be followed. The arguments are the cause, and its line or `None`."""


class Word(NamedTuple):
    """A word before expansion, or an operator."""

    text: str
    line: int = 0


def end_of(text: str, start: int, *, is_quoted: bool = False) -> int:
    """Return the index after the character, quotation or substitution that begins at `start`.

    `is_quoted` says that `start` is within double quotes, where `'` and `(` open nothing.
    """
    opener = text[start : start + 2] if text[start] == "$" else text[start]
    if opener == "\\":
        return start + 2  # The backslash and the character that it escapes.
    if opener not in _CLOSERS or (is_quoted and opener in "'("):
        return start + 1

    at = start + len(opener)
    while at < len(text):
        if text[at] == _CLOSERS[opener]:
            return at + 1
        if opener == "(" and text[at] == "#" and text[at - 1] in " \t\n(":
            # A comment among the elements of an array may contain unmatched quotes, so skip it.
            at = max(text.find("\n", at), at + 1)
        elif opener in "'`":
            at += 1  # Nothing is nested within these quotes.
        else:
            at = end_of(text, at, is_quoted=opener == '"')
    raise ShellError(f"{opener} is never closed", text.count("\n", 0, start) + 1)


def words_of(text: str, line: int = 1) -> Iterator[Word]:
    """Yield the words and operators of a text that begins on `line`.

    Comments and here-documents (`<<EOF` and the lines up to `EOF`) are skipped.
    """
    at = 0
    word_start = 0
    document_end = None  # The pattern that ends a here-document announced on the current line.
    while blank := _BLANK.match(text, at):
        at = blank.end()
        if at >= len(text):
            return
        line += text.count("\n", word_start, at)
        word_start = at

        if document := _HERE_DOCUMENT.match(text, at):
            document_end = re.compile(rf"^[ \t]*{document[1]}\b|\Z", re.MULTILINE)
            at = document.end()
            continue

        # The `<` that opens a placeholder is not a redirection.
        operator = None if PLACEHOLDER.match(text, at) else _OPERATOR.match(text, at)
        at = operator.end() if operator else _end_of_word(text, at)
        yield Word(text[word_start:at], line)

        # The body of a here-document begins after the next line break.
        if document_end and text[word_start] == "\n":
            if last_line := document_end.search(text, at):
                at = last_line.end()
                document_end = None


def _end_of_word(text: str, at: int) -> int:
    """Return the index after the word that begins at `at`."""
    while at < len(text):
        # `name()` defines a function, whereas `name=()` assigns an empty array.
        is_definition = text.startswith("()", at) and text[at - 1] != "="
        if placeholder := PLACEHOLDER.match(text, at):
            at = placeholder.end()
        elif text[at].isspace() or text[at] in ";&|)<>" or is_definition:
            break
        else:
            at = end_of(text, at)
    return at
