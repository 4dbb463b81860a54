"""Files of the wrong kind: an instance where a result belongs, and the reverse."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from planner.cli import show
from planner.models.base.errors import Finding, InputError, refuse

INPUT_ERRORS = {
    "file-kind": (
        "An instance was given where a result is expected, or the reverse.",
        "`planner verify fabric.yaml`",
        "Pass the kind of file that the message names.",
    ),
}

_HEAD = 65_536
"""Bytes that are looked at."""
_RESULT = re.compile(rb'"format"\s*:\s*"planner-result/')
_INSTANCE = re.compile(rb'^\s*"?problem"?\s*[:=]', re.MULTILINE)
_STUDY = re.compile(rb'(^|[{,]\s*)"?study"?\s*[:=]\s*\d', re.MULTILINE)


@contextmanager
def noticed(
    *,
    instances: Sequence[Path] = (),
    questions: Sequence[Path] = (),
    results: Sequence[Path | None] = (),
    with_data: bool = False,
) -> Iterator[None]:
    """Say in one line that a file is of the other kind, instead of everything it lacks.

    Files are looked at once the block has refused them. `with_data` says that the command has the
    option `--data`, which is the fix for side-cars that are not found. Raises `InputError`
    (`file-kind`, or what the block raises). `questions` may be instances or results.
    """
    try:
        yield
    except InputError as error:
        for path in (*instances, *questions):
            head = _head(path)
            if _STUDY.search(head):
                fix = f"Pass an instance; `{show.command('study', 'run', path)}` takes a study."
                raise refuse("file-kind", f"`{path}` is a study", fix) from None
            if _RESULT.search(head) and path in instances:
                verify = show.command("verify", path)
                fix = f"Pass the instance that was solved; `{verify}` takes a result."
                raise refuse("file-kind", f"`{path}` is a result", fix) from None
        for path in filter(None, results):
            head = _head(path)
            if _INSTANCE.search(head) and not (_RESULT.search(head) or _STUDY.search(head)):
                fix = f"Pass a result; `{show.command('solve', path)}` writes one."
                raise refuse("file-kind", f"`{path}` is an instance", fix) from None
        if with_data:
            raise InputError(map(_with_data, error.findings)) from None
        raise


def _with_data(finding: Finding) -> Finding:
    if finding.code != "sidecar-missing":
        return finding
    message = f"{finding.message}: not found next to the result"
    return replace(finding, message=message, fix="Pass its folder with --data DIR.")


def _head(path: Path) -> bytes:
    try:
        if not path.is_file():
            return b""
        with path.open("rb") as file:
            return file.read(_HEAD)
    except OSError:
        return b""
