"""Translates the syntax errors of PyYAML's C parser into messages with a suggested fix."""

import re

import yaml

from planner.loading.documents.places import Lines, Place
from planner.loading.documents.yaml_slips import find_slip, place_of
from planner.models.base.errors import Finding

INPUT_ERRORS = {
    "yaml-syntax": (
        "The text is not valid YAML.",
        "a tab in the indentation",
        "Correct the line; the message says what the parser found.",
    ),
}

_CONTROL = re.compile("[^\t\n\r\x20-\x7e\x85\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""The characters that YAML does not allow."""

_SLIPS = {
    "quote": ("a quoted string is not closed", "Close the quotation mark."),
    "bracket": ("this bracket is not closed", "Add the missing `]` or `}`."),
    "comma": (
        "a list or mapping in brackets lacks a comma",
        "Add the missing `,`, or quote a value that contains `: `.",
    ),
    "colon": ("a key has no `:`", "Write `key: value`, with a space after the colon."),
    "dash": ("a list entry has no space after its `-`", "Begin each entry with `- `."),
    "indentation": (
        "this line is indented differently from the rest of its block",
        "Indent all keys of a mapping, and all entries of a list, equally.",
    ),
    "alignment": (
        "either this line or line {other_line} is indented wrongly",
        "Indent all keys of a mapping, and all entries of a list, equally.",
    ),
}
"""The message and the fix for each kind of slip."""

# Each entry has a part of the parser's message, our message and the fix. The first match counts.
_MEANINGS = (
    (
        "mapping values are not allowed",
        "a `:` is not allowed here",
        "Check the indentation, and quote values that contain `: `.",
    ),
    (
        "found a tab character",
        "the indentation contains a tab",
        "Indent with spaces.",
    ),
    (
        "did not find expected ',' or",
        "a list or mapping in brackets is not closed, or lacks a comma",
        "Add the missing `,`, `]` or `}`.",
    ),
    (
        "did not find expected node content",
        "a value is missing, or a bracket is not closed",
        "Write the value, or close the bracket.",
    ),
    (
        "did not find expected '-' indicator",
        "a list entry has no `-`",
        "Indent all entries of a list equally, each with `- `.",
    ),
    (
        "did not find expected key",
        "this line neither continues the previous value nor starts a new key",
        "Indent all keys of a mapping equally, with spaces.",
    ),
    (
        "found undefined tag handle",
        "a `!tag` is not allowed",
        "Remove the tag, or put the text in quotes.",
    ),
)


def explain(error: yaml.YAMLError, text: str) -> Finding:
    """Return the finding (`yaml-syntax`) that a parser error stands for."""
    slip = find_slip(error, text) if isinstance(error, yaml.MarkedYAMLError) else None
    if slip is None:
        place = _place(error, text)
        message, fix = _meaning(error, text, place)
    else:
        place = slip.place
        message, fix = _SLIPS[slip.kind]
        message = message.format(other_line=slip.other_line)

    return Finding(
        code="yaml-syntax",
        message=message,
        fix=fix,
        line=place.line if place else None,
        column=place.column if place else None,
    )


def _place(error: yaml.YAMLError, text: str) -> Place | None:
    if isinstance(error, yaml.MarkedYAMLError):
        mark = error.problem_mark or error.context_mark
        return place_of(mark) if mark else None

    # An error without a mark is about a forbidden character.
    found = _CONTROL.search(text)
    return Lines(text).place(found.start()) if found else None


def _meaning(error: yaml.YAMLError, text: str, place: Place | None) -> tuple[str, str]:
    """Return the message and the fix for a parser error."""
    if not isinstance(error, yaml.MarkedYAMLError):
        return (
            "there is a control character here; this is not a text file",
            "Remove the character; put binary arrays into a data file.",
        )

    problem = error.problem or "the text is not valid YAML"
    for said, message, fix in _MEANINGS:
        if said in problem:
            return message, fix

    if "cannot start any token" in problem and place is not None:
        lines = text.split("\n")
        line = lines[place.line - 1] if place.line <= len(lines) else ""
        char = line[place.column - 1 : place.column]
        if char == "\t":
            return "the indentation contains a tab", "Indent with spaces."
        return f"a value cannot begin with `{char}`", "Put the value in quotes."
    return problem, "Correct the line; YAML needs `key: value` pairs and consistent indentation."
