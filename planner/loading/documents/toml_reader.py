"""Reads TOML with `tomllib`, and turns its errors into findings with a suggested fix.

problem = "flow_splitting"

[topology]
link_rate = "400 Gbit/s"
"""

import re
import tomllib

from planner.loading.documents.places import Reading
from planner.loading.documents.toml_places import scan
from planner.loading.limits import MAX_DEPTH, VALUES
from planner.models.base.errors import Finding, InputError

INPUT_ERRORS = {
    "toml-syntax": (
        "The text is not valid TOML.",
        "`link_rate = 400 Gbit/s`",
        "Put strings in double quotes.",
    ),
}

_POSITION = re.compile(r"\s*\(at (?:line (\d+), column (\d+)|end of document)\)")
"""The position with which `tomllib` ends its messages."""


def read_toml(text: str) -> Reading:
    """Return the data of a TOML text.

    Raises `InputError` (`toml-syntax`, `duplicate-key`, `too-deep`, `too-many-values`).
    """
    # Commas and equals signs estimate the number of values without parsing.
    if text.count(",") + text.count("=") >= VALUES:
        message = f"the file contains more than {VALUES:,} values"
        fix = (
            "Move large tables into `.npz` or `.csv` data files and refer to them in the instance."
        )
        raise InputError([Finding(code="too-many-values", message=message, fix=fix)])

    try:
        data = tomllib.loads(text)
    except RecursionError:
        message = f"the lists and mappings are more than {MAX_DEPTH} levels deep"
        fix = "Write the instance with fewer levels."
        raise InputError([Finding(code="too-deep", message=message, fix=fix)]) from None
    except ValueError as error:  # A `TOMLDecodeError`, or an integer of thousands of digits.
        raise InputError([_explain(str(error), text)]) from None
    return Reading(data, lambda: scan(text))


def _explain(error_text: str, text: str) -> Finding:
    """Return the finding for a message of `tomllib` about `text`."""
    line = column = None
    if position := _POSITION.search(error_text):
        line_text, column_text = position.groups()
        if line_text:
            line = int(line_text)
            column = int(column_text)
        else:  # The error is at the end of the document.
            line = text.count("\n") + 1

    message = _POSITION.sub("", error_text)[:200]
    message = message[:1].lower() + message[1:]
    if "integer string conversion" in message:
        message = "a number has thousands of digits"
    if message.startswith(("cannot overwrite", "cannot declare", "duplicate inline")):
        return Finding(
            code="duplicate-key",
            message="a key or table is given twice",
            fix="Keep one of the two.",
            line=line,
            column=column,
        )
    return Finding(
        code="toml-syntax",
        message=message,
        fix='Write `key = value`, with strings in double quotes (`link_rate = "400 Gbit/s"`).',
        line=line,
        column=column,
    )
