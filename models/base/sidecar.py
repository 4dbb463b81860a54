"""Side-cars: CSV, `.npy` or `.npz` files beside an instance, which hold its large arrays.

A `Sidecar` field only names the file. The loader passes a `SidecarReader` in pydantic's validation
context, under the key `sidecars`. That reader opens the file, enforces size limits, and returns the
arrays and the digest as a `SidecarContent`. The other functions here word error messages.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar, Protocol, Self

from numpy.typing import NDArray
from pydantic import PrivateAttr, ValidationInfo, model_validator
from pydantic_core import PydanticCustomError

from planner.models.base.field_errors import field_error
from planner.models.base.record import Record, Text

# For the reference of error codes: each code with its meaning, an example and a fix.
INPUT_ERRORS = {
    "sidecar-folder": (
        "The instance was not loaded from a file, so there is no folder in which to find its "
        "data files.",
        "`load({...})`",
        "Pass `folder=`.",
    ),
    "sidecar-array": (
        "The file has no array or column of that name.",
        "no `size` column",
        "Use the array or column names that the field documents.",
    ),
    "sidecar-shape": (
        "The arrays differ in length, or do not match the number of nodes.",
        "10 sources, 9 sizes",
        "Give arrays of matching shape.",
    ),
    "sidecar-index": (
        "An array names a node that does not exist.",
        "host 64 of 64",
        "Count from zero, or use names.",
    ),
    "sidecar-size": (
        "Sizes are negative, not numeric, or have no unit.",
        "`-1`",
        "Give non-negative sizes, and set `unit`.",
    ),
}


@dataclass(frozen=True, slots=True)
class AmbiguousPoints:
    """Numbers such as `6.100`, in a table where nothing shows whether that is 6100 or 6.1."""

    first: str
    """The first such number, as it is written."""
    line: int
    """The line of the file in which it stands."""
    count: int
    """How many such numbers the table has."""

    @property
    def message(self) -> str:
        """Both readings of the first number."""
        return f"`{self.first}` can mean {self.first.replace('.', '')} or {float(self.first):g}"

    @property
    def fix(self) -> str:
        """How to make the table clear."""
        # One number with four decimals, such as `6.1000`, shows that the points are decimal points.
        return f"Remove thousands separators; for decimals write `{self.first}0` once."

    def may_affect(self, values: NDArray[Any]) -> bool:
        """Return whether some of these numbers may be among values taken from the table."""
        # Only the first such number is recorded, and any fractional value may be another one.
        is_first = values == float(self.first)
        is_fractional = values != values.round()
        return bool((is_first | is_fractional).any())

    def note(self, file: str) -> str:
        """Return the note that tells the user that the points were read as decimal points."""
        return (
            f"Line {self.line} of `{file}`: {self.message}; a point is a decimal point by default."
        )


@dataclass(frozen=True, slots=True)
class SidecarContent:
    """What a side-car holds: its digest (hex SHA-256 of the bytes) and its arrays by name."""

    sha256: str
    arrays: Mapping[str, NDArray[Any]] = field(compare=False)
    lines: Sequence[int] = field(default=(), compare=False)
    """In which line of the file each row begins; empty for arrays in binary form."""
    written: Callable[[str], Sequence[str]] | None = field(default=None, compare=False, repr=False)
    """Reads a column of a table again, as text: the name `1.10` is not the number 1.1."""
    ambiguous: AmbiguousPoints | None = field(default=None, compare=False)
    """Numbers of a table that were read as decimals and may have thousands separators."""
    document: bytes | None = field(default=None, compare=False, repr=False)
    """The bytes of a text file: a CSV table, or a YAML, JSON or TOML file, which has no arrays."""
    defaulted: set[str] = field(default_factory=set, compare=False)
    """Columns in which a reader has replaced empty cells by the default of their field."""
    is_in_memory: bool = field(default=False, compare=False)
    """Whether it was given as a numpy array, so that a result must write its `.npy` file."""

    def place(self, row: int) -> str:
        """Return where a row stands, for messages."""
        return f"line {self.lines[row]}" if self.lines else f"row {row} (counted from 0)"

    def title(self, name: str) -> str:
        """Return the text that may name an array's unit: its heading, or a matrix's corner cell."""
        # A CSV matrix is stored as the array `matrix`, and its top left cell as the array `corner`.
        has_corner = name == "matrix" and "corner" in self.arrays
        return str(self.arrays["corner"][0]) if has_corner else name

    def entry(self, name: str, position: int) -> str:
        """Return an entry of a flattened array and where it stands, for messages."""
        array = self.arrays[name]
        text = str(array.reshape(-1)[position])[:60]
        shown = f"`{text}`" if text else "nothing"

        # Each row has array.size / len(array) entries.
        row = position * len(array) // array.size if array.ndim else 0
        return f"{shown} in {self.place(row)}"


def no_number(content: SidecarContent, name: str) -> str:
    """Return a clause for an error message that names a column's first non-numeric entry."""
    column = content.arrays[name]
    for position, value in enumerate(column.reshape(-1)):
        try:
            float(value)
        except (TypeError, ValueError):
            return f"it holds {content.entry(name, position)}"
    return f"it contains values of type `{column.dtype}`"


def is_document(file: str) -> bool:
    """Return whether a file is YAML, JSON or TOML by its name."""
    return file.lower().endswith((".yaml", ".yml", ".json", ".toml"))


def no_arrays(file: str) -> PydanticCustomError:
    """Return the error for a data file of an unknown format."""
    message = f"`{file[:200]}` is not an `.npz`, `.npy` or `.csv` file"
    fix = "Save the arrays with `numpy.savez_compressed`, or as a table with a header."
    return field_error("sidecar-format", message, fix)


class SidecarReader(Protocol):
    """Reads a side-car by the name the instance gives it."""

    def __call__(self, file: str) -> SidecarContent:
        """Return the content; raise a `field_error` for a bad file."""
        ...


class Sidecar(Record):
    """A file beside the instance: `.npz` with named arrays, or `.csv` with a header line."""

    file: Text
    """Path of the file, relative to the folder of the instance and inside it."""
    unit: Text | None = None
    """Unit of the quantities in the file; not given when the instance is normalised."""

    _reads_documents: ClassVar[bool] = False
    """Whether the subclass parses `content.document` itself."""
    _content: SidecarContent | None = PrivateAttr(default=None)

    @model_validator(mode="after")
    def _read(self, info: ValidationInfo) -> Self:
        """Read the file with the reader from the validation context."""
        reader = (info.context or {}).get("sidecars")
        if reader is None:
            message = f"`{self.file}` cannot be read here: the instance has no folder"
            fix = "Load the instance from a file, or pass `folder=` to `planner.load`."
            raise field_error("sidecar-folder", message, fix)
        if is_document(self.file) and not self._reads_documents:
            raise no_arrays(self.file)

        self._content = reader(self.file)
        return self

    @property
    def content(self) -> SidecarContent:
        """Return the digest and arrays read during validation."""
        if self._content is None:
            raise ValueError(f"the data file {self.file} was never read")
        return self._content
