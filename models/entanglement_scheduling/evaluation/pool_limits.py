"""Check of the cumulative constraints: no pool holds more qubits at once than it has."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.entanglement_scheduling.evaluation.qubit_assignment import colour_arcs
from planner.models.entanglement_scheduling.evaluation.timetable import (
    Reservations,
    Timetable,
    occupied,
)
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "pool-exceeded": (
        "More qubits are in use at once than the node has; the amount is the largest excess.",
        "2 of 1 in slot 12",
    ),
    "qubits-not-assignable": (
        "With `wrap`, no assignment of physical qubits was found that repeats with the "
        "hyperperiod.",
        "three runs of two thirds of the hyperperiod on two qubits",
    ),
}

Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
BATCH_CELLS = 4_000_000
"""Pools times slots that are counted in one batch, to limit memory."""


def pool_violations(view: View, rows: Timetable) -> Iterator[Violation]:
    """Yield the pools that exceed their capacity or have no assignment of physical qubits.

    `pool-exceeded` reports the first such slot and the largest excess. `qubits-not-assignable`
    occurs only in cyclic time: an interval graph can be coloured with as many colours as its
    largest clique has vertices, but a circular-arc graph may need more.
    """
    for pools, count in occupations(view, rows):
        excess = count - view.capacity[pools, None]
        for index in np.flatnonzero(excess.max(axis=1) > 0).tolist():
            yield _capacity_violation(view, rows, int(pools[index]), excess[index])
        if view.wraps:
            fits = pools[(excess.max(axis=1) <= 0) & (view.capacity[pools] > 1)]
            yield from _assignment_violations(view, rows, fits)


def occupations(view: View, rows: Timetable) -> Iterator[tuple[IntArray, IntArray]]:
    """Yield batches of used pools, (pools,), with their qubits in use in each slot, (pools, H)."""
    used = np.unique(rows.held.pool)
    step = max(1, BATCH_CELLS // view.hyperperiod)
    for begin in range(0, len(used), step):
        pools = used[begin : begin + step]
        selected = np.isin(rows.held.pool, pools)
        held = _select(rows.held, selected, np.searchsorted(pools, rows.held.pool[selected]))
        yield pools, occupied(held, len(pools), view.hyperperiod)


def _select(held: Reservations, selected: Mask, pool: IntArray | None = None) -> Reservations:
    """Return the intervals that a mask selects, with pools renumbered if given."""
    return Reservations(
        pool=held.pool[selected] if pool is None else pool,
        begin=held.begin[selected],
        end=held.end[selected],
        row=held.row[selected],
        repetition=held.repetition[selected],
        segment=held.segment[selected],
    )


def _capacity_violation(view: View, rows: Timetable, pool: int, excess: IntArray) -> Violation:
    slot = int(np.flatnonzero(excess > 0)[0])
    held = rows.held
    since_begin = (slot - held.begin) % view.hyperperiod
    is_holding = (held.pool == pool) & (since_begin < held.end - held.begin)
    names = [view.demands[int(rows.demand[row])].name for row in np.unique(held.row[is_holding])]
    shown = ", ".join(names[:8]) + (", ..." if len(names) > 8 else "")
    return Violation(
        code="pool-exceeded",
        constraint=pool_field(view, pool),
        where=f"{view.pools[pool]} in slot {slot}, held by {shown}",
        amount=float(excess.max()),
        unit="qubits",
    )


def pool_field(view: View, pool: int) -> str:
    """Return the field of the instance that says how many qubits a pool has."""
    node = view.network.names[int(view.pool_node[pool])]
    kind = view.pools[pool][len(node) + 1]
    if kind == "C" and view.instance.topology.qubit_budget is not None:
        return "topology.qubit_budget"
    name = "communication_qubits" if kind == "C" else "storage_qubits"
    nodes = getattr(view.instance.topology, "nodes", ())
    is_overridden = nodes and getattr(nodes[int(view.pool_node[pool])], name) is not None
    return (
        f"topology.nodes[{int(view.pool_node[pool])}].{name}"
        if is_overridden
        else f"topology.{name}"
    )


def pool_words(view: View, pool: int) -> str:
    """Return `the storage qubits of west`; rigid tasks name single qubits, such as `0-C0`."""
    if view.is_rigid:
        return f"the qubit {view.pools[pool]}"
    use = "storage" if pool % 2 else "communication"
    noun = "qubit" if view.capacity[pool] == 1 and not view.network.spare else "qubits"
    return f"the {use} {noun} of {view.network.names[pool // 2]}"


def _assignment_violations(view: View, rows: Timetable, pools: IntArray) -> Iterator[Violation]:
    for pool in pools.tolist():
        selected = np.flatnonzero(rows.held.pool == pool)
        begin, end = rows.held.begin[selected], rows.held.end[selected]
        if colour_arcs(begin, end, int(view.capacity[pool]), view.hyperperiod) is None:
            where = f"{view.pools[pool]}: no assignment of its qubits repeats with the hyperperiod"
            yield Violation(code="qubits-not-assignable", constraint=pool_field(view, pool),
                            where=where)  # fmt: skip
