"""The files of a result that a client downloads: its exports, and the result itself.

Each is written to a temporary folder, as the command line would write it, and then read back.
"""

import io
import shutil
import zipfile
from pathlib import Path

from planner.api.exchange import export
from planner.catalog import get
from planner.formats.format import Format
from planner.formats.registry import get_format
from planner.loading.words import quote
from planner.models.base.errors import InputError, refuse
from planner.service.bodies import ExportBody
from planner.service.solves import Solved
from planner.service.uploads import beside_upload_folder
from planner.service.workspace import check_option, empty_folder, logged

_NO_FILES_FIX = "Download the result, and use `planner export`."
_UPLOAD_FIX = "Choose the file under Options, or send it in `files` with POST."


def exported(solved: Solved, format: str, body: ExportBody) -> tuple[str, bytes, list[str]]:
    """Return suffix, content and notes of an export; raises `InputError` and `CapabilityError`."""
    kind = get_format(format)
    _check_options(kind, body)

    result = solved.recorded()
    file = _file_name(result.problem, kind, body.suffix)
    with beside_upload_folder(body.files) as uploads, logged() as records:
        options = dict(body.options)
        for name in options.keys() & kind.file_options:
            options[name] = str(uploads / options[name])

        try:
            export(result, format, file, options=options)
        except InputError as error:
            if error.findings[0].code != "import-missing":
                raise
            # A plug-in's format reads a file, but does not list the option in `file_options`.
            raise refuse("file-not-sent", "this option takes no upload", _NO_FILES_FIX) from None

        shutil.rmtree(uploads)  # They are no part of the export.
        return *_written_files(), [record.getMessage() for record in records]


def _check_options(kind: Format, body: ExportBody) -> None:
    """Refuse an option that could name any file but an upload."""
    for name, value in body.options.items():
        if name not in kind.file_options:
            check_option(name, value, _NO_FILES_FIX)
        elif value not in body.files:
            raise refuse("file-not-sent", f"{quote(value)} was not sent", _UPLOAD_FIX, name)


def _file_name(problem: str, kind: Format, suffix: str) -> str:
    """Return the name under which to write an export; by default it has the first suffix."""
    if suffix and suffix not in kind.suffixes:
        fix = f"Its suffixes: {', '.join(kind.suffixes) or 'none'}."
        raise refuse("option-value", f"`{kind.name}` writes no {quote(suffix)}", fix, "suffix")
    if not suffix and kind.suffixes:
        suffix = kind.suffixes[0]

    # A script named after its format, such as `sequence.py`, would hide the package it imports.
    usual_name = get(problem).main_exports.get(kind.name, "")
    if suffix == Path(usual_name).suffix == ".py":
        return usual_name
    return kind.name + suffix


def saved(solved: Solved) -> tuple[str, bytes]:
    """Return suffix and content of a result as `planner solve` writes it, with its `.npz`."""
    with empty_folder():
        solved.recorded().save("result.json")
        return _written_files()


def _written_files() -> tuple[str, bytes]:
    """Return suffix and content of the working folder's only file, or of a `.zip` of all."""
    written = sorted(path for path in Path().rglob("*") if path.is_file())
    if len(written) == 1:
        return written[0].suffix, written[0].read_bytes()

    content = io.BytesIO()
    with zipfile.ZipFile(content, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in written:
            archive.write(path)
    return ".zip", content.getvalue()
