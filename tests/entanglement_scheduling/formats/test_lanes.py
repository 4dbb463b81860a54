"""Lanes in exports, tables and plots, and timetables that can be executed from the file alone."""

import copy
import csv
import json
from collections import defaultdict

import pytest
from quantum_simulator.timetables import replay
from repeats import ALL, repeated

import planner as pl
from planner.pictures.entanglement_scheduling import pictures

pytestmark = pytest.mark.usefixtures("in_process")


def instance(topology, hardware, *demands, distillation="bbpssw", **limits):
    return {
        "problem": "entanglement_scheduling", "schema_version": 1, "name": "lanes",
        "topology": topology, "hardware": {"communication_time": "1 s"} | hardware,
        "protocols": {"fidelity": "decohered", "distillation": [distillation]}, "limits": limits,
        "workload": {"kind": "demands", "demands": [
            {"name": f"d{place}", "from": "0"} | each for place, each in enumerate(demands)]},
    }  # fmt: skip


def links(fidelity, hertz, success):
    return {
        "link_success": success,
        "capabilities": [{"fidelity": fidelity, "rate": f"{hertz} Hz"}],
    }


def routers(qubits, link_success, swap_success, **demand):
    """Return three routers in a row without storage qubits."""
    topology = {"kind": "line", "size": 3, "communication_qubits": qubits, "storage_qubits": 0}
    hardware = links(0.95, 99.2542, link_success) | {"swap_success": swap_success}
    return instance(topology, hardware, {"to": "2", "min_fidelity": 0.8, "rate": "40 Hz"} | demand)


def repeater(link_success):
    demand = {"to": "1", "min_fidelity": 0.7, "rate": "10 Hz"}
    return instance({"kind": "star"}, links(0.95, 400, link_success), demand)


def one_link(scheme):
    hardware = links(0.9, 400, 0.999) | {"storage_time": "10 s", "communication_time": "10 s"}
    demand = {"to": "1", "min_fidelity": 0.93, "rate": "2 Hz"}
    data = instance({"kind": "line", "size": 2}, hardware, demand, distillation=scheme)
    data["protocols"]["schemes"] = ["pareto"]
    return data


def exported(result, name, path):
    pl.export(result, name, path)
    if path.suffix == ".json":
        return json.loads(path.read_text())
    return list(csv.DictReader(path.read_text().splitlines()))


@pytest.fixture(scope="module")
def two_lanes():
    """Return a result whose two lanes each distil one link and swap."""
    result = pl.solve(routers(6, 0.99, 1, rate="20 Hz", window="10 s"))
    assert result.metrics["lanes"] == [2]
    return result


@pytest.fixture
def timetable(two_lanes, tmp_path):
    return exported(two_lanes, "node-timetable", tmp_path / "t.json")


@repeated(
    ("data", "lanes", "rate", "fidelity", "schemes"),
    [
        (repeater(0.999), 1, None, 0.824, set()),
        (repeater(0.98), 1, None, 0.859, set()),
        (routers(2, 0.85, 0.5, rate="10 Hz"), 1, 12.4, 0.858, set()),
        (routers(20, 0.99, 1), 4, 42.6, 0.807, {"bbpssw"}),
        (routers(24, 0.99, 0.5, window="10 s", confidence=0.99), 8, 48.7, 0.807, {"bbpssw"}),
        (one_link("bbpssw"), 1, None, 0.932, {"bbpssw"}),
        (one_link("dejmps"), 1, None, 0.953, {"dejmps"}),
    ],
    quick=1,
    in_ci=ALL,
)
def test_replay_gives_the_planned_rate_and_fidelity(data, lanes, rate, fidelity, schemes, tmp_path):
    result = pl.solve(data, "windows")
    timetable = exported(result, "node-timetable", tmp_path / "t.json")
    outcome = replay(timetable, pl.load(result.instance))["d0"]
    assert timetable["demands"]["d0"]["lanes"] == lanes
    assert {row["scheme"] for row in timetable["operations"]} - {None} == schemes
    assert outcome.fidelities.mean() == pytest.approx(fidelity, abs=1e-3)
    expected = rate or result.metrics["goodput"]
    assert outcome.attempt_rate * outcome.success == pytest.approx(expected, rel=0.03)


@pytest.mark.exhaustive
def test_lanes_of_a_repetition_have_consecutive_numbers(tmp_path):
    """Both exports number lane l of repetition k as 2 k + l, with the same qubits."""
    data = routers(6, 0.99, 1, rate="20 Hz")
    data["workload"]["demands"].append(
        {"from": "0", "to": "1", "min_fidelity": 0.7, "rate": "1 Hz"}
    )
    data["limits"]["periods"] = [8, 24]
    result = pl.solve(data, "windows")
    starts, operated, held = defaultdict(set), defaultdict(set), defaultdict(set)
    for row in exported(result, "node-timetable", tmp_path / "t.json")["operations"]:
        if row["demand"] == "d0":
            starts[row["repetition"]].add(row["start"] - row["offset"])
            operated[row["repetition"]].update(row["qubits"])
    assert starts == {2 * k + lane: {result.plan.start[k]} for k in range(3) for lane in range(2)}
    for row in exported(result, "gantt-csv", tmp_path / "g.csv"):
        if row["demand"] == "d0":
            assert int(row["lane"]) == int(row["repetition"]) % 2
            held[int(row["repetition"])].add(row["qubit"])
    assert held == operated


@pytest.mark.exhaustive
def test_csv_has_the_rows_of_the_json(two_lanes, timetable, tmp_path):
    table = exported(two_lanes, "node-timetable", tmp_path / "t.csv")
    assert ",".join(table[0]).startswith(
        "node,start_slot,end_slot,start_s,end_s,operation,partner,qubits,demand,repetition,offset,"
        "fidelity,rate_hz,"
    )
    listed = sorted(timetable["operations"], key=lambda row: row["node"])
    for cells, row in zip(table, listed, strict=True):
        assert int(cells["hyperperiod_slots"]) == timetable["hyperperiod_slots"]
        for key, value in row.items():
            text = " ".join(value) if isinstance(value, list) else value
            assert cells.get(key, cells.get(f"{key}_slot")) == ("" if text is None else str(text))


def first(timetable, operation, repetition=0):
    rows = (row for row in timetable["operations"] if row["repetition"] == repetition)
    return next(row for row in rows if row["operation"] == operation)


def keep_the_other_qubit(timetable):
    row = first(timetable, "distil")
    row["kept"], row["measured"] = row["measured"], row["kept"]


def swap_in_the_other_lane(timetable):
    first(timetable, "swap")["qubits"] = first(timetable, "swap", 1)["qubits"]


def run_a_lane_twice(timetable):
    rows = timetable["operations"]
    rows += [row | {"repetition": 2} for row in copy.deepcopy(rows) if row["repetition"] == 0]


@pytest.mark.exhaustive
@pytest.mark.parametrize("spoil", [keep_the_other_qubit, swap_in_the_other_lane, run_a_lane_twice])
def test_replaying_a_timetable_with_wrong_qubits_fails(two_lanes, timetable, spoil):
    assert replay(timetable, pl.load(two_lanes.instance), runs=10)
    spoil(timetable)
    with pytest.raises(AssertionError):
        replay(timetable, pl.load(two_lanes.instance), runs=10)


def test_delivery_follows_a_row_around_the_cycle(two_lanes, tmp_path):
    """Seven slots from slot 5 of a cycle of 8: the swap runs in slot 3 of the next cycle."""
    data = copy.deepcopy(two_lanes.instance.data)
    data["limits"]["wrap"] = True
    result = pl.evaluate(data, two_lanes.plan.model_dump() | {"start": [5]})
    timetable = exported(result, "node-timetable", tmp_path / "t.json")
    times = {(r["operation"], r["start"], r["end"], r["delivery"]) for r in timetable["operations"]}
    before = {("link", 5, 10, 12), ("link", 6, 11, 12)}
    assert times == before | {("distil", 2, 3, 4), ("swap", 3, 4, 4)}
    assert replay(timetable, pl.load(two_lanes.instance), runs=10)["d0"].deliveries == [4, 4]


def test_a_preempted_plan_holds_the_qubits_of_each_lane(two_lanes, tmp_path):
    """A pause of one slot before the swap delays the delivery from slot 7 to 8."""
    pieces = {"row": [0, 0], "repetition": [0, 0], "begin": [0, 6], "end": [6, 7], "start": [0, 7]}
    data = copy.deepcopy(two_lanes.instance.data)
    data["workload"]["demands"][0]["min_fidelity"] = 0.7
    result = pl.evaluate(data, two_lanes.plan.model_dump() | pieces | {"kind": "preempted"})
    rows = exported(result, "node-timetable", tmp_path / "t.json")["operations"]
    assert {(row["operation"], row["delivery"]) for row in rows} == {("hold", 8)}
    assert sorted(row["repetition"] for row in rows) == [0] * 6 + [1] * 6
    assert len({row["qubits"][0] for row in rows}) == 12


def test_tables_give_lanes_and_confidence(two_lanes, schedule, tmp_path):
    (row,) = exported(two_lanes, "qos-csv", tmp_path / "q.csv")
    assert (row["lanes"], row["repetitions"], row["scheduled_rate"]) == ("2", "1", "25.0")
    assert [float(row["confidence"])] == two_lanes.metrics["confidence"]
    # One attempt succeeds with probability 0.85, one of two with 0.98.
    assert row["repetitions_for_90_percent"] == "1"
    (row,) = exported(two_lanes, "table", tmp_path / "p.csv")
    assert row["lanes"] == "2"
    assert [float(row["after waiting"])] == two_lanes.metrics["fidelity_decohered"]
    assert "lanes" not in exported(schedule, "table", tmp_path / "s.csv")[0]


def test_plots_distinguish_the_attempt_rate_from_the_delivery_rate(two_lanes):
    bars, demands, _ = pictures(two_lanes)
    assert {each.get_text() for each in bars.figure.axes[0].texts} == {"d0, lane 0", "d0, lane 1"}
    assert "25 attempts/s" in demands.caption
    assert "21.32 pairs/s are delivered" in demands.caption
    assert demands.table[0]["demand"] == "d0 (2 lanes)"
