"""Parsing of a plan's columns into a timetable, with the checks that it is well formed."""

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np

from planner.models.base.arrays import IntArray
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

VIOLATIONS = {
    "demand-unknown": ("The plan admits a demand that does not exist.", "`demand: [9]` of 5"),
    "demand-repeated": ("A demand is admitted twice.", "`demand: [2, 2]`"),
}


@dataclass(frozen=True, slots=True)
class ParsedPlan:
    """A plan's timetable, with one row per admitted demand, or the violations that prevent one."""

    rows: Timetable | None
    qualities: tuple[Quality, ...] = ()
    """Per row; none for rigid tasks."""
    protocols: tuple[Protocol, ...] = ()
    """Per row; none for rigid tasks."""
    violations: tuple[Violation, ...] = field(default=())


def parse_plan(view: View, plan: EntanglementPlan) -> ParsedPlan:
    """Return the timetable of a plan, with the protocol and quality of each admitted demand.

    Violations have the codes `plan-shape`, `demand-unknown`, `demand-repeated`, `start-range`,
    `pieces-missing`, `pieces-overlapping` and those of `protocols.validity`. Raises
    `CapabilityError` for other kinds of plan.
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
    protocols = (
        () if plan.protocol is None else tuple(plan.protocols[p] for p in plan.protocol.tolist())
    )
    assessed = (
        _task_shapes(view, plan)
        if plan.protocol is None
        else _assess_protocols(view, plan, protocols)
    )
    if isinstance(assessed, Violation):
        return ParsedPlan(None, violations=(assessed,))
    shapes, qualities = assessed
    if isinstance(plan, PreemptedPlan):
        paused = preempted_timetable(view, plan, shapes)
        if isinstance(paused, Violation):
            return ParsedPlan(None, violations=(paused,))
        return ParsedPlan(paused, qualities, protocols)
    repetitions = int((view.hyperperiod // view.period[plan.demand]).sum())
    if len(plan.start) != repetitions:
        where = f"{len(plan.start)} starts for {repetitions} repetitions"
        return ParsedPlan(None, violations=(_shape_violation("start", where),))
    return ParsedPlan(build_timetable(view, plan.demand, shapes, plan.start), qualities, protocols)


def _column_violations(view: View, plan: EntanglementPlan) -> Iterator[Violation]:
    """Yield invalid indices and mismatched lengths; all later steps assume that there are none."""
    demand = plan.demand
    unknown = demand[(demand < 0) | (demand >= len(view.demands))]
    if len(unknown):
        where = f"there is no demand {int(unknown[0])}"
        yield Violation(code="demand-unknown", constraint="plan.demand", where=where)
        return
    if (np.diff(demand) < 0).any():
        yield _shape_violation("demand", "the demands are not in ascending order")
    for repeated in demand[1:][np.diff(demand) == 0][:1].tolist():
        where = f"{view.demands[repeated].name} is admitted twice"
        yield Violation(code="demand-repeated", constraint="plan.demand", where=where)
    if view.is_rigid != (plan.protocol is None):
        rule = "is the task's own" if view.is_rigid else "has to be given"
        yield _shape_violation("protocol", f"the protocol of every row {rule}")
    if plan.protocol is not None:
        if len(plan.protocol) != len(demand):
            where = f"{len(plan.protocol)} protocols for {len(demand)} rows"
            yield _shape_violation("protocol", where)
        outside = (plan.protocol < 0) | (plan.protocol >= len(plan.protocols))
        if outside.any():
            where = f"there is no protocol {int(plan.protocol[outside][0])}"
            yield _shape_violation("protocol", where)
    latest = 2 * view.hyperperiod
    for start in plan.start[(plan.start < 0) | (plan.start >= latest)][:1].tolist():
        where = f"a start in slot {start}, beyond two hyperperiods of {view.hyperperiod} slots"
        yield Violation(code="start-range", constraint="plan.start", where=where)


def _shape_violation(column: str, where: str) -> Violation:
    return Violation(code="plan-shape", constraint=f"plan.{column}", where=where)


def _task_shapes(
    view: View, plan: EntanglementPlan
) -> tuple[tuple[Shape, ...], tuple[Quality, ...]]:
    return tuple(view.shapes[demand][0] for demand in plan.demand.tolist()), ()


def _assess_protocols(
    view: View, plan: EntanglementPlan, protocols: tuple[Protocol, ...]
) -> tuple[tuple[Shape, ...], tuple[Quality, ...]] | Violation:
    """Return the shape and quality of each row's protocol, assessing each distinct one once."""
    cache: dict[tuple[int, int, int], tuple[Shape, Quality]] = {}
    assessed = []
    indices: IntArray = plan.demand if plan.protocol is None else plan.protocol
    for row, index in enumerate(indices.tolist()):
        demand = view.demands[int(plan.demand[row])]
        source, target = demand.source, demand.target
        assert source is not None
        assert target is not None
        key = (index, source, target)
        if key not in cache:
            quality = assess(view.network, protocols[row], source, target)
            if not isinstance(quality, Quality):
                defect = quality[0]
                where = f"protocols[{index}].{defect.where} for {demand.name}: {defect.detail}"
                return Violation(code=defect.code, constraint="plan.protocols", where=where)
            cache[key] = shape_of(view.network, protocols[row], source, target), quality
        shape, quality = cache[key]
        if view.counts_pairs:
            # Allow as many lanes as the largest pool has qubits; `pool-exceeded` then names the
            # pool that is too small.
            lanes = demand.request.lanes(quality.success, demand.period, int(view.capacity.max()))
            if lanes is None:
                where = (
                    f"{demand.name} needs more lanes of protocols[{index}] than a node has qubits"
                )
                return Violation(code="rate-missed", constraint=f"{demand.field}.rate", where=where)
            shape = shape.with_lanes(lanes)
        assessed.append((shape, quality))
    return tuple(shape for shape, _ in assessed), tuple(quality for _, quality in assessed)
