"""The base classes of plans and certificates."""

from typing import ClassVar

import numpy as np

from planner.models.base.record import Record


class _Artefact(Record):
    def __eq__(self, other: object) -> bool:
        """Return whether both have the same class and values, comparing arrays entry by entry."""
        return isinstance(other, Record) and _same(self, other)


class Plan(_Artefact):
    """A solution of a problem. Subclasses define `kind` and the arrays.

    The name of a subclass is its kind: `explicit` (every part), `aggregated` (amounts per pair or
    class) or `rule` (a named rule with its parameters).
    """

    kind: str


class Certificate(_Artefact):
    """Data from which a bound is recomputed without a solver: dual variables, lengths or cuts."""

    kind: str

    _is_transferable: ClassVar[bool] = True
    # False if its scope was chosen for one instance, and may exclude the best plan of another.


def _same(one: object, other: object) -> bool:
    """Compare two values recursively; pydantic's own `==` fails on numpy arrays."""
    if isinstance(one, np.ndarray) or isinstance(other, np.ndarray):
        return np.array_equal(np.asarray(one), np.asarray(other))

    if isinstance(one, Record):
        if type(one) is not type(other):
            return False
        fields = type(one).model_fields
        return all(_same(getattr(one, name), getattr(other, name)) for name in fields)

    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_same(one[key], other[key]) for key in one)
    if isinstance(one, tuple | list) and isinstance(other, tuple | list):
        return len(one) == len(other) and all(map(_same, one, other))
    return one == other
