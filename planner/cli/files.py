"""Checks and writes the output files of a command.

A command checks its output paths before it starts, so that a long solve is not lost to a missing
folder or a read-only file.
"""

import os
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from planner.cli import show
from planner.models.base.errors import InputError, refuse

if TYPE_CHECKING:
    from planner.loading.output import Content

STDOUT = Path("-")
"""The output path that stands for the standard output."""


def is_stdout(path: Path | None) -> bool:
    """Return whether an output is the standard output, by whichever name."""
    return path in (STDOUT, Path("/dev/stdout"))


def check_output(path: Path | None, inputs: Sequence[Path] = (), *, with_npz: bool = False) -> None:
    """Refuse an output file that cannot be written, before anything is computed.

    The output must not replace any of the `inputs`, which the same command reads. `with_npz` says
    that a `.npz` file may be written next to the output; that must not replace an input either.
    Raises `InputError` (`file-unwritable`, `file-is-input`).
    """
    if path is None or is_stdout(path):
        return

    from planner.api.exchange import keep_inputs
    from planner.loading.output import is_stream

    keep_inputs(path, inputs, with_npz=with_npz)  # Raises `file-is-input`.

    # A device or a pipe is written directly, so the checks of files do not apply.
    if is_stream(path):
        return

    if path.exists() and not path.is_file():
        message = f"`{path}` is not a regular file"
        raise refuse("file-unwritable", message, "Choose another name.", path=str(path))
    if path.exists() and not os.access(path, os.W_OK):
        fix = "Choose another name, or make it writable."
        raise refuse("file-unwritable", f"`{path}` is read-only", fix, path=str(path))

    folder = Path(os.path.realpath(path)).parent
    if not folder.is_dir():
        fix = f"Create the folder first: mkdir -p {folder}"
        raise refuse("file-unwritable", f"there is no folder `{folder}`", fix, path=str(path))
    if not os.access(folder, os.W_OK):
        message = f"the folder `{folder.absolute()}` is not writable"
        raise refuse("file-unwritable", message, "Choose another folder.", path=str(path))


def check_new(path: Path) -> None:
    """Refuse to overwrite a file; raises `InputError` (`file-exists`, `file-unwritable`)."""
    from planner.loading.output import is_stream

    check_output(path)
    if path.exists() and not is_stream(path):
        fix = "Choose another name, or pass --force to overwrite it."
        raise refuse("file-exists", f"`{path}` already exists", fix, path=str(path))


def hand_over(
    text: str,
    output: Path | None,
    document: Mapping[str, Any] | None,
    *,
    next_subcommand: str,
    beside: "Mapping[Path, Content] | None" = None,
) -> None:
    """Deliver a new instance to a file or to stdout, for `planner new` and `planner import`.

    Parameters
    ----------
    text
        The instance.
    output
        The file to write; with `None`, the instance is printed.
    document
        With `--json`, the JSON data that are printed instead of any other text; otherwise `None`.
    next_subcommand
        The subcommand that is suggested as the next step for the written file.
    beside
        The contents of further files, by path, that are written together with `output`.
    """
    if output is not None:
        save(output, text, beside)

    if document is not None:
        show.document(document)
    elif output is None:
        click.echo(text, nl=False)
    else:
        sys.stderr.flush()  # Earlier messages on stderr must appear before this line.
        show.line(f"wrote {output}; next: {show.command(next_subcommand, output)}")


def say_written(path: Path, *, as_json: bool) -> None:
    """Say on stdout that a file was written."""
    if as_json:
        show.document({"files": [str(path)]})
    else:
        show.line(f"wrote {path}")


def save(path: Path, text: str, beside: "Mapping[Path, Content] | None" = None) -> None:
    """Write a text file and the files `beside` it; raises `InputError` (`file-unwritable`)."""
    from planner.loading.output import write_files

    try:
        write_files({path: text, **(beside or {})})
    except OSError as error:
        raise unwritable(path, error) from None


def unwritable(path: Path, error: OSError) -> InputError:
    """Return the error for a failed write, with the file's name as the `path` of each finding."""
    from planner.loading import output

    findings = output.unwritable(path, error).findings
    return InputError(replace(each, path=str(path)) for each in findings)


def result_name(instance: Path, previous: Path | None = None) -> Path:
    """Return the default name of a result: `<stem>.result.json` in the current folder.

    `previous` is an earlier result from which the solver starts. If it has that name, the new
    result is called `<stem>.2.result.json`, so as not to replace it.
    """
    # A result may be solved again with changes: `a.result.json` gives `a.changed.result.json`.
    stem = re.sub(r"\.result$", ".changed", instance.stem)

    name = Path(f"{stem}.result.json")
    number = 1
    while previous is not None and name.is_file() and name.resolve() == previous.resolve():
        number += 1
        name = Path(f"{stem}.{number}.result.json")
    return name
