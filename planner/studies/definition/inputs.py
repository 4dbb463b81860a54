"""The files that a study has read, with digests to notice when one of them is edited."""

import hashlib
from pathlib import Path

from planner.api.sources import asked_in, stored_result
from planner.loading.data_files.sidecars import FolderReader
from planner.loading.documents.document import Document, load_document
from planner.models.base.sidecar import SidecarContent, SidecarReader
from planner.results.result import Result


class Inputs:
    """The SHA-256 of each file as it was read."""

    def __init__(self, study_file: Path | None) -> None:
        self._digests: dict[Path, str | None] = {}
        if study_file is not None:
            self.add(study_file)

    def add(self, file: Path) -> None:
        """Record the present content of a file."""
        self._digests[file.absolute()] = _digest(file)

    def instance(self, file: Path) -> Document:
        """Read and record the file of an instance or a result; raises `InputError`."""
        document = load_document(file)
        self.add(file)
        may_be_result = isinstance(document.data, dict) and "provenance" in document.data
        stored = stored_result(file) if may_be_result else None
        if not stored:
            return document

        # A result stands for its instance, whose data files must lie beside it.
        result = stored.parse_intact(Result)
        for name in result.instance.sidecars:
            if not (file.parent / name).exists():
                fix = "Move the result to the folder of its instance, or vary the instance file."
                raise document.error("sidecar-missing", (), f"there is no `{name}`", fix)
        return Document(data=asked_in(result), file=str(file))

    def reader(self, folder: Path) -> SidecarReader:
        """Return a reader of the data files in a folder that records each of them."""
        from_folder = FolderReader(folder)

        def read(file: str) -> SidecarContent:
            content = from_folder(file)
            self._digests[(folder / file).absolute()] = content.sha256
            return content

        return read

    def have_changed(self) -> bool:
        """Return whether a file has other content now; one that is gone counts as unchanged."""
        return any(_digest(file) not in (known, None) for file, known in self._digests.items())


def _digest(file: Path) -> str | None:
    try:
        return hashlib.sha256(file.read_bytes()).hexdigest() if file.is_file() else None
    except OSError:
        return None
