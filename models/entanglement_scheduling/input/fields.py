"""The fields of an instance: a network, its hardware, the pairs wanted, and limits."""

from typing import Annotated, Literal

from pydantic import Field, ValidationError, ValidatorFunctionWrapHandler, WrapValidator

from planner.models.base.faults import fault
from planner.models.base.instance import Instance
from planner.models.base.numbers import WHOLE
from planner.models.base.quantities import Duration
from planner.models.base.record import Record
from planner.models.entanglement_scheduling.input.hardware import Hardware, Protocols
from planner.models.entanglement_scheduling.input.topology import Topology
from planner.models.entanglement_scheduling.input.workload import Workload

FAULTS = {
    "jitter-value": (
        "The jitter is neither a word that is known nor a duration.",
        "`jitter: often`",
        "Write `windows`, `zero`, or a duration such as `5 ms`.",
    ),
}


def _jitter(value: object, read: ValidatorFunctionWrapHandler) -> object:
    try:
        return read(value)
    except ValidationError:
        message = f"`{str(value)[:60]}` is neither `windows` nor `zero` nor a duration from 0 on"
        raise fault("jitter-value", message, "Write one of them, a duration as `5 ms`.") from None


class Limits(Record):
    """What every schedule must keep."""

    jitter: Annotated[Literal["windows", "zero"] | Duration, WrapValidator(_jitter)] = "windows"
    """`windows`: each repetition anywhere in its period. `zero`: strictly periodic. A duration: two
    starts are a period apart, give or take this."""
    wrap: bool = False
    """Whether time is a circle: periods of a demand may begin at any slot, and a repetition may
    run over the end of the hyperperiod."""
    hyperperiod: Annotated[int, Field(strict=True, ge=1, le=1_000_000), WHOLE] = 100_000
    """Most slots before the schedule repeats, which is the least common multiple of the periods.
    Periods of demands are shortened to fit; those of tasks are not."""
    rates: Literal["scheduled"] | None = None
    """Periods are rounded down and rates are counted from the schedule. Loading sets this wherever
    it matters; only results stored by earlier versions, which rounded up, lack it."""


class Fields(Instance):
    """What an instance says; `EntanglementScheduling` adds what is computed from it."""

    problem: Literal["entanglement_scheduling"]
    schema_version: Literal[1]
    topology: Topology
    """Nodes with qubits, and the links between them."""
    hardware: Hardware = Field(default_factory=Hardware)
    """Times, memories, and what links can do."""
    protocols: Protocols = Protocols()
    """Which protocols may serve a demand."""
    workload: Workload
    """The pairs that are wanted."""
    objective: Literal["throughput", "demands", "weight", "goodput", "latency"] = "throughput"
    """Of admitted demands: the sum of their scheduled rates, their number, the sum of their
    weights, or of scheduled rate times success probability; or the sum of the protocol lengths, all
    demands admitted."""
    limits: Limits = Limits()
    """What every schedule must keep."""
