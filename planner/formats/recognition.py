"""Recognises the format of a file from its content.

Each import format has a *signature*: a function that grades the start of a file as no match, a
possible match or a sure one. The formats with the best grade are the candidates. A `Sample` holds
that start, and `sample.has(pattern)` searches it, with `^` matching at every line.
"""

import logging
import os
import shlex
from pathlib import Path
from typing import Literal

from planner.catalog.problem import resolve
from planner.formats.format import Format
from planner.formats.registry import formats
from planner.formats.sample import Match, Sample
from planner.models.base.errors import InputError, refuse

INPUT_ERRORS = {
    "import-unrecognised": (
        "The content of the file matches no import format.",
        "`planner import notes.txt`",
        "Name the format before the file; its importer then reports what is wrong.",
    ),
    "import-ambiguous": (
        "The content of the file matches several import formats.",
        "an `.npz` archive that could hold gradients or expert loads",
        "Run one of the commands in the message.",
    ),
    "import-not-needed": (
        "The file is already an instance, a study or a result.",
        "`planner import fabric.yaml`",
        "Use the file directly, with the command in the message.",
    ),
}

OwnKind = Literal["instance", "study", "result"]
"""The planner's own kinds of file, which need no import."""

_NEXT_COMMAND = {"instance": ("solve",), "study": ("study", "run"), "result": ("explain",)}

log = logging.getLogger(__name__)


def recognise(path: str | Path) -> list[Format]:
    """Return the import formats that fit a file or folder, best first.

    One entry is the format to use, several are candidates, and none means that the file is unknown,
    unreadable, or one of the planner's own (see `own_kind`). Only the start of the file is read,
    so the import itself can still find errors. The file name extension only orders the candidates.
    """
    sample = Sample(Path(path))
    if _own_kind(sample) is not None:
        return []

    # A format that `reads` can be imported; the others are only exported.
    matches = [(format_, _match(format_, sample)) for format_ in formats() if format_.reads]
    best_match = max(match for _, match in matches)
    if best_match == Match.NO:
        return []

    candidates = [format_ for format_, match in matches if match == best_match]
    with_suffix = [format_ for format_ in candidates if sample.suffix in format_.suffixes]
    others = [format_ for format_ in candidates if sample.suffix not in format_.suffixes]
    return with_suffix + others


def own_kind(path: str | Path) -> OwnKind | None:
    """Return whether a file is an instance, a study or a result; `None` if it is none of them."""
    return _own_kind(Sample(Path(path)))


def format_of(path: str | Path) -> Format:
    """Return the one import format that fits a file or folder.

    Raises `InputError`: `import-missing`, `import-not-needed`, `import-unrecognised`, or
    `import-ambiguous` with a command for each candidate.
    """
    candidates = recognise(path)
    if len(candidates) == 1:
        return candidates[0]
    if not candidates:
        raise _unrecognised(Path(path))

    names = " or ".join(f"`{format_.name}`" for format_ in candidates)
    commands = " or ".join(f"`{import_command(format_, path)}`" for format_ in candidates)
    raise refuse("import-ambiguous", f"`{path}` could be {names}", f"Name the format: {commands}.")


def import_command(format_: Format, path: str | Path) -> str:
    """Return the command that imports a file, with a placeholder for each required option."""
    words = ["planner", "import", format_.name, str(path)]
    for name in format_.required:
        words += ["--option", f"{name}=VALUE"]
    return shlex.join(words)


def _match(format_: Format, sample: Sample) -> Match:
    """Grade a file by the format's signature, or without one by the file name extension."""
    if format_.signature is None:
        has_content = bool(sample.head)
        return Match.of(possible=has_content and sample.suffix in format_.suffixes)
    try:
        return Match(resolve(format_.signature)(sample))
    except Exception as error:  # A broken plug-in must not prevent the import of other formats.
        log.warning("the signature of the format `%s` failed: %r", format_.name, error)
        return Match.NO


def _own_kind(sample: Sample) -> OwnKind | None:
    """Recognise the planner's own files, in YAML, JSON or TOML, by their keys."""
    if sample.has(r"^```"):  # Markdown that quotes an instance.
        return None
    if sample.has(r'"format"\s*:\s*"planner-result/'):  # "format": "planner-result/1"
        return "result"
    if sample.has(_key_pattern("study") + r"\s*\d"):  # study: 1
        return "study"

    # Other programs have a key `problem` too. It counts only together with our version key, or if
    # it is not indented and its value is a name in lower case, as in `problem: flow_splitting`.
    if sample.has(_key_pattern("problem")) and sample.has(_key_pattern("schema_version")):
        return "instance"
    if sample.has(r"""^problem[ \t]*[:=][ \t]*["']?[a-z]"""):
        return "instance"
    return None


def _key_pattern(key: str) -> str:
    """Return a pattern for `key:`, `"key":` or `key =` that begins a line or follows `{` or `,`."""
    return rf'(^|[{{,]\s*)"?{key}"?[ \t]*[:=]'


def _unrecognised(path: Path) -> InputError:
    """Return the error that says why no format fits."""
    if not os.access(path, os.R_OK):
        exists = os.path.exists(path)  # noqa: PTH110
        cause = "cannot be read" if exists else "is neither a file nor a format"
        fix = "Check the path. `planner import` without arguments lists the formats."
        return refuse("import-missing", f"`{path}` {cause}", fix)

    file_kind = own_kind(path)
    if file_kind is not None:
        command = shlex.join(["planner", *_NEXT_COMMAND[file_kind], str(path)])
        article = "an" if file_kind == "instance" else "a"
        message = f"`{path}` is already {article} {file_kind}"
        return refuse("import-not-needed", message, f"It needs no import: run `{command}`.")

    fix = (
        f"Name the format to see what its importer expects: `planner import FORMAT "
        f"{shlex.quote(str(path))}`. "
    )
    suffix = path.suffix.lower()
    with_suffix = [
        format_.name for format_ in formats() if format_.reads and suffix in format_.suffixes
    ]
    if with_suffix:
        fix += f"Formats for `{suffix}` files: {', '.join(with_suffix)}."
    else:
        fix += "`planner import` without arguments lists the formats."
    return refuse("import-unrecognised", f"the content of `{path}` matches no import format", fix)
