"""Long recordings that are given as numpy arrays become data files, which are held in memory.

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


def with_arrays_as_files(value: Any, files: dict[str, SidecarContent], path: str = "") -> Any:
    """Return data or overrides with file names for long recordings, and add these to `files`."""
    if isinstance(value, Mapping) and path in ("", "workload"):
        return {
            key: with_arrays_as_files(item, files, f"{path}.{key}".removeprefix("."))
            for key, item in value.items()
        }
    is_recording = (
        path in RECORDINGS and isinstance(value, np.ndarray) and value.dtype.kind in "iuf"
    )
    if not is_recording or value.size < VALUES // 2 or value.nbytes >= SIDECAR_BYTES:
        return value
    raw = _npy_bytes(value)
    digest = hashlib.sha256(raw).hexdigest()
    # The array reads from the bytes, so the caller is free to reuse its own.
    array = np.frombuffer(raw, value.dtype, offset=len(raw) - value.nbytes).reshape(value.shape)
    name = f"{path.removeprefix('workload.')}-{digest[:12]}.npy"
    files[name] = SidecarContent(digest, {"array": array}, is_in_memory=True)
    return {"file": name}


def write_arrays(instance: Instance | None, folder: Path) -> list[Path]:
    """Write the data files of an instance that are held in memory, and return their paths."""
    written = []
    for car in instance.sidecars() if instance else ():
        if car.content.is_in_memory:
            written += write_file(folder / car.file, _npy_bytes(car.content.arrays["array"]))
    return written


def _npy_bytes(array: np.ndarray) -> bytes:
    content = io.BytesIO()
    np.save(content, np.ascontiguousarray(array))
    return content.getvalue()
