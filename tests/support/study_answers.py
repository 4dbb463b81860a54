"""Answers of studies whose rows are given, so that nothing is solved."""

from dataclasses import replace
from types import SimpleNamespace

import planner as pl
from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Figure, Performance, Practice
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.table import CaseTable
from planner.studies.storage.rows import Row

PROJECT = {"problem": "rcpsp", "activities": [{"name": x, "duration": 1} for x in "abc"]}
LATE = PlanWarning(code="late", field="activities", message="It is late.")
EMPTY = Row(id="", problem="rcpsp", method="m", seed=0, time_limit=1, outcome="answered")

# Flows of 3, 3, 2, 2 and 2 GB take 6 s on two spines, 5 s on three and 3 s on five. On three, the
# search stops at its gap, with the bound 12 GB / 3 GB/s = 4 s.
UNDECIDED = {
    "study": 1,
    "instance": {
        "problem": "flow_splitting",
        "name": "five",
        "topology": {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": "1 GB/s"},
        "workload": {
            "splitting": "whole",
            "flows": [
                {"from": "leaf0", "to": "leaf1", "size": f"{gb} GB"} for gb in (3, 3, 2, 2, 2)
            ],
        },
    },
    "axes": {"topology.spines": [2, 3, 5]},
    "limits": {"gap": 0.3},
    "choose": {"minimise": "cables", "at_most": {"completion_time": "4.5 s"}},
}


def row_of(value, usual=None, planned=None, **fields):
    """Return a row with a score to maximise, and `usual` under current practice."""
    if value is None:
        return replace(EMPTY, status="infeasible")
    baseline = None
    if usual is not None:
        planned = planned or value
        values = {"value": usual, "objective": usual, "planned": planned, "gain": planned / usual}
        baseline = Practice(name="habit", description="habit", **values)
    figure = Figure(name="score", label="score", value=value, unit="1", sense="max")
    solved = {"status": "optimal", "objective": value, "bound": value, "objective_name": "score"}
    solved |= {"sense": "max", "metrics": {"score": value}}
    solved["performance"] = Performance(figure=figure, plan="plan", baseline=baseline)
    return replace(EMPTY, **solved | fields)


def answer_of(axes, rows, incomparable=(), **keys):
    """Return the answer for the labels of some axes; an axis `loss` lists failures."""
    changes = {
        name: {str(x): {f"activities[{at}].duration": step} for step, x in enumerate(labels)}
        for at, (name, labels) in enumerate(axes.items())
    }
    study = pl.study(PROJECT, axes=changes, **keys)
    entries = [
        Entry(
            x.number,
            x.labels,
            row and replace(row, id=str(x.number)),
            x.variant,
            {"late": "is late"},
        )
        for x, row in zip(study.cases, rows, strict=True)
    ]
    table = CaseTable(study, entries, None, SimpleNamespace(was_stopped=False))
    table.intact_labels = {"loss": "none"} if "loss" in axes else {}
    table.performances.incomparable = dict.fromkeys(incomparable, "")
    return Answer(table)


def sweep(*rows):
    return answer_of({"racks": range(2, 2 + len(rows))}, rows)


def cells(sheet, heading):
    head, lines, _ = sheet.for_people().text()
    return [line[head.index(heading)] for line in lines]
