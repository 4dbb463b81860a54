"""Lists of file formats and their options, for `import` and `export` with missing arguments."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal

import click

from planner.cli import show

if TYPE_CHECKING:
    from planner.formats import Format


def list_formats(direction: Literal["reads", "writes"], *, as_json: bool) -> None:
    """Write the formats that can be imported (`reads`) or exported (`writes`) to stdout."""
    from planner.formats import formats

    supported = [each for each in formats() if getattr(each, direction)]
    show_formats(supported, as_json=as_json)
    if as_json:
        return

    if direction == "reads":
        show.line("Recognise the format of a file: planner import FILE")
        show.line("Options of a format: planner import FORMAT")
    else:
        show.line("Formats that apply to a result: planner export RESULT")
        show.line("Options of a format: planner export FORMAT")


def show_formats(formats: "Sequence[Format]", *, as_json: bool) -> None:
    """Write formats with their summaries to stdout, grouped by problem."""
    if as_json:
        show.document(
            [
                {
                    "name": each.name,
                    "summary": each.summary,
                    "problems": list(each.problems),
                    "suffixes": list(each.suffixes),
                    "options": dict(each.options),
                    "required": list(each.required),
                }
                for each in formats
            ]
        )
        return

    for problems in sorted({each.problems for each in formats}):
        show.line(click.style(", ".join(problems) or "any problem", bold=True))
        rows = [(f"  {each.name}", each.summary) for each in formats if each.problems == problems]
        show.facts(rows)
        show.line()


def missing(argument: str, format: str) -> click.UsageError:
    """Return the error for a missing argument; it says which options the format has."""
    from planner.formats.registry import get_format

    return click.UsageError(f"Missing {argument}.{_options_text(get_format(format))}")


def _options_text(format: "Format") -> str:
    if not format.options:
        return " This format has no options."
    lines = "".join(f"\n  {name}: {meaning}" for name, meaning in format.options.items())
    return f" Options of this format, each given as `--option NAME=VALUE`:{lines}"
