"""Turns large numpy arrays in an instance's data into `.npy` data files, held in memory.

As lists they would take seconds to copy, and make a result too long to be read again.
"""

import hashlib
import io
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np

from planner.loading.limits import SIDECAR_BYTES, VALUES
from planner.loading.output import write_file
from planner.models.base.instance import Instance
from planner.models.base.sidecar import SidecarContent

RECORDINGS = ("workload.loads", "workload.trace", "workload.transitions")
"""The fields that may be converted: recorded traffic, for which a data file is accepted."""


def with_arrays_as_files(value: Any, files: dict[str, SidecarContent], path: str = "") -> Any:
    """Return data or overrides with `{file: NAME}` for large arrays, and add these to `files`.

    `path` is the dotted path of `value` within the instance.
    """
    if isinstance(value, Mapping) and path in ("", "workload"):
        return {
            key: with_arrays_as_files(item, files, f"{path}.{key}".removeprefix("."))
            for key, item in value.items()
        }

    is_numeric_array = isinstance(value, np.ndarray) and value.dtype.kind in "iuf"
    if path not in RECORDINGS or not is_numeric_array:
        return value

    # An array stays inline while it takes less than half of the values that a document may have.
    is_small = value.size < VALUES // 2
    exceeds_file_limit = value.nbytes >= SIDECAR_BYTES
    if is_small or exceeds_file_limit:
        return value

    raw = _npy_bytes(value)
    digest = hashlib.sha256(raw).hexdigest()
    # This view of the file's bytes leaves the caller free to change the original array.
    header_bytes = len(raw) - value.nbytes
    array = np.frombuffer(raw, value.dtype, offset=header_bytes).reshape(value.shape)
    name = f"{path.removeprefix('workload.')}-{digest[:12]}.npy"
    files[name] = SidecarContent(digest, {"array": array}, is_in_memory=True)
    return {"file": name}


def write_arrays(instance: Instance | None, folder: Path) -> list[Path]:
    """Write the data files of an instance that are held in memory, and return their paths."""
    if not instance:
        return []
    written = []
    for sidecar in instance.sidecars():
        if sidecar.content.is_in_memory:
            raw = _npy_bytes(sidecar.content.arrays["array"])
            written += write_file(folder / sidecar.file, raw)
    return written


def _npy_bytes(array: np.ndarray) -> bytes:
    content = io.BytesIO()
    np.save(content, np.ascontiguousarray(array))
    return content.getvalue()
