"""Names that a spreadsheet would run as formulas stay text in every CSV export."""

import csv
import re

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.formats import formats
from planner.loading.data_files.cells import from_text_cell

A, B, C, D = "=HYPERLINK(1)", "@SUM(1)", "+1+cmd", "-2+3"
HOPS = ({"a": A, "b": B}, {"a": B, "b": C})
INSTANCES = {
    "rcpsp": {
        "resources": [{"name": A, "capacity": 2}],
        "activities": [{"name": name, "duration": 2, "demand": {A: 1}} for name in (A, B, C, D)],
    },
    "gossip_rates": {"topology": {"kind": "graph", "nodes": [A, B, C], "edges": list(HOPS)}},
    "flow_splitting": {
        "topology": {
            "kind": "leaf_spine",
            "leaves": [B, C],
            "spines": [D],
            "hosts": {B: [A], C: ["=h"]},
            "link_rate": "1 GB/s",
        },
        "workload": {"flows": [{"name": D, "from": A, "to": "=h", "size": "1 GB"}]},
    },
    "entanglement_scheduling": {
        "topology": {
            "kind": "graph",
            "nodes": [{"name": name} for name in (A, B, C)],
            "links": [{**hop, "length": "5 km"} for hop in HOPS],
        },
        "workload": {
            "kind": "demands",
            "demands": [{"name": D, "from": A, "to": B, "min_fidelity": 0.6, "rate": "6.25 Hz"}],
        },
    },
}


@repeated("problem", INSTANCES, quick=["rcpsp"], in_ci=ALL)
def test_names_are_escaped_against_formula_injection_and_round_trip(problem, tmp_path):
    data = {"problem": problem, "schema_version": 1, "name": "p", **INSTANCES[problem]}
    result = pl.solve(data)
    tables = [kind for kind in formats() if kind.writes and ".csv" in kind.suffixes]
    written = [kind.name for kind in tables if kind.serves(problem)]
    assert written
    for name in written:
        pl.export(result, name, tmp_path / "table.csv")
        with (tmp_path / "table.csv").open(encoding="utf-8", newline="") as file:
            cells = [cell for row in csv.reader(file) for cell in row]
        risky = [cell for cell in cells if re.match(r"[=+\-@]", cell)]
        assert all(re.fullmatch(r"-?\d+(\.\d+)?(e[+-]?\d+)?", cell) for cell in risky), name
        assert {A, B, D} & set(map(from_text_cell, cells)), name


def test_a_refused_table_leaves_no_file(tmp_path):
    """A result without a plan is refused before anything is written."""
    data = {"problem": "rcpsp", "schema_version": 1, "name": "p", **INSTANCES["rcpsp"]}
    data["activities"] = [{"name": "a", "duration": 2, "demand": {A: 3}}]
    with pytest.raises(pl.CapabilityError):
        pl.export(pl.solve(data), "gantt-csv", tmp_path / "table.csv")
    assert not list(tmp_path.iterdir())
