"""Schedules as reservations of SeQUeNCe; `tests/peers` replays them there."""

import json

import pytest

import planner as pl


@pytest.fixture
def exported(schedule, tmp_path):
    """Return a function that exports the schedule with options and reads it back."""

    def export(**options):
        path = tmp_path / "requests.json"
        pl.export(schedule, "sequence", path, options=options)
        return json.loads(path.read_text())

    return export


def test_windows_touch_without_meeting(exported):
    """A window ends a picosecond before its slot does, and requests come in order."""
    data = exported()
    assert all(request["end_ps"] % 10**10 == 10**10 - 1 for request in data["requests"])
    starts = [request["start_ps"] for request in data["requests"]]
    assert starts == sorted(starts)
    assert max(request["issue_ps"] for request in data["requests"]) < starts[0]


def test_a_reservation_per_pair(exported):
    """Two links per repetition of two hops, one per repetition of a hop, in each hyperperiod."""
    assert len(exported()["requests"]) == 2 * 1 + 1 * 2
    assert len(exported(hyperperiods=3)["requests"]) == 3 * 4
    assert len(exported(reserve="protocols")["requests"]) == 1 + 2


def test_memories_are_the_storage_qubits(exported):
    """Where every half is stored, a router has as many memories as storage qubits."""
    assert {node["memo_size"] for node in exported()["topology"]["nodes"]} == {3}


def test_rigid_tasks_have_no_links(rigid, tmp_path):
    """Tasks that name no nodes cannot be reserved, and say so."""
    with pytest.raises(pl.InputError, match="do not specify their link operations"):
        pl.export(rigid, "sequence", tmp_path / "r.json", options={"reserve": "links"})
    with pytest.raises(pl.CapabilityError, match="which nodes it joins"):
        pl.export(rigid, "sequence", tmp_path / "r.json")


def test_windows_that_wrap_around_get_their_memories(tmp_path):
    """Slots 3 to 4 and 0 to 1 of a cycle of four overlap in slot 0: two windows of two memories."""
    task = {"from": "0", "to": "1", "period": 4, "length": 2, "busy": {"0-C0": [[0, 1]]}}
    instance = {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": "wrapped",
        "topology": {"kind": "line", "size": 2, "storage_qubits": 0},
        "workload": {"kind": "tasks", "tasks": [task, task]},
        "limits": {"wrap": True},
    }
    result = pl.evaluate(instance, {"kind": "schedule", "demand": [0, 1], "start": [3, 0]})
    path = tmp_path / "requests.json"
    pl.export(result, "sequence", path)
    assert json.loads(path.read_text())["topology"]["nodes"][0]["memo_size"] == 4
