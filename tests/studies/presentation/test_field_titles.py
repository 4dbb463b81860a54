"""A study names fields as they were typed, and fits them into one table."""

import pytest

import planner as pl
from planner.studies.definition.labels import axis_titles, case_name

LINKS = [
    {"a": "lisbon", "b": "madrid", "capacity": "100G"},
    {"a": "madrid", "b": "paris", "capacity": "100G"},
    {"a": "lisbon", "b": "paris", "capacity": "100G"},
]


@pytest.mark.parametrize(
    ("path", "title"),
    [
        ("topology.links[1].capacity", "links[madrid,paris].capacity"),
        ("topology.links[0].capacity", "links[0].capacity"),  # It has a parallel link.
        ("topology.links[*].capacity", "links[*].capacity"),
        ("cluster.pools[0].nics[1].profile", "nics[1].profile"),
        ("activities[0].duration", "activities[0].duration"),  # Its name is a number.
        ("activities[1].duration", "dig.duration"),
        ("activities[2].duration", "activities[training].duration"),
        ("budget.node", "budget.node"),
        ("no. of racks", "no. of racks"),
    ],
)
def test_a_title_identifies_its_field(path, title):
    written = {
        "topology": {"links": [*LINKS, {"a": "madrid", "b": "lisbon"}]},
        "cluster": {"pools": [{"name": "gpus"}]},
        "activities": [{"name": 1}, {"name": "dig"}, {"name": "training"}],
    }
    assert axis_titles([path], written) == {path: title}


@pytest.mark.parametrize(
    ("title", "label", "name"),
    [
        ("spines", "8", "8 spines"),
        ("spare GPUs", "1", "1 spare GPU"),
        ("budget.node", "4", "budget.node = 4"),
        ("limits.extra_slots", "1", "limits.extra_slots = 1"),
        ("limits.moves", "2", "limits.moves = 2"),
    ],
)
def test_only_a_plain_plural_follows_its_count(title, label, name):
    assert case_name({"axis": label}, ["axis"], {"axis": title}) == name


@pytest.mark.exhaustive
def test_three_long_fields_and_the_plan_fit_into_one_table():
    demands = [{"from": source, "to": "paris", "rate": "90G"} for source in ("lisbon", "madrid")]
    wan = {
        "problem": "flow_splitting",
        "topology": {"kind": "graph", "links": LINKS},
        "workload": {"demands": demands},
    }
    axes = {
        "topology.links[1].capacity": ["100G", "400G"],
        "topology.links[2].capacity": ["100G", "400G"],
        "workload.demands[0].rate": ["90G", "300G"],
    }
    run = pl.study(wan, axes=axes).run(1)
    text = str(run)

    (heading,) = (line for line in text.splitlines() if line.startswith("case  "))
    assert "plan" in heading.split()
    assert max(map(len, text.splitlines())) <= 80
    assert "demands[lisbon,paris].rate" in text

    sheet = run.answer.sheet()
    assert "busiest_link" in sheet.names()
    assert "busiest_link" not in sheet.for_people().names()
