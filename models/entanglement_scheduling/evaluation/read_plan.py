"""Parsing of a plan into a timetable, with the checks that the plan is well formed.

A plan has one row per admitted demand. Its columns are arrays: `demand`, `protocol` (indices into
the list `protocols`), and the `start` slot of every repetition, row after row. `parse_plan` works
in three steps, and stops at the first that finds a violation:

1. Check the indices and lengths of the columns.
2. Find each row's shape (when it holds which qubits) and quality (fidelity and success
   probability). Rigid tasks have no protocol or quality; the input gives their shapes.
3. Place a copy of the shape at each start.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Violation
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.evaluation.preemption import preempted_timetable
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable, build_timetable
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    PreemptedPlan,
    Protocol,
    ReservationPlan,
)
from planner.models.entanglement_scheduling.protocols.occupation import shape_of
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.view import View

# For each code of a violation: its meaning and an example.
VIOLATIONS = {
    "demand-unknown": ("The plan admits a demand that does not exist.", "`demand: [9]` of 5"),
    "demand-repeated": ("A demand is admitted twice.", "`demand: [2, 2]`"),
}


@dataclass(frozen=True, slots=True)
class ParsedPlan:
    """A plan's timetable, with one row per admitted demand, or the violations that prevent one."""

    rows: Timetable | None
    """The timetable; `None` if there are violations."""
    qualities: tuple[Quality, ...] = ()
    """Per row; none for rigid tasks."""
    protocols: tuple[Protocol, ...] = ()
    """Per row; none for rigid tasks."""
    violations: tuple[Violation, ...] = field(default=())


def parse_plan(view: View, plan: EntanglementPlan) -> ParsedPlan:
    """Return the timetable of a plan, with the protocol and quality of each admitted demand.

    A malformed plan or an invalid protocol gives violations instead. Raises `CapabilityError` for
    the kinds of plan that have no timetable.
    """
    if isinstance(plan, AllocationPlan):
        raise CapabilityError("random requests have no demands or timetable; export `sequence`")
    if isinstance(plan, ReservationPlan):
        raise CapabilityError(
            "standing reservations have no timetable; solve with `--set mode=timetable`"
        )

    violations = tuple(_column_violations(view, plan))
    if violations:
        return ParsedPlan(None, violations=violations)

    protocols: tuple[Protocol, ...] = ()
    qualities: tuple[Quality, ...] = ()
    if plan.protocol is None:  # Rigid tasks, each of which has exactly one shape.
        shapes = tuple(view.shapes[demand][0] for demand in plan.demand.tolist())
    else:
        indices = plan.protocol.tolist()
        protocols = tuple(plan.protocols[index] for index in indices)
        assessed = _assess_protocols(view, plan, indices)
        if isinstance(assessed, Violation):
            return ParsedPlan(None, violations=(assessed,))
        shapes, qualities = assessed

    timetable = _timetable(view, plan, shapes)
    if isinstance(timetable, Violation):
        return ParsedPlan(None, violations=(timetable,))
    return ParsedPlan(timetable, qualities, protocols)


def _column_violations(view: View, plan: EntanglementPlan) -> Iterator[Violation]:
    """Yield invalid indices and mismatched lengths; all later steps assume that there are none."""
    demand = plan.demand
    unknown = demand[(demand < 0) | (demand >= len(view.demands))]
    if len(unknown):
        where = f"there is no demand {int(unknown[0])}"
        yield Violation(code="demand-unknown", constraint="plan.demand", where=where)
        return

    if (np.diff(demand) < 0).any():
        yield _malformed_column("demand", "the demands are not in ascending order")
    repeated = demand[1:][np.diff(demand) == 0]
    if len(repeated):
        where = f"{view.demands[int(repeated[0])].name} is admitted twice"
        yield Violation(code="demand-repeated", constraint="plan.demand", where=where)

    # A plan has the column `protocol` exactly if its workload does not consist of rigid tasks.
    if view.is_rigid != (plan.protocol is None):
        rule = "is the task's own" if view.is_rigid else "has to be given"
        yield _malformed_column("protocol", f"the protocol of every row {rule}")
    if plan.protocol is not None:
        if len(plan.protocol) != len(demand):
            where = f"{len(plan.protocol)} protocols for {len(demand)} rows"
            yield _malformed_column("protocol", where)
        is_unknown = (plan.protocol < 0) | (plan.protocol >= len(plan.protocols))
        if is_unknown.any():
            where = f"there is no protocol {int(plan.protocol[is_unknown][0])}"
            yield _malformed_column("protocol", where)

    # If a timetable may wrap around, a demand's last period may reach into the second hyperperiod.
    out_of_range = plan.start[(plan.start < 0) | (plan.start >= 2 * view.hyperperiod)]
    if len(out_of_range):
        start = int(out_of_range[0])
        where = f"a start in slot {start}, beyond two hyperperiods of {view.hyperperiod} slots"
        yield Violation(code="start-range", constraint="plan.start", where=where)


def _assess_protocols(
    view: View, plan: EntanglementPlan, indices: list[int]
) -> tuple[tuple[Shape, ...], tuple[Quality, ...]] | Violation:
    """Return the shapes and qualities of the rows, which run `plan.protocols` at these indices."""
    # Rows with the same protocol and the same end nodes are assessed once.
    cache: dict[tuple[int, int, int], tuple[Shape, Quality]] = {}
    shapes = []
    qualities = []
    for row, index in enumerate(indices):
        protocol = plan.protocols[index]
        demand = view.demands[int(plan.demand[row])]
        source, target = demand.source, demand.target
        assert source is not None  # Only rigid tasks lack end nodes.
        assert target is not None

        key = (index, source, target)
        if key not in cache:
            quality_or_defects = assess(view.network, protocol, source, target)
            if not isinstance(quality_or_defects, Quality):
                defect = quality_or_defects[0]
                where = f"protocols[{index}].{defect.where} for {demand.name}: {defect.detail}"
                return Violation(code=defect.code, constraint="plan.protocols", where=where)
            cache[key] = shape_of(view.network, protocol, source, target), quality_or_defects
        shape, quality = cache[key]

        if view.counts_pairs:
            # The rate counts delivered pairs, and an attempt may fail. Each period therefore runs
            # as many parallel attempts (lanes) as the rate needs at this success probability. No
            # node could run more than `max_lanes`; a later check finds overloads of smaller nodes.
            max_lanes = int(view.pool_qubits.max())
            lanes = demand.request.lanes(quality.success, demand.period, max_lanes)
            if lanes is None:
                is_limited = demand.request.most_lanes < max_lanes
                field = "lanes" if demand.request.most_lanes else "without_lanes"
                limit = f"`limits.{field}` allows" if is_limited else "a node has qubits"
                where = f"{demand.name} needs more lanes of protocols[{index}] than {limit}"
                return Violation(code="rate-missed", constraint=f"{demand.field}.rate", where=where)
            shape = shape.with_lanes(lanes)

        shapes.append(shape)
        qualities.append(quality)
    return tuple(shapes), tuple(qualities)


def _timetable(
    view: View, plan: EntanglementPlan, shapes: tuple[Shape, ...]
) -> Timetable | Violation:
    """Place each row's shape at its starts, or return a violation if the starts do not match."""
    if isinstance(plan, PreemptedPlan):  # Its protocols may pause, and each piece has a start.
        return preempted_timetable(view, plan, shapes)

    repetitions = int((view.hyperperiod // view.period[plan.demand]).sum())
    if len(plan.start) != repetitions:
        return _malformed_column("start", f"{len(plan.start)} starts for {repetitions} repetitions")
    return build_timetable(view, plan.demand, shapes, plan.start)


def _malformed_column(column: str, where: str) -> Violation:
    """Return the violation of a malformed column; `plan-shape` does not refer to a `Shape`."""
    return Violation(code="plan-shape", constraint=f"plan.{column}", where=where)
