"""The files that a study has read, so that it notices when one of them is edited."""

import hashlib
from pathlib import Path

from planner.loading.data_files.sidecars import FolderReader
from planner.models.base.sidecar import SidecarContent, SidecarReader


class Inputs:
    """The SHA-256 of each file as it was read."""

    def __init__(self, study_file: Path | None) -> None:
        self._digests: dict[Path, str | None] = {}
        if study_file is not None:
            self.add(study_file)

    def add(self, file: Path) -> None:
        """Record the present content of a file."""
        self._digests[file.absolute()] = _digest(file)

    def reader(self, folder: Path) -> SidecarReader:
        """Return a reader of the data files in a folder that records each of them."""
        from_folder = FolderReader(folder)

        def read(file: str) -> SidecarContent:
            content = from_folder(file)
            self._digests[(folder / file).absolute()] = content.sha256
            return content

        return read

    def have_changed(self) -> bool:
        """Return whether a file has other content now; one that is gone still counts as read."""
        return any(_digest(file) not in (known, None) for file, known in self._digests.items())


def _digest(file: Path) -> str | None:
    try:
        return hashlib.sha256(file.read_bytes()).hexdigest() if file.is_file() else None
    except OSError:
        return None
