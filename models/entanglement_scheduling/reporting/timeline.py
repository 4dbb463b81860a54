"""A schedule as a Gantt chart: which qubit is held for which demand, and when."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.timeline import Timeline
from planner.models.entanglement_scheduling.evaluation.qubit_assignment import assign_qubits
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.view import View


def timeline(instance: EntanglementScheduling, plan: EntanglementPlan) -> Timeline:
    """Return a lane per qubit in use; bars start within the hyperperiod and may end beyond it.

    Raises `CapabilityError` if the plan is malformed or has no assignment of physical qubits.
    """
    view = instance.view
    rows = parse_plan(view, plan).rows
    if rows is None:
        raise CapabilityError(f"the plan does not match `{instance.name}` and has no schedule")
    held = rows.held  # The intervals in which a qubit is held; each becomes a bar.

    # The qubits are ordered by pool. Within one, shorter names come first, so C2 precedes C10.
    names, first, qubit = np.unique(qubit_names(view, rows), return_index=True, return_inverse=True)
    lanes = np.lexsort((np.array([len(name) for name in names]), held.pool[first]))

    # The bars are ordered by their start, and then by qubit.
    start = held.begin % view.hyperperiod
    order = np.lexsort((qubit, start))

    attempt = attempt_numbers(rows)
    details = {"repetition": attempt[order]}
    if view.counts_pairs:
        details["lane"] = (attempt % rows.lanes[held.row])[order]

    return Timeline(
        lanes=names[lanes].tolist(),
        groups=[view.demands[demand].name for demand in rows.demand],
        lane=np.argsort(lanes)[qubit[order]],
        group=held.row[order],
        start=start[order],
        end=(start + held.end - held.begin)[order],
        lane_kind="qubit",
        group_kind="demand",
        unit="slots",
        seconds=view.slot,
        details=details,
    )


def attempt_numbers(rows: Timetable) -> IntArray:
    """Return the number of the attempt that each held interval belongs to.

    A repetition makes m parallel attempts, its lanes. Lane l of repetition k is attempt k m + l.
    """
    held = rows.held
    lanes = rows.lanes

    # A shape lists its intervals lane by lane, equally many for each.
    per_lane = np.array([len(shape.pool) // shape.lanes for shape in rows.shapes], dtype=np.int64)
    return held.repetition * lanes[held.row] + held.segment // per_lane[held.row]


def qubit_names(view: View, rows: Timetable) -> list[str]:
    """Return the qubit of each held interval of a schedule, as `<node>-C0` or `<node>-S0`."""
    pools = rows.held.pool.tolist()
    if view.is_rigid:
        return [view.pools[pool] for pool in pools]
    qubit = assign_qubits(view, rows)
    if qubit is None:
        raise CapabilityError(
            "no assignment of physical qubits is conflict-free over the whole cycle"
        )
    return [f"{view.pools[pool]}{number}" for pool, number in zip(pools, qubit, strict=True)]
