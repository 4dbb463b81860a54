"""Alternative spellings of keys and enumerated values."""

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from planner.loading import load_instance, replace, validate
from planner.models.base.errors import Finding

Refused = Callable[..., list[Finding]]
Write = Callable[..., Path]

OURS = """
colour: green
cargo: {kind: bag, labels: [a, B]}
van:
  speed: 5 MB/s
  visits: [{at: x, load: 1 MB}, {at: Y, load: 2 MB}]
  seats: {Front-Left: [1]}
"""
THEIRS = """
Colour: GREEN
CARGO: {Kind: Bag, labels: [a, B]}
van:
  SPEED: 5 MB/s
  Visits: [{At: x, load: 1 MB}, {at: Y, " Load": 2 MB}]
  seats: {Front-Left: [1]}
"""


def test_other_spellings_give_the_same_instance_and_a_note(
    write: Write, caplog: pytest.LogCaptureFixture
) -> None:
    ours = load_instance(write(OURS))
    assert ours.origin.notes == ()
    assert not caplog.records
    with caplog.at_level(logging.WARNING):
        theirs = load_instance(write(THEIRS))
    assert theirs.data() == ours.data()
    assert theirs.sha256() == ours.sha256()
    (note,) = theirs.origin.notes
    assert "Read `Colour` as `colour`, `CARGO` as `cargo`" in note
    assert "`GREEN` as `green`" in note
    assert [record.getMessage() for record in caplog.records] == [note]
    assert replace(theirs, "limit", 2).origin.notes == (note,)


@pytest.mark.parametrize(
    "head",
    ["Problem: Depot\nSchema-Version: 3\nNAME: a\n", "problem: DEPOT\nschemaVersion: 3\nname: a\n"],
)
def test_header_keys_accept_other_spellings(head: str, write: Write) -> None:
    assert load_instance(write(head, head=False)).data() == load_instance(write("")).data()


def test_endpoints_accept_common_column_names() -> None:
    """`src` and `dst` of a flow are `from` and `to`; `source` of an edge is its `a`."""
    head = {"schema_version": 1, "name": "x"}
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 1, "hosts_per_leaf": 1}
    flow = {"src": "host0", "dst": "host1", "size": "1 MB"}
    edge = {"source": "x", "target": "y"}
    flows: Any = validate(
        {
            "problem": "flow_splitting",
            **head,
            "topology": {**fabric, "link_rate": "1 Gbit/s"},
            "workload": {"flows": [flow]},
        }
    )
    network: Any = validate(
        {
            "problem": "gossip_rates",
            **head,
            "topology": {"kind": "graph", "nodes": ["x", "y"], "edges": [edge]},
        }
    )
    assert (flows.workload.flows[0].source, flows.workload.flows[0].target) == ("host0", "host1")
    assert (network.topology.edges[0].a, network.topology.edges[0].b) == ("x", "y")
    assert flows.origin.notes == ("Read `src` as `from`, `dst` as `to`.",)


def test_python_data_and_overrides_accept_other_spellings(write: Write) -> None:
    data: dict[str, Any] = {"problem": "depot", "schema-version": 3, "name": "a", "Limit": 7}
    assert validate(data).data()["limit"] == 7
    instance = load_instance(write("Van: {Places: 3}\n"), overrides=["van.places=4"])
    assert instance.data()["van"] == {"places": 4}


def test_two_spellings_of_one_key_are_an_error(write: Write, refused: Refused) -> None:
    found = refused(write("limit: 5\nLimit: 6\nVan: {Speed: 1 MB/s, SPEED: 2 MB/s}\n"))
    assert [(one.code, one.path, one.line, one.column) for one in found] == [
        ("duplicate-key", "Limit", 5, 1),
        ("duplicate-key", "van.SPEED", 6, 22),
    ]


def test_an_error_below_a_respelt_key_keeps_its_location(write: Write, refused: Refused) -> None:
    found = refused(write("Van:\n  Visits:\n    - {At: x, Load: -5 MB}\n"))
    assert [(one.path, one.line, one.column) for one in found] == [("van.visits[0].load", 6, 21)]


def test_a_misspelt_key_or_choice_is_refused(write: Write, refused: Refused) -> None:
    found = refused(write("colours: red\nlimt: 5\ncolour: greenish\n"))
    assert [one.code for one in found] == ["unknown-key", "unknown-key", "not-one-of"]
