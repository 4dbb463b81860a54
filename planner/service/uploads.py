"""Imports of uploaded files, which see nothing of the server but the files of their request."""

import base64
import contextlib
import io
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from pydantic_core import PydanticCustomError

from planner.formats.format import Format
from planner.formats.recognition import recognise
from planner.formats.registry import formats, import_file
from planner.formats.yaml_writer import InstanceData, arrays_file, instance_text, split_arrays
from planner.loading.output import write_file
from planner.loading.words import quote, suggest
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.base.field_errors import fix_of
from planner.service.bodies import Binary, Files, ImportBody, Imported, UploadBody
from planner.service.sent_files import SentFiles
from planner.service.settings import Settings
from planner.service.workspace import check_option, empty_folder, logged

# For the reference of error codes: the meaning of each code, an example, and the fix.
INPUT_ERRORS = {
    "upload-refused": (
        "An uploaded file has a path for its name, or is a pickle (HTTP 422).",
        "`../graph.gml`, `dump.pt`",
        "Send it under a plain file name; import pickles with `planner import`.",
    ),
}

_PLAIN_NAME = re.compile(r"[^/\\\x00-\x1f]+")
"""A name without slashes or control characters, such as `graph.gml`."""
_LONGEST_NAME = 200
"""Bytes."""
_PICKLES = (".pt", ".pth", ".pkl", ".pickle")
_FOLDER = "model"
"""The folder of the uploads. A model imported from a `config.json` takes the name of its folder,
so this is fixed, and not that of a random temporary folder."""


def importers() -> list[Format]:
    """Return the formats that uploads are read with.

    Those of other packages are left out: nothing is known about what their readers open or run.
    """
    return [kind for kind in formats() if (kind.read or "").startswith("planner.formats.")]


def recognised(body: UploadBody) -> dict[str, list[str]]:
    """Return the names of the formats that each file may be in, the most likely first."""
    allowed = importers()
    with in_upload_folder(body.files):
        return {
            name: [kind.name for kind in recognise(Path(name)) if kind in allowed]
            for name in body.files
        }


def imported(body: ImportBody, settings: Settings) -> Imported:
    """Return the instance that `planner import` writes; raises `InputError`."""
    known = [kind.name for kind in importers()]
    if body.format not in known:
        message = f"this server imports no format {quote(body.format)}"
        fix = suggest(body.format, known, "formats")
        raise refuse("file-format-import", message, fix, "format")

    check_sent(body.file, body.files)
    # Any option may be read as a path, so refuse values that would leave the working folder.
    for name, value in body.options.items():
        check_option(name, value, "Upload that file too, and give its name without a folder.")

    # The warnings that the importer logs become the notes of the response.
    with in_upload_folder(body.files), logged() as records:
        data = import_file(body.format, body.file, body.options)
    notes = [record.getMessage() for record in records]

    # The client sends the instance back to solve it, so it must fit into a request.
    instance = _as_files(data, f"{Path(body.file).stem}.yaml", notes)
    max_request_bytes = settings.body
    if len(instance.model_dump_json()) > max_request_bytes:
        message = f"the imported instance has more than {max_request_bytes / 1e6:g} MB"
        raise refuse("server-limit", message, "Use `planner import` and `planner solve`.")
    return instance


def check_sent(name: str, files: Files) -> None:
    """Refuse a name that is not one of the uploaded files."""
    if name not in files:
        raise refuse("file-not-sent", f"{quote(name)} was not sent", "Add it to `files`.")


@contextlib.contextmanager
def in_upload_folder(files: Files) -> Iterator[None]:
    """Work in a folder that holds these files and nothing else; raises `InputError`."""
    with beside_upload_folder(files) as folder, contextlib.chdir(folder):
        yield


@contextlib.contextmanager
def beside_upload_folder(files: Files) -> Iterator[Path]:
    """Work in a folder that holds only the yielded one, with these files; raises `InputError`."""
    for name in files:
        _check_name(name)
    with empty_folder():
        folder = Path(_FOLDER)
        folder.mkdir()
        for name in files:
            try:
                content = SentFiles(files).content(name)
            except PydanticCustomError as error:
                raise refuse(error.type, error.message(), fix_of(error)) from None
            _refuse_pickle(name, content)
            write_file(folder / name, content)

        try:
            yield folder
        except InputError as error:
            raise InputError(map(_without_folder, error.findings)) from None


def _without_folder(finding: Finding) -> Finding:
    """Hide the server's folder: an error in a file that another file names has an absolute path."""
    if not finding.file:
        return finding
    return replace(finding, file=Path(finding.file).name)


def _check_name(name: str) -> None:
    if not _PLAIN_NAME.fullmatch(name) or not name.strip(".") or len(name.encode()) > _LONGEST_NAME:
        fix = f"Send it under a name of at most {_LONGEST_NAME} bytes, without a folder."
        raise refuse("upload-refused", f"{quote(name)} is not a plain file name", fix, "files")


def _refuse_pickle(name: str, content: bytes) -> None:
    """Refuse a pickle, since loading one can run arbitrary code."""
    # `torch.save` writes a ZIP archive with a `data.pkl`, which importers accept under any name.
    is_torch_archive = content.startswith(b"PK") and b"data.pkl" in content.lower()
    if is_torch_archive or Path(name).suffix.lower() in _PICKLES:
        message = f"{quote(name)} is a pickle, which the server does not load"
        fix = "Save its content as JSON or `.npz`, or use `planner import` on the command line."
        raise refuse("upload-refused", message, fix, "files")


def _as_files(data: Mapping[str, Any], file_name: str, notes: Sequence[str]) -> Imported:
    """Return an instance as text with the notes on top, and its long arrays as a data file."""
    arrays_name = arrays_file(Path(file_name)).name
    plain, arrays = split_arrays(data, arrays_name)  # `plain` refers to that file for its arrays.
    header = dict.fromkeys((*plain.header, *notes))
    text = instance_text(InstanceData(plain, header=header, comments=plain.comments))

    files: Files = {}
    if arrays:
        content = io.BytesIO()
        np.savez_compressed(content, **arrays)
        files[arrays_name] = Binary(base64=base64.b64encode(content.getvalue()).decode())
    return Imported(instance=text, file_name=file_name, files=files, notes=tuple(notes))
