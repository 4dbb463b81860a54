"""What is wanted: demands for pairs, generated demands, or tasks of rigid shape."""

from collections.abc import Mapping
from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.numbers import WHOLE
from planner.models.base.quantities import Duration, Frequency
from planner.models.base.record import Name, Number, Record
from planner.models.entanglement_scheduling.input.topology import Fidelity

LONGEST = 1_000_000
"""Slots; the longest period."""
Periods = Annotated[int, Field(strict=True, ge=1, le=LONGEST), WHOLE]
Slot = Annotated[int, WHOLE]


class _Wanted(Record):
    mandatory: bool = False
    """If true, it must be admitted."""
    weight: Number = 1.0
    """What admitting it is worth under `objective: weight`: 0, or 1e-9 to 1e9."""
    max_jitter: Duration | None = None
    """Most that two starts may be further apart or closer than a period."""


class Demand(_Wanted):
    """Pairs wanted between two end nodes, one in every period of floor(1 / (rate slot)) slots."""

    name: Name | None = None
    """`demand` and its place in the list if not given."""
    source: Name = Field(alias="from")
    """An end node."""
    target: Name = Field(alias="to")
    """Another end node."""
    min_fidelity: Fidelity
    """What its pairs must have; see `protocols.fidelity`."""
    rate: Frequency
    """Pairs per second; an admitted demand is scheduled at this rate or higher."""


class Demands(Record):
    """A list of demands."""

    kind: Literal["demands"]
    demands: Annotated[tuple[Demand, ...], Field(min_length=1, max_length=100_000)]


class Random(Record):
    """Random demands, drawn until their rates reach the load (as in arXiv 2111.13124).

    Pairs of end nodes are drawn uniformly. The rate is drawn from 1 / (slot 2^i), i = 0 ... 9, of
    those below what the published protocol of the pair can do and within what is left of the load;
    the smallest where there is none. Pairs that no protocol serves are drawn again.
    """

    kind: Literal["random"]
    load: Frequency
    """Sum of the rates, in pairs per second."""
    min_fidelity: Fidelity
    """What every demand asks for."""
    seed: Annotated[int, Field(strict=True, ge=0, le=2**32), WHOLE] = 0
    """The same seed draws the same demands."""


class Task(_Wanted):
    """A protocol of given shape that runs once in every period."""

    name: Name | None = None
    """`task` and its place in the list if not given."""
    source: Name | None = Field(alias="from", default=None)
    """An end node; what the task holds is said by `busy`."""
    target: Name | None = Field(alias="to", default=None)
    """The other end node."""
    min_fidelity: Fidelity | None = None
    """Fidelity of its pairs, which is not checked."""
    rate: Frequency | None = None
    """Pairs per second requested, at most the one per period that is scheduled and counted."""
    period: Periods
    """Slots."""
    length: Periods
    """Slots from its start to its end; a task longer than its period is rejected."""
    busy: Mapping[Name, tuple[tuple[Slot, Slot], ...]]
    """Qubit (`<node>-C<i>` or `<node>-S<i>`) -> half-open intervals of slots from the start."""


class Tasks(Record):
    """A list of tasks of rigid shape."""

    kind: Literal["tasks"]
    tasks: Annotated[tuple[Task, ...], Field(min_length=1, max_length=100_000)]


Workload = Annotated[Demands | Random | Tasks, Field(discriminator="kind")]
