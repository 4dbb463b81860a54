"""Demands as multi-mode periodic jobs with integer values, the input of the searches."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from fractions import Fraction

from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.evaluation.objective import alternative_values
from planner.models.entanglement_scheduling.protocols.occupation import merge_segments
from planner.models.entanglement_scheduling.view import View

Segments = tuple[tuple[int, int], ...]
"""Half-open intervals of slots from the start of a protocol, ascending."""
MAX_SCALED_TOTAL = 10**12
"""Values are scaled to integers whose sum stays below this."""
Starts = dict[int, tuple[int, tuple[int, ...]]]
"""Demand -> (alternative, first slot of each repetition)."""


@dataclass(frozen=True, slots=True)
class Mode:
    """One protocol that may serve a demand."""

    alternative: int
    """Its index among the demand's `View.shapes`."""
    length: int
    held: tuple[tuple[int, Segments], ...]
    """(pool, intervals), pools ascending; intervals of one pool may overlap where it holds more."""
    value: int
    """Objective coefficient, multiplied by `JobSet.scale`."""


@dataclass(frozen=True, slots=True)
class Job:
    """A demand that, if admitted, runs once per period in one of its modes."""

    demand: int
    """Its index in the workload."""
    period: int
    jitter: int | None
    mandatory: bool
    modes: tuple[Mode, ...]

    @property
    def pools(self) -> set[int]:
        """Pools that any of its modes uses."""
        return {pool for mode in self.modes for pool, _ in mode.held}


@dataclass(frozen=True, slots=True)
class JobSet:
    """A scheduling problem: the jobs that have a usable mode, and the pools that they share."""

    jobs: tuple[Job, ...]
    hyperperiod: int
    wraps: bool
    minimises: bool
    capacity: tuple[int, ...]
    """Qubits per pool."""
    scale: int
    """Factor from units of the objective to the integer values of modes."""

    @property
    def repetitions(self) -> int:
        """How often protocols start within a hyperperiod if everything is admitted."""
        return sum(self.hyperperiod // job.period for job in self.jobs)

    @property
    def is_periodic(self) -> bool:
        """Whether every feasible schedule is strictly periodic."""
        return all(job.jitter == 0 or job.period == self.hyperperiod for job in self.jobs)

    def restricted_to(self, jobs: Sequence[Job]) -> "JobSet":
        """Return the problem restricted to these jobs."""
        return replace(self, jobs=tuple(jobs))


def jobs_of(view: View) -> JobSet:
    """Return a job for each demand that has an alternative within its period and the pools.

    Values are scaled exactly if possible. Otherwise they are rounded up when maximising and down
    when minimising, so that the solver's bound stays valid.
    """
    minimises = view.instance.objective == "latency"
    coefficients = alternative_values(view)
    scale = integer_scale([float(coefficient) for row in coefficients for coefficient in row])
    rounded = math.floor if minimises else math.ceil
    capacity = view.capacity.tolist()
    jobs = tuple(
        Job(
            demand=index,
            period=demand.period,
            jitter=demand.jitter,
            mandatory=demand.mandatory,
            modes=tuple(
                Mode(a, shape.length, _intervals_by_pool(shape), rounded(as_decimal(value) * scale))
                for a, (shape, value) in enumerate(zip(shapes, row.tolist(), strict=True))
                if shape.length <= demand.period and _fits(shape, capacity)
            ),
        )
        for index, (demand, shapes, row) in enumerate(
            zip(view.demands, view.shapes, coefficients, strict=True)
        )
    )
    # The order of its variables steers CP-SAT, so it must not be that of the user's list.
    served = tuple(jobs[index] for index in view.canonical_order if jobs[index].modes)
    return JobSet(served, view.hyperperiod, view.wraps, minimises, tuple(capacity), scale)


def as_decimal(value: float) -> Fraction:
    """Return the exact value of the decimal that a float prints as."""
    return Fraction(repr(value))


def integer_scale(values: Sequence[float]) -> int:
    """Return the factor that makes all values integers, or the largest safe power of ten."""
    scale = math.lcm(1, *(as_decimal(coefficient).denominator for coefficient in set(values)))
    # Floats would overflow beside a scale of hundreds of digits.
    if sum(abs(as_decimal(coefficient)) for coefficient in values) * scale <= MAX_SCALED_TOTAL:
        return scale
    total = sum(abs(coefficient) for coefficient in values)
    return int(10 ** max(0, math.floor(math.log10(MAX_SCALED_TOTAL / max(total, 1e-12)))))


def _fits(shape: Shape, capacity: list[int]) -> bool:
    """Return whether one repetition alone keeps to the sizes of the pools."""
    return all(max_overlap(spans) <= capacity[pool] for pool, spans in _intervals_by_pool(shape))


def max_overlap(spans: Segments) -> int:
    """Return the most intervals that share a slot."""
    level = peak = 0
    for _, step in sorted([(b, 1) for b, _ in spans] + [(e, -1) for _, e in spans]):
        level += step
        peak = max(peak, level)
    return peak


def _intervals_by_pool(shape: Shape) -> tuple[tuple[int, Segments], ...]:
    """Return the intervals of each pool, with adjacent ones merged."""
    by_pool: dict[int, list[tuple[int, int]]] = {}
    segments = zip(shape.pool.tolist(), shape.begin.tolist(), shape.end.tolist(), strict=True)
    for pool, begin, end in sorted(merge_segments(list(segments))):
        by_pool.setdefault(pool, []).append((begin, end))
    return tuple((pool, tuple(spans)) for pool, spans in by_pool.items())
