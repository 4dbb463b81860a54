"""Input schema of the workload: listed or random demands, rigid tasks or random requests."""

from collections.abc import Mapping
from typing import Annotated, ClassVar, Literal

from pydantic import BeforeValidator, Field

from planner.models.base.numbers import SHARE, WHOLE
from planner.models.base.quantities import Duration, Frequency
from planner.models.base.record import ONE_OR_MORE, Name, NodeName, Number, Record
from planner.models.entanglement_scheduling.input.topology import Fidelity

MAX_PERIOD = 1_000_000
"""Longest supported period, in slots."""
Periods = Annotated[int, Field(strict=True, ge=1, le=MAX_PERIOD), WHOLE]
Slot = Annotated[int, WHOLE]


class _AdmissionFields(Record):
    mandatory: bool = False
    """If true, the demand must be admitted."""
    weight: Number = 1.0
    """Value of admitting it under `objective: weight`: 0, or 1e-9 to 1e9."""
    max_jitter: Duration | None = None
    """Largest deviation from the period of the time between two consecutive starts."""


class Demand(_AdmissionFields):
    """A request for pairs between two end nodes."""

    name: Name | None = None
    """Defaults to `demand` plus its position in the list."""
    source: NodeName = Field(alias="from")
    """An end node."""
    target: NodeName = Field(alias="to")
    """Another end node."""
    min_fidelity: Fidelity
    """Required end-to-end fidelity; see `protocols.fidelity`."""
    rate: Frequency
    """Pairs per second that an admitted demand gets at least; see `limits.rates`."""
    window: Annotated[Duration, Field(gt=0, le=1e7)] | None = None
    """Length of an interval that should bring `rate` * `window` pairs, wherever it begins. The
    metric `confidence` is the probability that it does."""
    confidence: Annotated[float, Field(gt=0, lt=1), SHARE] | None = None
    """Required probability that a `window` brings its pairs. Without it, the rate is met on
    average."""


class Demands(Record):
    """A list of demands."""

    kind: Literal["demands"]
    demands: Annotated[tuple[Demand, ...], Field(min_length=1, max_length=100_000)]


class Random(Record):
    """Random demands, sampled until their rates reach the load (as in arXiv 2111.13124).

    The two end nodes of a demand are drawn uniformly, and drawn again if no protocol serves them.
    The possible rates are one pair every 2^i time slots, for i = 0 ... 9. The demand gets one that
    its protocol (see `served_by`) can sustain and that fits in the remaining load, or the smallest
    if none does.
    """

    kind: Literal["random"]
    load: Frequency
    """Sum of the rates, in pairs per second."""
    min_fidelity: Fidelity
    """Required fidelity of every demand."""
    seed: Annotated[int, Field(strict=True, ge=0, le=2**32), WHOLE] = 0
    """Random seed."""
    served_by: Literal["published", "swaps"] = "published"
    """The protocol that decides which rates two end nodes can sustain. `published` is that of the
    paper, which needs storage qubits at repeaters and ignores noise. `swaps` is a protocol without
    distillation, under noise."""


class Task(_AdmissionFields):
    """A rigid task: a protocol with fixed qubit usage that runs once per period."""

    name: Name | None = None
    """Defaults to `task` plus its position in the list."""
    source: NodeName | None = Field(alias="from", default=None)
    """An end node. The qubits that the task uses are given by `busy`."""
    target: NodeName | None = Field(alias="to", default=None)
    """The other end node."""
    min_fidelity: Fidelity | None = None
    """Fidelity of its pairs, which is not checked."""
    rate: Frequency | None = None
    """Requested pairs per second, at most one per period. Even if it is lower, the task is
    scheduled once per period, and counts as delivering one pair each time."""
    period: Periods
    """Period, in slots."""
    length: Periods
    """Duration in slots; a task longer than its period is rejected."""
    busy: Mapping[NodeName, tuple[tuple[Slot, Slot], ...]]
    """For each qubit, the half-open intervals of slots in which the task holds it, counted from the
    task's start. `<node>-C<i>` is a communication qubit, and `<node>-S<i>` a storage qubit."""


class Tasks(Record):
    """A list of rigid tasks."""

    kind: Literal["tasks"]
    tasks: Annotated[tuple[Task, ...], Field(min_length=1, max_length=100_000)]


Size = Annotated[int, Field(strict=True, ge=1, le=500), WHOLE]
Seconds = Annotated[Duration, Field(le=1e7)]
# One size n stands for the range (n, n).
_RANGE = BeforeValidator(
    lambda size: size if isinstance(size, list | tuple) else (size, size),
    json_schema_input_type=int | tuple[int, int],
)
NodeNames = Annotated[tuple[NodeName, ...], Field(min_length=1, max_length=1_000), ONE_OR_MORE]


class Callers(Record):
    """Applications that behave alike; the defaults follow arXiv 2009.12000.

    Each has one request at a time. If refused, it tries the same destination again with a new size.
    """

    sources: NodeNames | None = Field(alias="from", default=None)
    """The end node of each caller; by default there is one at every end node."""
    targets: NodeNames | None = Field(alias="to", default=None)
    """Equally likely destinations; by default all other end nodes."""
    size: Annotated[tuple[Size, Size], _RANGE] = (10, 24)
    """Quantum memories that a request holds at each end, as a number or an inclusive range. A node
    that swaps needs twice as many."""
    duration: Annotated[Seconds, Field(ge=1e-6)] = 15.0
    """Mean time for which a granted request holds its memories."""
    lead: Seconds = 1.45
    """Mean time from when a caller releases its memories until it holds the next ones, if its next
    request is granted at once."""
    retry: Annotated[Seconds, Field(ge=1e-6)] = 1.0
    """Pause after a refusal."""
    arrival_rate: Annotated[Frequency, Field(ge=1e-9, le=1e6)] | None = None
    """If given, each caller's requests are a Poisson process instead, and leave if refused."""


class Requests(Record):
    """Requests for memories that arrive at random; the plan is each router's number of memories."""

    kind: Literal["requests"]
    callers: Annotated[tuple[Callers, ...], Field(min_length=1, max_length=1_000)] = (Callers(),)
    """Groups of callers."""
    # This empty constant is no input field. It lets code read `demands` from this workload too.
    demands: ClassVar[tuple[Demand, ...]] = ()


Workload = Annotated[Demands | Random | Tasks | Requests, Field(discriminator="kind")]
