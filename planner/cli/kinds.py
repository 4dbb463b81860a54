"""Detects a file of the wrong kind, such as an instance where a result is expected.

Loading such a file gives a long list of missing and unknown fields. `explaining_wrong_files`
replaces it by one error. A key near the start of a file tells instances, results and studies apart.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from planner.cli import show
from planner.models.base.errors import Finding, InputError, refuse

# For the reference: code -> (meaning, example, suggested fix).
INPUT_ERRORS = {
    "file-kind": (
        "An instance was given where a result is expected, or the reverse.",
        "`planner verify fabric.yaml`",
        "Pass the kind of file that the message names.",
    ),
}

_HEAD_BYTES = 65_536
"""How much of a file is searched for the keys."""

# The keys are `"format": "planner-result/..."`, `problem: ...` and `study: 1`.
_RESULT = re.compile(rb'"format"\s*:\s*"planner-result/')
_INSTANCE = re.compile(rb'^\s*"?problem"?\s*[:=]', re.MULTILINE)
_STUDY = re.compile(rb'(^|[{,]\s*)"?study"?\s*[:=]\s*\d', re.MULTILINE)


@contextmanager
def explaining_wrong_files(
    *,
    instances: Sequence[Path] = (),
    instances_or_results: Sequence[Path] = (),
    results: Sequence[Path | None] = (),
    has_data_option: bool = False,
) -> Iterator[None]:
    """Replace an `InputError` of the block by `file-kind` if a file is of the wrong kind.

    The files are inspected only after the block has failed.

    Parameters
    ----------
    instances
        Files that must be instances.
    instances_or_results
        Files that may be instances or results, but not studies.
    results
        Files that must not be instances; `None` stands for an option that was not given.
    has_data_option
        Whether the command has `--data`, which is then suggested for missing data files.
    """
    try:
        yield
    except InputError as error:
        for path in (*instances, *instances_or_results):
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
            # A result has the key `problem` too, and so has a study that embeds its instance.
            if _INSTANCE.search(head) and not (_RESULT.search(head) or _STUDY.search(head)):
                fix = f"Pass a result; `{show.command('solve', path)}` writes one."
                raise refuse("file-kind", f"`{path}` is an instance", fix) from None

        if has_data_option:
            raise InputError(map(_suggest_data_option, error.findings)) from None
        raise


def _suggest_data_option(finding: Finding) -> Finding:
    if finding.code != "sidecar-missing":
        return finding
    message = f"{finding.message}: not found next to the result"
    return replace(finding, message=message, fix="Pass its folder with --data DIR.")


def _head(path: Path) -> bytes:
    """Return the first bytes of a file; none if it is not a readable regular file."""
    try:
        if not path.is_file():
            return b""
        with path.open("rb") as file:
            return file.read(_HEAD_BYTES)
    except OSError:
        return b""
