"""Certificates of a lower bound on the step time, or of infeasibility. `check` verifies them.

A plan gives a value to each *variable*: the sharding of an operator, of a parameter or of its
optimizer state. Variables and their values are numbered as in `tables.costs`. Variable elimination
minimises the step time exactly, but cannot enforce the memory limit. A certificate therefore has a
branch-and-bound tree, whose leaves relax that limit with Lagrange multipliers.
"""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.arrays import Floats, Integers
from planner.models.base.artefacts import Certificate
from planner.models.base.record import Count, Index, Record

Price = Annotated[float, Field(ge=0, le=1e100)]
"""Seconds per unit of what is limited."""


class Leaf(Record):
    """A leaf of the branch-and-bound tree, bounded by one variable elimination."""

    case: Literal["leaf"] = "leaf"
    price: Price | None
    """Lagrange multiplier of memory, in seconds per byte; `null` if no plan of the leaf fits."""
    tolls: tuple[Price, ...] = ()
    """Multipliers of the count branches above, from the root, in seconds per variable; 0 if
    omitted.
    """


class WorkingSplit(Record):
    """Branch on whether the largest working set is at most `cap` bytes."""

    case: Literal["working"] = "working"
    cap: float


class ValueSplit(Record):
    """Branch on whether a variable has one of these values."""

    case: Literal["values"] = "values"
    variable: Index
    values: tuple[Index, ...]


class CountSplit(Record):
    """Branch on whether at most `most` of these variables have one of these values."""

    case: Literal["count"] = "count"
    variables: tuple[Index, ...]
    values: tuple[Index, ...]
    most: Index


Split = WorkingSplit | ValueSplit | CountSplit
Case = Leaf | Split


class Eliminated(Certificate):
    """The data needed to repeat the variable elimination."""

    order: Integers
    """The elimination order of the variables."""
    readers: Count | None = None
    """Resharding costs are relaxed to groups of at most this many consumers of a tensor; `null` if
    all costs are exact.
    """
    cases: tuple[Annotated[Case, Field(discriminator="case")], ...]
    """The branch-and-bound tree, in preorder; it covers every plan."""


class EliminationCertificate(Eliminated):
    """The minimum of the bounds of all leaves."""

    kind: Literal["elimination"] = "elimination"
    value: float
    """Seconds."""


class NoPlanCertificate(Eliminated):
    """In every leaf the minimum memory exceeds the limit, or the pins allow no plan."""

    kind: Literal["no_plan"] = "no_plan"
    smallest: Integers | None
    """The value of each variable in the smallest plan found; `null` where pins leave none."""


class MessageCertificate(Certificate):
    """Dual variables that shift cost between tensors and consumers; any values give a bound."""

    kind: Literal["messages"] = "messages"
    value: float
    """Seconds."""
    price: Price
    messages: Floats
    """Seconds, by term, reader and wanted placement."""


class StageCertificate(Certificate):
    """Verification tries every candidate number of stages again."""

    kind: Literal["stages"] = "stages"
    value: float
    """Seconds."""


CERTIFICATES = (EliminationCertificate, NoPlanCertificate, MessageCertificate, StageCertificate)
AnyCertificate = EliminationCertificate | NoPlanCertificate | MessageCertificate | StageCertificate
