"""Checks of an array's entries, which are expert ids or amounts, and the error that they raise.

`path` is the dotted name of the field, such as `workload.loads`. It locates an error.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.errors import Issue, PicklableError

INPUT_ERRORS = {
    "routing-shape": (
        "The shape of an array does not match the layers, experts or GPUs.",
        "loads of 60 layers for a model of 58",
        "Give the axes that the message names.",
    ),
    "routing-value": (
        "An array holds an invalid id or count.",
        "expert 64 of 64",
        "Fix the entry or the model sizes.",
    ),
}


class InvalidFieldError(PicklableError):
    """A field is invalid or inconsistent with the others; `issue` describes the error."""

    def __init__(self, code: str, path: str, message: str, fix: str) -> None:
        super().__init__(message)
        self.issue = Issue(code=code, loc=tuple(path.split(".")), message=message, fix=fix)


def ids_of(array: NDArray[Any], path: str, experts: int, least: int = -1) -> NDArray[np.int16]:
    """Return an array of expert ids; raises `InvalidFieldError` at the first invalid entry.

    `least` is the lowest valid id. The default allows -1, which marks padding or an empty slot.
    """
    if array.dtype.kind not in "biuf":
        message = f"the {path} holds text or null"
        raise InvalidFieldError(
            "routing-value", path, message, "Give ids as numbers without quotes."
        )

    is_invalid = (array < least) | (array >= experts)
    if array.dtype.kind == "f":
        is_invalid |= array != np.rint(array)
    _refuse(array, is_invalid, path, f"Give ids from 0 to {experts - 1}, or fix `model.experts`.")
    return array.astype(np.int16)


def amounts_of(array: NDArray[Any], path: str) -> NDArray[np.float64]:
    """Return an array of counts or costs; raises `InvalidFieldError` at the first invalid entry."""
    amounts = array.astype(np.float64)
    is_in_range = (amounts >= 1e-60) & (amounts <= 1e18)
    is_invalid = (amounts != 0) & ~is_in_range
    _refuse(array, is_invalid, path, "Give 0, or numbers from 1e-60 to 1e18.")
    return amounts


def _refuse(array: NDArray[Any], is_invalid: NDArray[np.bool_], path: str, fix: str) -> None:
    """Raise an error that names the first invalid entry, if there is one."""
    if is_invalid.any():
        position = [int(index) for index in np.unravel_index(is_invalid.argmax(), is_invalid.shape)]
        raise InvalidFieldError(
            "routing-value", path, f"the entry {position} is {array[tuple(position)]:g}", fix
        )
