"""Storage of the long arrays of a plan or certificate in an `.npz` file beside the JSON result.

In the JSON, each long array is replaced by a `Reference`:

    "plan": {
      "kind": "explicit",
      "chosen": {"npz": "plan.chosen", "dtype": "int64", "shape": [12000], "sha256": "60a1..."}
    }

The array's name in the `.npz` is its path in the JSON, and its digest is checked when it is read.
The arrays of `result.json` are in `result.npz`. That file name is not stored, so the two files can
be renamed together.
"""

import functools
import hashlib
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, Any, Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import Field, ValidationError
from pydantic_core import PydanticCustomError, to_jsonable_python

from planner.loading.data_files.sidecars import FolderReader
from planner.loading.limits import ARRAYS
from planner.models.base.errors import refuse
from planner.models.base.record import Record

INPUT_ERRORS = {
    "reference-malformed": (
        "A reference to a stored array is not as it should be.",
        "`{npz: 7}`",
        "Solve again.",
    ),
}

# The checks of verification that can fail here, by code: the meaning, and an example.
CLAIMS = {
    "digest-sidecar": (
        "A data file or stored array differs from the one that was used.",
        "another `.npz`",
    ),
}

LONG = 10_000
"""Arrays with more entries than this are stored in the `.npz`."""

_COMPRESSION_LEVEL = 2
"""The zlib level, from 1 (fastest) to 9 (smallest); see `write`."""
_FIX = "Keep the `.npz` that was written with the result beside it, or solve again."


class Reference(Record):
    """Stands in the JSON for an array that lives in the `.npz`."""

    npz: str
    """Name of the array inside the file."""
    dtype: Literal["int64", "float64"]
    shape: tuple[int, ...]
    sha256: str = Field(pattern=r"^[0-9a-f]{64}$")
    """Digest of the numbers, row by row, in little-endian order."""


class ArrayFile:
    """The `.npz` of one result; read once, when its first array is asked for."""

    def __init__(self, path: Path) -> None:
        self._path = path

    @functools.cached_property
    def arrays(self) -> Mapping[str, NDArray[Any]]:
        """The arrays by name.

        Raises `InputError` with the codes of a data file (`sidecar-missing`, `sidecar-corrupt`,
        `sidecar-too-large`, ...).
        """
        try:
            # This is the reader of an instance's data files, which are called sidecars.
            return FolderReader(self._path.parent)(self._path.name).arrays
        except PydanticCustomError as error:
            fix = str((error.context or {}).get("fix", _FIX))
            raise refuse(error.type, error.message(), fix, path=self._path.name) from None

    def fetch(self, values: Mapping[str, Any], where: str) -> NDArray[Any]:
        """Return the array that a reference points to, after checking its digest.

        `values` is the JSON form of the reference, and `where` its path for error messages. Raises
        `InputError` as `arrays` does, or with `reference-malformed` or `digest-sidecar`.
        """
        try:
            reference = Reference.model_validate(values)
        except ValidationError:
            message = "a reference to a stored array is malformed"
            raise refuse("reference-malformed", message, _FIX, path=where) from None

        # The array is the right one if a reference computed from it has the same type, shape and
        # digest.
        raw_array = self.arrays.get(reference.npz)
        array = None if raw_array is None else _long_array(raw_array)
        if array is None or _reference(reference.npz, array) != reference:
            message = f"`{self._path.name}` does not hold the array that was stored"
            raise refuse("digest-sidecar", message, _FIX, path=where)
        return array


def extract_arrays(value: Any, where: str, arrays: dict[str, NDArray[Any]]) -> Any:
    """Return `value` in JSON form, with a reference in place of each long array.

    `where` is the path of `value`, such as `plan`. The long arrays are added to `arrays` under
    their paths. An `.npz` may hold at most `ARRAYS` arrays, so any further ones stay in the JSON.
    """
    if isinstance(value, Mapping):
        if _is_reference(value):
            # The value is already a reference, to an array that was extracted earlier. An empty
            # placeholder makes that array count towards the limit `ARRAYS`.
            arrays[value["npz"]] = np.zeros(0)
        return {key: extract_arrays(item, f"{where}.{key}", arrays) for key, item in value.items()}

    array = _long_array(value) if len(arrays) < ARRAYS else None
    if array is not None:
        arrays[where] = array
        return _reference(where, array).model_dump(mode="json")

    if isinstance(value, list | tuple):
        has_only_numbers = {int, float}.issuperset(map(type, value))
        if has_only_numbers:
            return list(value)
        return [extract_arrays(item, f"{where}.{n}", arrays) for n, item in enumerate(value)]

    if isinstance(value, np.ndarray):
        return value.tolist()
    return to_jsonable_python(value)


def restore_arrays(value: Any, stored: ArrayFile, where: str) -> Any:
    """Return `value` with each reference replaced by its array; raises as `fetch` does."""
    if isinstance(value, Mapping):
        if _is_reference(value):
            return stored.fetch(value, where).tolist()
        return {key: restore_arrays(item, stored, f"{where}.{key}") for key, item in value.items()}

    # A list of scalars holds no reference, so its entries need not be visited.
    if isinstance(value, list) and value and isinstance(value[0], dict | list):
        return [restore_arrays(item, stored, f"{where}.{n}") for n, item in enumerate(value)]
    return value


def references(value: Any) -> Iterator[Mapping[str, Any]]:
    """Yield the references that `restore_arrays` would replace in `value`."""
    if isinstance(value, Mapping):
        if _is_reference(value):
            yield value
            return
        for item in value.values():
            yield from references(item)
    elif isinstance(value, list) and value and isinstance(value[0], dict | list):
        for item in value:
            yield from references(item)


def has_reference(text: bytes) -> bool:
    """Return whether the text of a result refers to an array in its `.npz`."""
    return b'"npz":' in text


def write(arrays: Mapping[str, NDArray[Any]], file: IO[bytes]) -> None:
    """Write the arrays in the `.npz` format; the same arrays give the same bytes.

    The archive is written directly to set the compression level. `numpy.savez_compressed`
    compresses a tenth better, but takes several times as long.
    """
    with zipfile.ZipFile(
        file, "w", zipfile.ZIP_DEFLATED, compresslevel=_COMPRESSION_LEVEL
    ) as archive:
        for name, array in arrays.items():
            with archive.open(f"{name}.npy", "w", force_zip64=True) as member:
                np.lib.format.write_array(member, array, allow_pickle=False)


def may_replace(path: Path) -> bool:
    """Return whether a file may be written: it is new, or holds only the arrays of a result."""
    if not path.exists():
        return True
    try:
        with zipfile.ZipFile(path) as archive:
            return all(name.startswith(("plan.", "certificate.")) for name in archive.namelist())
    except (OSError, zipfile.BadZipFile):
        return False


def _is_reference(value: Mapping[str, Any]) -> bool:
    return isinstance(value.get("npz"), str)


def _reference(name: str, array: NDArray[Any]) -> Reference:
    return Reference(
        npz=name,
        dtype="int64" if array.dtype.kind == "i" else "float64",
        shape=array.shape,
        sha256=hashlib.sha256(array.data).hexdigest(),
    )


def _long_array(value: Any) -> NDArray[Any] | None:
    """Return an array or nested lists as contiguous, little-endian 64-bit numbers.

    Returns `None` unless `value` is a rectangular array of more than `LONG` integers or floats.
    """
    if isinstance(value, list | tuple):
        # Find the size from the first entry at each depth, so that short lists are not converted.
        size = 1
        first_entry: Any = value
        while isinstance(first_entry, list | tuple):
            size *= len(first_entry)
            first_entry = first_entry[0] if first_entry else None
        if size <= LONG or not isinstance(first_entry, int | float):
            return None

        try:
            value = np.asarray(value)
        except ValueError:  # The rows differ in length.
            return None

    if not isinstance(value, np.ndarray) or value.size <= LONG:
        return None
    if value.dtype.kind == "i":
        return np.ascontiguousarray(value, dtype="<i8")
    if value.dtype.kind == "f":
        return np.ascontiguousarray(value, dtype="<f8")
    return None
