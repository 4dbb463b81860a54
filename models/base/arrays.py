"""Number columns inside plans and certificates: read-only numpy arrays that JSON shows as lists.

Annotate a pydantic field with `Integers`, `Floats`, `IntegerTable` or `FloatTable`. It then accepts
a list or an array, checks its shape and type, and stores a read-only copy.
"""

from typing import Annotated, Any

import numpy as np
from numpy.typing import NDArray
from pydantic import GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core import core_schema

from planner.models.base.field_errors import field_error

# For each error code: its meaning, an example and the fix.
INPUT_ERRORS = {
    "array-shape": (
        "An array of a plan or certificate has rows of different lengths, or too many dimensions.",
        "`[[1, 2], [3]]`",
        "Give rows of equal length.",
    ),
    "array-type": (
        "An array contains values of the wrong numeric type.",
        "`flow: [0.5]`",
        "Use the numeric type that the message names.",
    ),
    "array-not-finite": (
        "An array contains NaN or infinity.",
        "`size: [NaN]`",
        "Give finite numbers.",
    ),
}

IntArray = NDArray[np.int64]
FloatArray = NDArray[np.float64]
BoolArray = NDArray[np.bool_]

_FIX = "Give a list of numbers of equal length, or leave the field out."


class Column:
    """Marks a field as an array of one type and a fixed number of axes."""

    def __init__(self, kind: type[np.int64] | type[np.float64], axes: int = 1) -> None:
        self.kind = kind
        self.axes = axes

    def _read(self, value: object) -> NDArray[Any]:
        """Validate a value, and return it as a read-only array."""
        try:
            array = np.asarray(value)
            if array.size == 0:  # An empty list shows neither its type nor its number of axes.
                array = array.astype(self.kind).reshape((0,) * self.axes)
        except ValueError:
            raise field_error("array-shape", "the rows have different lengths", _FIX) from None

        if array.ndim != self.axes:
            raise field_error(
                "array-shape", f"the array has {array.ndim} dimensions, not {self.axes}", _FIX
            )

        # In numpy's codes, `i` and `u` are signed and unsigned integers, and `f` are floats.
        accepted_codes = "iu" if self.kind is np.int64 else "iuf"
        if array.dtype.kind not in accepted_codes:
            wanted = "integers" if self.kind is np.int64 else "numbers"
            raise field_error("array-type", f"all entries of this array must be {wanted}", _FIX)

        array = array.astype(self.kind)
        if self.kind is np.float64 and not np.isfinite(array).all():
            raise field_error("array-not-finite", "an entry is NaN or infinite", _FIX)
        array.setflags(write=False)
        return array

    def __get_pydantic_core_schema__(
        self, source: object, handler: GetCoreSchemaHandler
    ) -> core_schema.CoreSchema:
        to_list = core_schema.plain_serializer_function_ser_schema(
            lambda array: array.tolist(), when_used="json"
        )
        return core_schema.no_info_plain_validator_function(self._read, serialization=to_list)

    def __get_pydantic_json_schema__(
        self, schema: core_schema.CoreSchema, handler: GetJsonSchemaHandler
    ) -> dict[str, Any]:
        inner: dict[str, Any] = {"type": "integer" if self.kind is np.int64 else "number"}
        for _ in range(self.axes):
            inner = {"type": "array", "items": inner}
        return inner


Integers = Annotated[IntArray, Column(np.int64)]
"""One axis of integers."""
Floats = Annotated[FloatArray, Column(np.float64)]
"""One axis of finite numbers."""
IntegerTable = Annotated[IntArray, Column(np.int64, axes=2)]
"""Two axes of integers."""
FloatTable = Annotated[FloatArray, Column(np.float64, axes=2)]
"""Two axes of finite numbers."""
