"""Reads `.npz` archives and `.npy` files of plain arrays, checking sizes before unpacking.

An `.npz` file is a ZIP archive with one `.npy` member per array, which looks like this:

    <magic string> <version> <header length>
    {'descr': '<f8', 'fortran_order': False, 'shape': (3, 4), }
    <the raw entries>

The headers are parsed and the entries copied here, so that no pickle can ever be loaded.
"""

import io
import math
import warnings
import zipfile
from collections.abc import Sequence
from typing import Any

import numpy as np
from numpy.lib import format as npy
from numpy.typing import NDArray
from pydantic_core import PydanticCustomError

from planner.loading.limits import ARRAY_BYTES, ARRAYS, CELL, MEBIBYTE
from planner.loading.words import quote
from planner.models.base.field_errors import field_error

INPUT_ERRORS = {
    "sidecar-corrupt": (
        "The archive is truncated, corrupt or not an `.npz` file.",
        "half a download",
        "Save the arrays again.",
    ),
    "sidecar-pickle": (
        "An array contains pickled Python objects, which are never loaded.",
        "`dtype=object`",
        "Convert it to numbers or text.",
    ),
    "sidecar-dtype": (
        "An array has an unsupported type or shape.",
        "complex numbers",
        "Use booleans, integers, floats of up to 64 bits, or strings.",
    ),
}

_SAVE = "Save the arrays again with `numpy.savez_compressed`."
_MAX_AXIS_LENGTH = 2**31
_MAX_AXES = 4
_ZIP_DIRECTORY_ENTRY = b"PK\x01\x02"
"""The signature with which each member begins in the directory of a ZIP archive."""
_BYTES_PER_CHARACTER = 4
"""numpy stores text as UTF-32."""
_MAX_CODE_POINT = 0x10FFFF
_FIRST_SURROGATE = 0xD800
_LAST_SURROGATE = 0xDFFF


def read_npz(raw: bytes, file: str) -> tuple[dict[str, NDArray[Any]], Sequence[int]]:
    """Return the arrays of an archive by name, read-only and in native byte order.

    Arrays may hold booleans, integers and floats of at most 64 bits, and text of fixed width.
    `file` is the name for messages. The second result is always empty: it is where the reader of
    CSV files, which has the same signature, returns line numbers.

    Raises errors (`sidecar-corrupt`, `sidecar-too-large`, `sidecar-pickle`, `sidecar-dtype`,
    `sidecar-not-finite`).
    """
    # An archive may hold at most `ARRAYS` arrays. zipfile reads its whole directory at once, so the
    # members are counted beforehand, by their signature. That can also occur by chance in the
    # data, hence the factor of 2.
    if raw.count(_ZIP_DIRECTORY_ENTRY) > 2 * ARRAYS:
        raise _too_large(file, f"more than {2 * ARRAYS} members")

    try:
        with zipfile.ZipFile(io.BytesIO(raw)) as archive:
            members = _members(archive, file)
            return {name: _read(archive, info, file) for name, info in members.items()}, ()
    except PydanticCustomError:
        raise
    except Exception as error:  # Any failure of the parsers means that the archive is invalid.
        raise _corrupt(file, str(error)) from None


def read_npy(raw: bytes, file: str) -> tuple[dict[str, NDArray[Any]], Sequence[int]]:
    """Return the one array of an `.npy` file under the name `array`; otherwise as `read_npz`."""
    try:
        return {"array": _array(io.BytesIO(raw), len(raw), f"in {quote(file)}", file)}, ()
    except PydanticCustomError:
        raise
    except Exception as error:
        raise _corrupt(file, str(error)) from None


def _members(archive: zipfile.ZipFile, file: str) -> dict[str, zipfile.ZipInfo]:
    """Return the members by array name, once their number and declared sizes are in order."""
    infos = archive.infolist()
    total = sum(info.file_size for info in infos)
    if len(infos) > ARRAYS or total > ARRAY_BYTES:
        raise _too_large(file, f"{len(infos)} arrays with {total:,} bytes in total")

    members: dict[str, zipfile.ZipInfo] = {}
    for info in infos:
        name = info.filename.removesuffix(".npy")
        if name == info.filename or name in members:
            raise _corrupt(file, f"the member {quote(info.filename)} is not a separate array")
        if info.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            raise _corrupt(file, f"{quote(name)} uses an unsupported compression")
        members[name] = info
    return members


def _read(archive: zipfile.ZipFile, info: zipfile.ZipInfo, file: str) -> NDArray[Any]:
    where = f"{quote(info.filename.removesuffix('.npy'))} in {quote(file)}"
    with archive.open(info) as stream:
        return _array(stream, info.file_size, where, file)


def _array(stream: Any, length: int, where: str, file: str) -> NDArray[Any]:
    """Read one `.npy` stream of `length` bytes; `where` names the array in messages."""
    shape, is_fortran, dtype = _header(stream, where)
    size = math.prod(shape) * dtype.itemsize
    if size > length:
        raise _corrupt(file, f"the array {where} ends too early")

    # Asking for an extra byte brings zipfile to the member's end, where it verifies the checksum.
    content = stream.read(size + 1)
    if len(content) != size:
        raise _corrupt(file, f"the length of the array {where} does not match its header")

    array = np.frombuffer(content, dtype=dtype).reshape(shape, order="F" if is_fortran else "C")
    array = array.astype(dtype.newbyteorder("="), copy=False)
    _check_content(array, where)
    array.setflags(write=False)
    return array


def _header(stream: Any, where: str) -> tuple[tuple[int, ...], bool, np.dtype[Any]]:
    """Return shape, Fortran order and type of an array from its header alone."""
    version = npy.read_magic(stream)
    readers = {(1, 0): npy.read_array_header_1_0, (2, 0): npy.read_array_header_2_0}
    if version not in readers:
        raise _bad_type(where, "an array type that needs a version 3 header")
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        shape, is_fortran, dtype = readers[version](stream)

    if dtype.hasobject:
        message = f"the array {where} contains pickled Python objects"
        fix = "Convert names with `array.astype(str)` and numbers with `array.astype(float)`."
        raise field_error("sidecar-pickle", message, fix)

    # The kinds are boolean, signed integer, unsigned integer, float, and (`U`) Unicode text.
    # `CELL` is the maximum number of characters in one entry.
    is_number = dtype.kind in "biuf" and dtype.itemsize <= 8
    is_text = dtype.kind == "U" and 0 < dtype.itemsize <= _BYTES_PER_CHARACTER * CELL
    has_nested_arrays = bool(dtype.shape)
    if has_nested_arrays or not (is_number or is_text):
        raise _bad_type(where, f"`{str(dtype)[:60]}`")
    if len(shape) > _MAX_AXES or not all(0 <= length < _MAX_AXIS_LENGTH for length in shape):
        raise _bad_type(where, f"an array of the shape {str(shape)[:60]}")
    return shape, is_fortran, dtype


def _check_content(array: NDArray[Any], where: str) -> None:
    """Refuse NaN, infinity, and bit patterns that are invalid for the type of the array."""
    if array.dtype.kind == "f" and not np.isfinite(array).all():
        message = f"the array {where} contains NaN or infinity"
        fix = "Replace them by numbers, or leave the entries out."
        raise field_error("sidecar-not-finite", message, fix)

    flat = np.ascontiguousarray(array).reshape(-1)
    if array.dtype.kind == "b" and flat.size and flat.view(np.uint8).max() > 1:
        raise _bad_type(where, "booleans that are neither 0 nor 1")
    if array.dtype.kind == "U" and flat.size:
        codes = flat.view(np.uint32)
        is_surrogate = (codes >= _FIRST_SURROGATE) & (codes <= _LAST_SURROGATE)
        if ((codes > _MAX_CODE_POINT) | is_surrogate).any():
            raise _bad_type(where, "text that is not Unicode")


def _too_large(file: str, what: str) -> PydanticCustomError:
    message = f"{quote(file)} unpacks to {what}"
    fix = f"The limit is {ARRAYS} arrays with {ARRAY_BYTES // MEBIBYTE} MiB in total."
    return field_error("sidecar-too-large", message, fix)


def _bad_type(where: str, what: str) -> PydanticCustomError:
    message = f"the array {where} contains {what}"
    fix = "Use booleans, integers, floats of up to 64 bits, or fixed-width strings."
    return field_error("sidecar-dtype", message, fix)


def _corrupt(file: str, what: str) -> PydanticCustomError:
    kind = ".npy" if file.lower().endswith(".npy") else ".npz"
    message = f"{quote(file)} is damaged or not an `{kind}` file: {what[:200]}"
    return field_error("sidecar-corrupt", message, _SAVE)
