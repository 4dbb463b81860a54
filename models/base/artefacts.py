"""The base classes of plans and certificates."""

from planner.models.base.record import Record


class Plan(Record):
    """A solution of a problem. Subclasses define `kind` and the arrays.

    The name of a subclass is its kind: `explicit` (every part), `aggregated` (amounts per pair or
    class) or `rule` (a named rule with its parameters).
    """

    kind: str


class Certificate(Record):
    """Data from which a bound is recomputed without a solver: dual variables, lengths or cuts."""

    kind: str
