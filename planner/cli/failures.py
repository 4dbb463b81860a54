"""Turns the exceptions of a command into short messages and exit codes.

`reported` wraps the whole command. An error becomes one or more *entries* with a `code` and a
`message`, which are printed as text on stderr, or with `--json` as a document on stdout.
"""

import contextlib
import enum
import errno
import json
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, TextIO

import click

from planner.cli import show

# These two tables document the codes of entries for the reference manual, as (meaning, example,
# suggested fix). `ENDS` has those that stand for a whole kind of exception, with their exit code.
INPUT_ERRORS = {
    "out-of-memory": (
        "The command needed more memory than the system allows (exit code 1).",
        "16,384 leaves under `ulimit -v 2000000`",
        "Allow more memory, or use a smaller instance.",
    ),
    "output": (
        "stdout is full or closed (exit code 1).",
        "`planner problems > /dev/full`",
        "Free disk space, or redirect the output.",
    ),
    "process-limit": (
        "The system refused another process or thread (exit code 1).",
        "`-j 64` under `ulimit -u 64`",
        "Use fewer workers, or end other programs.",
    ),
}

ENDS = {
    "usage": ("The command line is invalid.", "", "Exit code 2."),
    "capability": (
        "The method or format does not support this instance; the message names one that does.",
        "",
        "Exit code 2.",
    ),
    "verification": ("A stored result failed verification.", "", "Exit code 5."),
    "outdated": (
        "The plan of an earlier release is infeasible by today's formulas.",
        "",
        "Exit code 6.",
    ),
    "backend": (
        "A solver library crashed, rejected an option or returned an invalid solution.",
        "",
        "Exit code 1.",
    ),
    "interrupted": ("Interrupted before there was a plan to save.", "", "Exit code 130."),
    "internal": ("A bug in planner; please report it.", "", "Exit code 1."),
}

UNWRITABLE = (errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EBADF)
"""The values of `errno` with which a write to a full or closed stdout fails."""
MOST_LINES = 50
"""The maximum number of errors that are written as text; `--json` gives them all."""


class Exit(enum.IntEnum):
    """The exit codes of the process."""

    FINE = 0
    INTERNAL = 1
    INPUT = 2
    INFEASIBLE = 3
    STOPPED = 4
    REFUTED = 5
    OUTDATED = 6
    HUNG_UP = 129
    INTERRUPTED = 130
    TERMINATED = 143


EXIT_MEANINGS = {
    Exit.FINE: "success",
    Exit.INTERNAL: "internal error",
    Exit.INPUT: "invalid input or usage",
    Exit.INFEASIBLE: "proved infeasible",
    Exit.STOPPED: "stopped without a plan",
    Exit.REFUTED: "verification failed",
    Exit.OUTDATED: "outdated result of an earlier release",
    Exit.HUNG_UP: "hung up",
    Exit.INTERRUPTED: "interrupted",
    Exit.TERMINATED: "terminated",
}


@contextmanager
def reported(*, as_json: bool, debug: bool) -> Iterator[None]:
    """Report every exception of the block and end the process with its exit code."""
    try:
        yield
    except BrokenPipeError:
        # The reader of stdout, such as `head`, has closed the pipe; that needs no message.
        silence(sys.stdout)
        sys.exit(int(Exit.INTERNAL))
    except (Exception, KeyboardInterrupt) as error:
        if debug:
            import traceback

            traceback.print_exception(error)

        exit_code, entries = describe(error)
        # The code `output` means that stdout itself has failed, so it cannot take the JSON.
        if as_json and entries[0]["code"] != "output":
            click.echo(json.dumps({"errors": entries}, indent=2, ensure_ascii=False))
        else:
            _write_to_stderr(error, entries)
        sys.exit(int(exit_code))


def describe(error: BaseException) -> tuple[Exit, list[dict[str, Any]]]:
    """Return the exit code of an exception, and its errors as JSON values."""
    from planner.models.base import errors

    if isinstance(error, errors.InputError):
        # Each finding is one error. A full disk is raised in this way too, but is not bad input.
        is_full = any(finding.code == "disk-full" for finding in error.findings)
        exit_code = Exit.INTERNAL if is_full else Exit.INPUT
        return exit_code, [finding.as_dict() for finding in error.findings]
    if isinstance(error, errors.CapabilityError):
        return Exit.INPUT, [_entry("capability", error)]
    if isinstance(error, errors.OutdatedError):
        return Exit.OUTDATED, [_entry("outdated", error)]
    if isinstance(error, errors.AuditError):
        return Exit.REFUTED, [_entry("verification", error)]
    if isinstance(error, errors.BackendError):
        return Exit.INTERNAL, [_entry("backend", error)]

    if isinstance(error, click.ClickException):
        return Exit.INPUT, [_entry("usage", error.format_message())]
    if isinstance(error, click.Abort | KeyboardInterrupt):
        # click wraps Ctrl-C in `Abort`. The interrupt's text, if any, says what was saved.
        interrupt = error.__cause__ if isinstance(error, click.Abort) else error
        message = str(interrupt) or "Interrupted; nothing was saved."
        return Exit.INTERRUPTED, [_entry("interrupted", message)]

    if isinstance(error, OSError) and error.errno in UNWRITABLE:
        silence(sys.stdout)
        message = f"the output cannot be written: {error.strerror}."
        return Exit.INTERNAL, [_entry("output", message)]
    if isinstance(error, MemoryError) or getattr(error, "errno", None) == errno.ENOMEM:
        _, _, fix = INPUT_ERRORS["out-of-memory"]
        return Exit.INTERNAL, [_entry("out-of-memory", f"the planner ran out of memory. {fix}")]
    if _is_process_limit(error):
        message = "the limit on processes and threads (`ulimit -u`) is reached."
        _, _, fix = INPUT_ERRORS["process-limit"]
        return Exit.INTERNAL, [_entry("process-limit", f"{message} {fix}")]

    summary = f"{type(error).__name__}: {' '.join(str(error).split()) or 'no message'}"
    advice = "This is a bug in planner; run again with --debug for the traceback"
    return Exit.INTERNAL, [_entry("internal", f"{summary}. {advice}.")]


def _is_process_limit(error: BaseException) -> bool:
    """Return whether the system has refused to start another process or thread."""
    # A refused fork and a blocked write raise the same error; only a write counts characters.
    is_refused_fork = type(error) is BlockingIOError and not hasattr(error, "characters_written")
    # Python has no exception type for a refused thread.
    return is_refused_fork or str(error) == "can't start new thread"


def silence(stream: TextIO) -> None:
    """Redirect a stream to the null device, so that Python's flush at exit does not fail again."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, stream.fileno())
        os.close(null)


def _entry(code: str, message: object) -> dict[str, Any]:
    return {"code": code, "message": str(message)}


def _write_to_stderr(error: BaseException, entries: list[dict[str, Any]]) -> None:
    """Write one line per error to stderr."""
    if isinstance(error, click.UsageError) and error.ctx is not None:
        click.echo(error.ctx.get_usage(), err=True)

    messages = [entry["message"] for entry in entries]
    findings = getattr(error, "findings", None)
    if findings is not None:
        from planner.models.base.errors import grouped

        messages = grouped(findings)

    colour = None if os.environ.get("NO_COLOR") else "red"
    for message in messages[:MOST_LINES]:
        lines = f"error: {message}".split("\n")
        for index, line in enumerate(lines):
            # The indented lines of a finding are YAML, which wrapping would break.
            is_yaml = findings is not None and line.startswith("  ")
            if not is_yaml:
                lines[index] = show.fitted(line, sys.stderr, indent=4)
        click.secho("\n".join(lines), fg=colour, err=True)

    if len(messages) > MOST_LINES:
        click.echo(f"... and {len(messages) - MOST_LINES} more; --json lists all.", err=True)
