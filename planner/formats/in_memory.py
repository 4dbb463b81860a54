"""An export as Python data: the exporter writes to a temporary folder, which is read back."""

import json
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from planner.formats.format import Format
from planner.results.array_store import ArrayFile, restore_arrays


def exported_data(format: Format, write: Callable[[Path], list[Path]]) -> Any:
    """Return the content of the file that `write` writes; for several, a dict by file name."""
    with tempfile.TemporaryDirectory() as folder:
        files = write(Path(folder, format.name + "".join(format.suffixes[:1])))

        # A JSON document whose long arrays were moved to an archive is put together again.
        if [file.suffix for file in files] == [".json", ".npz"]:
            document, archive = files
            return restore_arrays(_content(document), ArrayFile(archive), format.name)

        if format.script:  # It would start a file that is not kept.
            return _content(files[0])
        contents = {file.relative_to(folder).as_posix(): _content(file) for file in files}

    if len(contents) == 1:
        return next(iter(contents.values()))
    return contents


def _content(file: Path) -> Any:
    """Return a file as arrays, a data frame, JSON or YAML values, or else as text."""
    if file.suffix == ".npy":
        return np.load(file)
    if file.suffix == ".npz":
        with np.load(file) as arrays:
            return dict(arrays)
    if file.suffix == ".csv":
        import pandas

        # Only an empty cell is missing: a node may be called NA.
        return pandas.read_csv(file, keep_default_na=False, na_values="")

    text = file.read_text(encoding="utf-8")
    if file.suffix == ".json":
        return json.loads(text)
    return yaml.safe_load(text) if file.suffix == ".yaml" else text
