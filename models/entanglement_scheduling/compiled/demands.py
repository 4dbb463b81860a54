"""Compilation of the workload (listed demands, random demands or tasks) to periodic demands.

This module gives demands and rigid tasks the same form, `DemandSpec`: it replaces node names by
indices, and converts rates and jitter limits to slots.

`limits.rates` says what a rate counts: runs of the protocol (`scheduled`), or pairs that arrive
(`delivered`).
"""

import math
from dataclasses import dataclass, replace

from planner.models.entanglement_scheduling.compiled.lanes import RateRequest
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.compiled.periods import (
    RATE_SLACK,
    fit_periods,
    longest_period,
    rate_of,
    slots_within,
)
from planner.models.entanglement_scheduling.input.fields import Fields
from planner.models.entanglement_scheduling.input.link_settings import period_slots
from planner.models.entanglement_scheduling.input.workload import Demand, Random, Task, Tasks

RATE_LEVELS = 10
"""Random demands have the rates 1 / (slot 2^i) for i below this."""


@dataclass(frozen=True, slots=True)
class DemandSpec:
    """The requirements of a demand or rigid task, with nodes as indices and times in slots."""

    name: str
    field: str
    """Its path in the input, for messages."""
    source: int | None
    """Node index; `None` if a task omits it."""
    target: int | None
    min_fidelity: float | None
    request: RateRequest
    """The rate that the user asked for, with any window and confidence that qualify it."""
    rate: float
    """Pairs per second credited to the objective: one per period under `limits.rates: scheduled`,
    otherwise the requested rate."""
    period: int
    """Slots."""
    longest_period: int
    """Longest period that meets the requested rate; for a task, its given period."""
    mandatory: bool
    """Whether every plan must admit it."""
    weight: float
    jitter: int | None
    """Largest deviation of consecutive starts from the period, in slots; `None` if unlimited."""

    @property
    def requested_rate(self) -> float:
        """Pairs per second."""
        return self.request.rate

    @property
    def ends_and_fidelity(self) -> tuple[int, int, float]:
        """Source, target and minimum fidelity, which only rigid tasks may omit."""
        assert self.source is not None
        assert self.target is not None
        assert self.min_fidelity is not None
        return self.source, self.target, self.min_fidelity

    @property
    def is_faster_than_requested(self) -> bool:
        """Whether its period gives more than the requested rate, beyond rounding error."""
        return self.rate > self.requested_rate * (1 + float(RATE_SLACK))


def names_of(instance: Fields, entries: tuple[Demand | Task, ...]) -> list[str]:
    """Return the name of each demand or task; those without one are numbered."""
    kind = "task" if isinstance(instance.workload, Tasks) else "demand"
    return [entry.name or f"{kind}{index}" for index, entry in enumerate(entries)]


def compile_demands(
    instance: Fields, network: Network, entries: tuple[Demand | Task, ...]
) -> tuple[DemandSpec, ...]:
    """Return one `DemandSpec` per entry; `entries` are the listed or sampled demands or tasks."""
    kind = "task" if isinstance(instance.workload, Tasks) else "demand"
    field = "workload" if isinstance(instance.workload, Random) else f"workload.{kind}s"
    node_index = {name: index for index, name in enumerate(network.names)}
    periods = _periods(instance, entries)

    specs = []
    for index, (entry, name) in enumerate(zip(entries, names_of(instance, entries), strict=True)):
        path = f"{field}[{index}]"
        spec = _compile_demand(instance, entry, periods[index], name, path, node_index)
        if index in instance.limits.without_lanes:
            spec = replace(spec, request=replace(spec.request, most_lanes=0))
        specs.append(spec)
    return tuple(specs)


def has_fractional_periods(instance: Fields) -> bool:
    """Return whether some requested rate differs from one pair per period.

    If so, periods have to be rounded, and `limits.rates` decides in which direction.
    """
    workload = instance.workload
    slot = instance.hardware.slot
    if isinstance(workload, Tasks):
        requests = [(task.rate, task.period) for task in workload.tasks if task.rate is not None]
    elif isinstance(workload, Random):
        requests = [(rate, period_slots(rate, slot)) for rate in random_rates(slot)]
    else:
        requests = [(entry.rate, period_slots(entry.rate, slot)) for entry in workload.demands]

    return not all(
        math.isclose(rate, rate_of(1, period, slot), rel_tol=1e-15) for rate, period in requests
    )


def _periods(instance: Fields, entries: tuple[Demand | Task, ...]) -> list[int]:
    """Return the period of each entry of the workload, in slots."""
    if isinstance(instance.workload, Tasks):
        return [task.period for task in instance.workload.tasks]
    if instance.limits.periods is not None:  # Given by the user, or stored from an earlier solve.
        return list(instance.limits.periods)

    # `longest_period` rounds 1 / (rate * slot) down, so the rate is met; `period_slots` rounds up.
    period_for = longest_period if instance.limits.rates == "scheduled" else period_slots
    rates = [entry.rate for entry in entries if isinstance(entry, Demand)]
    periods = [period_for(rate, instance.hardware.slot) for rate in rates]

    # The schedule repeats after the least common multiple of the periods, its hyperperiod. Periods
    # are shortened where that would exceed its limit.
    return fit_periods(periods, instance.limits.hyperperiod)


def _compile_demand(
    instance: Fields,
    entry: Demand | Task,
    period: int,
    name: str,
    field: str,
    node_index: dict[str, int],
) -> DemandSpec:
    """Return the `DemandSpec` of one entry, whose path in the input is `field`."""
    slot = instance.hardware.slot
    if isinstance(entry, Task):
        longest = period
        request = RateRequest(1 / (period * slot) if entry.rate is None else entry.rate, slot)
    else:
        longest = longest_period(entry.rate, slot)
        most_lanes = instance.limits.lanes or math.inf
        request = RateRequest(entry.rate, slot, entry.window, entry.confidence, most_lanes)

    # The objective credits one pair per period under `scheduled`, and the requested rate under
    # `delivered`. `limits.rates` can stay unset where no period needs rounding. The two rates then
    # differ only if the period was shortened to fit the hyperperiod, and the scheduled one counts.
    rates = instance.limits.rates
    credits_scheduled_rate = rates == "scheduled" or (rates is None and period < longest)

    jitter_limits = [
        limit for limit in (global_jitter_limit(instance), entry.max_jitter) if limit is not None
    ]
    return DemandSpec(
        name=name,
        field=field,
        source=None if entry.source is None else node_index[entry.source],
        target=None if entry.target is None else node_index[entry.target],
        min_fidelity=entry.min_fidelity,
        request=request,
        rate=rate_of(1, period, slot) if credits_scheduled_rate else request.rate,
        period=period,
        longest_period=longest,
        # The objective `latency` minimises the protocol lengths, with every demand admitted.
        mandatory=entry.mandatory or instance.objective == "latency",
        weight=entry.weight,
        jitter=_jitter_slots(jitter_limits, period, slot),
    )


def _jitter_slots(limits: list[float], period: int, slot: float) -> int | None:
    """Return the tightest of some jitter limits (seconds) in slots; `None` if none restricts.

    Each run lies within its own period, so a limit of a period or more is always met.
    """
    if not limits:
        return None
    slots = slots_within(min(limits), slot)
    return slots if slots < period else None


def global_jitter_limit(instance: Fields) -> float | None:
    """Return the jitter limit that applies to every demand, in seconds; `None` if there is none."""
    jitter = instance.limits.jitter
    if isinstance(jitter, str):  # `zero`, or `windows`: a run may lie anywhere in its period.
        return 0.0 if jitter == "zero" else None
    return jitter


def random_rates(slot: float) -> list[float]:
    """Return the rates that a random demand may have."""
    return [rate_of(1, 2**i, slot) for i in range(RATE_LEVELS)]
