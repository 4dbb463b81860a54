"""A schedule as a timetable: which pair is made when, and how good it is."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.table import Column, Table, pick
from planner.models.entanglement_scheduling.evaluation.delivery import delivered
from planner.models.entanglement_scheduling.evaluation.read_plan import read
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan

_QUALITIES = {"fidelity": "fidelity", "after waiting": "decohered", "success": "success"}
_HEADINGS = {"fidelity": "ideal fidelity", "after waiting": "at delivery"}


def table(instance: EntanglementScheduling, plan: EntanglementPlan) -> Table:
    """Return one row per repetition of an admitted demand, in the order of starts.

    Slots count from 0 and repeat with the hyperperiod; `end` is the slot behind the last one.
    Where protocols are known, `fidelity` is without decoherence and gate noise, `after waiting`
    that at delivery, and `success` the chance that an attempt brings a pair. Where rates count
    delivered pairs, a repetition makes `lanes` attempts at once.
    """
    view = instance.view
    reading = read(view, plan)
    rows = reading.rows
    if rows is None:
        return Table("repetitions", 0, lambda _: [])
    qualities = delivered(view, plan, reading)
    ends = np.array([(want.source, want.target) for want in view.demands], dtype=object)
    order, row_of = np.argsort(rows.start, kind="stable"), rows.row
    named = view.network.names

    def make(asked: IntArray) -> list[Column]:
        at = order[asked]
        row = row_of[at]
        demand = rows.demand[row]
        columns = [
            Column("start", rows.start[at], "slots"),
            Column("end", rows.end[at], "slots"),
            Column("demand", pick([want.name for want in view.demands], demand)),
        ]
        for name, nodes in zip(("from", "to"), ends[demand].T, strict=True):
            if all(node is not None for node in nodes):
                columns.append(Column(name, pick(named, nodes.astype(np.int64))))
        if qualities:
            for name, field in _QUALITIES.items():
                values = np.array([getattr(quality, field) for quality in qualities])
                columns.append(Column(name, values[row], label=_HEADINGS.get(name, "")))
        if view.counts_pairs:
            columns.append(Column("lanes", rows.lanes[row]))
        return columns

    return Table("repetitions", len(rows.start), make)
