"""Input schema of an instance: topology, hardware, workload, objective and limits.

A *demand* asks for entangled pairs between two nodes. It is served by repeating a *protocol*, which
generates pairs on links (*generations*) and then swaps and distils them. A *task* is a demand that
states its use of qubits directly.
"""

from collections.abc import Sequence
from typing import Annotated, Literal, Self

from pydantic import Field, ValidationError, ValidatorFunctionWrapHandler, WrapValidator

from planner.models.base.field_errors import field_error
from planner.models.base.instance import Instance
from planner.models.base.numbers import WHOLE
from planner.models.base.quantities import Duration
from planner.models.base.record import Record
from planner.models.constraints.fields import Constraint
from planner.models.entanglement_scheduling.input.hardware import Hardware, Protocols
from planner.models.entanglement_scheduling.input.topology import Topology
from planner.models.entanglement_scheduling.input.workload import Periods, Workload

# Each code has a meaning, an example and a suggested fix.
INPUT_ERRORS = {
    "mode-unsupported": (
        "The instance asks for something that standing reservations cannot give.",
        "`mode: reservations` with `jitter: zero`",
        "Remove `mode`, or change the field that the message names.",
    ),
    "fitting-unsupported": (
        "Generations can be fitted only for listed demands of delivered pairs.",
        "`link_success: fitted` with `fidelity: ideal`",
        "Write `link_success: auto`.",
    ),
    "jitter-value": (
        "The jitter limit is neither a known keyword nor a duration.",
        "`jitter: often`",
        "Write `windows`, `zero`, or a duration such as `5 ms`.",
    ),
}


def _jitter(value: object, read: ValidatorFunctionWrapHandler) -> object:
    """Replace the errors of the union's members by one that lists all accepted forms."""
    try:
        return read(value)
    except ValidationError:
        message = f"`{str(value)[:60]}` is not `windows`, `zero` or a non-negative duration"
        raise field_error(
            "jitter-value", message, "Write `windows`, `zero`, or a duration such as `5 ms`."
        ) from None


class Limits(Record):
    """Constraints on the schedule."""

    jitter: Annotated[Literal["windows", "zero"] | Duration, WrapValidator(_jitter)] = "windows"
    """`windows`: each repetition may run anywhere in its period. `zero`: strictly periodic. A
    duration: the time between two consecutive starts may differ from the period by this much."""
    wrap: bool = False
    """Whether time is cyclic: a demand's periods may begin in any slot, and a repetition may
    wrap around the end of the hyperperiod."""
    hyperperiod: Annotated[int, Field(strict=True, ge=1, le=1_000_000), WHOLE] = 100_000
    """Longest allowed hyperperiod (the least common multiple of the periods), in slots. Periods
    of demands are shortened to fit; those of tasks are not."""
    rates: Literal["scheduled", "delivered"] | None = None
    """What `rate` counts: expected pairs (`delivered`, the default under `protocols.fidelity:
    decohered`) or attempts (`scheduled`, the default otherwise)."""
    periods: tuple[Periods, ...] | None = None
    """Under `rates: delivered`, the period of each demand in slots. Chosen by the planner if not
    given, and stored in the result."""
    lanes: Annotated[int, Field(strict=True, ge=1, le=10_000), WHOLE] | None = None
    """Most lanes of a demand in a timetable. Links with a `burst` are faster with few, so for
    listed demands the planner tries 1, 2 and 4, and stores its choice in the result."""
    without_lanes: tuple[Annotated[int, Field(strict=True, ge=0), WHOLE], ...] = ()
    """Positions of the demands, from 0, that a timetable rejects outright, so that they enlarge no
    `burst`. The planner chooses them with `lanes` if that serves the others better."""


class Fields(Instance):
    """The input fields of an instance."""

    problem: Literal["entanglement_scheduling"]
    schema_version: Literal[1, 2]
    topology: Topology
    """Nodes with qubits, and the links between them."""
    hardware: Hardware = Field(default_factory=Hardware)
    """Operation times, coherence times and link capabilities."""
    protocols: Protocols = Protocols()
    """How candidate protocols are generated for each demand."""
    workload: Workload
    """The demands for entangled pairs."""
    objective: Literal["throughput", "demands", "weight", "goodput", "latency"] = "throughput"
    """Maximise, over admitted demands, the rate (`throughput`), their number (`demands`), their
    `weight`, or scheduled rate times success probability (`goodput`). Under `limits.rates:
    delivered`, `throughput` and `goodput` both count the requested rates. `latency` admits all
    demands and minimises the sum of their protocol lengths."""
    mode: Literal["auto", "timetable", "reservations"] | None = None
    """`timetable`: demands share qubits by the clock. `reservations`: each demand holds its own
    communication qubits. `auto` plans both and keeps the better. The default is `auto` with
    `schema_version: 2`. It is a timetable with version 1, if `limits.periods` or `limits.wrap` is
    set, and for data that a Python program passes without a `schema_version`."""
    limits: Limits = Limits()
    """Constraints on the schedule."""
    constraints: tuple[Constraint, ...] = ()
    """Your own limits on sums of the plan's [quantities](#quantities)."""

    def _against_reservations(self) -> str | None:
        """Return the part of the input that standing reservations cannot honour, if any."""
        workload = self.workload
        limits = self.limits
        listed = workload.demands if workload.kind == "demands" else ()
        obstacles = {
            f"`workload.kind: {workload.kind}`": workload.kind not in ("demands", "random"),
            "`protocols.fidelity: ideal`": self.protocols.fidelity == "ideal",
            "`limits.rates: scheduled`": limits.rates == "scheduled",
            "`objective: latency`": self.objective == "latency",
            "`limits.jitter`": limits.jitter != "windows",
            "a demand's `max_jitter`": any(each.max_jitter is not None for each in listed),
            "a demand's `window`": any(each.window is not None for each in listed),
        }
        return next((name for name, is_given in obstacles.items() if is_given), None)

    @property
    def _allows_reservations(self) -> bool:
        """Whether the plan may consist of standing reservations."""
        return self.mode in ("auto", "reservations") and not self._against_reservations()

    @property
    def _has_protocols(self) -> bool:
        """Whether the workload consists of demands, for which the planner chooses protocols."""
        return self.workload.kind in ("demands", "random")

    @property
    def _has_link_timing(self) -> bool:
        """Whether only complete attempts count, and photons, heralds and outcomes take time to fly.

        The published model, `fidelity: ideal`, has none of this.
        """
        return self._has_protocols and self.protocols.fidelity == "decohered"

    @property
    def _has_herald_floor(self) -> bool:
        """Whether every generation lasts until its herald can arrive, whatever the link's rate."""
        return self._has_protocols and self.objective == "latency"

    @property
    def _is_tunable(self) -> bool:
        """Whether the planner may choose the slot and the generation times, by trial schedules.

        Random demands rule that out, since which of them are drawn depends on these times.
        """
        return self.workload.kind == "demands" and self.limits.rates == "delivered"

    @property
    def _allows_fitting(self) -> bool:
        """Whether each generation of a pair can be given the length that suits its demand."""
        # `schemes` lists the allowed ways to generate protocols, and only `pareto` fits them.
        return self._is_tunable and "pareto" in self.protocols.schemes

    @property
    def _is_fitted(self) -> bool:
        """Whether generations are or will be fitted, that is, given lengths to suit their demands.

        For the objective `latency`, `link_success: auto` fits them only if there is no other plan.
        That objective would reward generations so short that they hardly ever succeed.
        """
        if self.hardware.link_success == "auto":
            return self._allows_fitting and self.objective != "latency"
        return self.hardware.link_success == "fitted"

    def _with_periods(self, periods: Sequence[int]) -> Self:
        return self._with_chosen("limits", periods=tuple(periods))

    def _with_chosen(self, section: str, **values: object) -> Self:
        """Return a copy with the planner's choices, `values`, in a `section` such as `limits`."""
        part = getattr(self, section).model_copy(update=values)
        return self._with_fields(**{section: part})

    def _with_fields(self, **values: object) -> Self:
        """Return a copy with other top-level fields, which remembers the user's input."""
        changed = self.model_copy(update=values)
        # `_written` is the user's input, which `model_copy` drops; `data()` stands in if unknown.
        changed._written = self._written or self.data()
        return changed
