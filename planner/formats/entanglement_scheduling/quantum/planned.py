"""The schedule of a result with the names of nodes and demands, for every format that writes it."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.plan import EntanglementPlan, Protocol, ReservationPlan

if TYPE_CHECKING:
    from planner.models.entanglement_scheduling.compiled.demands import DemandSpec
    from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
    from planner.models.entanglement_scheduling.instance import EntanglementScheduling
    from planner.models.entanglement_scheduling.view import View
    from planner.results.result import Result


@dataclass(frozen=True, slots=True)
class Planned:
    """A schedule: its rows, and the protocol of each (none where tasks are rigid)."""

    view: "View"
    plan: "EntanglementPlan"
    rows: "Timetable"
    protocols: "tuple[Protocol, ...]"

    def repetitions(self) -> "Iterator[tuple[int, DemandSpec, int, int, int]]":
        """Yield row, demand, repetition, first slot and slot after the last, by row."""
        place = 0
        for row, demand in enumerate(self.rows.demand.tolist()):
            for repetition in range(int(self.rows.count[row])):
                start, end = int(self.rows.start[place]), int(self.rows.end[place])
                yield row, self.view.demands[demand], repetition, start, end
                place += 1

    def nodes(self, row: int) -> list[int]:
        """Return the nodes whose qubits a row holds, ascending."""
        pools = self.rows.shapes[row].pool
        return sorted(set(self.view.pool_node[pools].tolist()))


def planned(result: "Result", instance: "EntanglementScheduling") -> Planned:
    """Return the schedule of a result; raises `CapabilityError` where there is none to read."""
    from planner.models.entanglement_scheduling.evaluation.allocation import with_allocation
    from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan

    if isinstance(result.plan, ReservationPlan):
        raise CapabilityError(
            "standing reservations have no timetable; "
            "`planner solve FILE --set mode=timetable -o result.json` plans one"
        )
    if isinstance(result.plan, EntanglementPlan):
        found = parse_plan(instance.view, result.plan)
        if found.rows is not None:
            view = with_allocation(instance.view, found.rows)
            return Planned(view, result.plan, found.rows, found.protocols)
    message = f"the result of `{instance.name}` is {result.status} and has no schedule"
    raise CapabilityError(f"{message}; export one that schedules demands")
