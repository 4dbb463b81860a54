"""Validation errors, with their codes, locations and suggested fixes."""

import copy

import pytest
from pydantic import ValidationError

from planner.models.entanglement_scheduling.instance import EntanglementScheduling

DEMANDS = {
    "problem": "entanglement_scheduling",
    "schema_version": 1,
    "name": "test",
    "topology": {"kind": "h"},
    "workload": {
        "kind": "demands",
        "demands": [
            {"name": "a", "from": "0", "to": "3", "min_fidelity": 0.6, "rate": "6.25 Hz"},
            {"from": "2", "to": "5", "min_fidelity": 0.6, "rate": "3.125 Hz"},
        ],
    },
}
TASKS = {
    **DEMANDS,
    "workload": {
        "kind": "tasks",
        "tasks": [
            {"period": 8, "length": 4, "busy": {"0-C0": [[0, 2], [2, 4]], "1-S2": [[1, 4]]}},
            {"from": "0", "to": "3", "period": 8, "length": 4, "busy": {}},
        ],
    },
}


def faults(data, path=(), value=None):
    """Return codes and places of the faults after one change."""
    data = copy.deepcopy(data)
    if path:
        part = data
        for key in path[:-1]:
            part = part[key]
        part[path[-1]] = value
    instance = EntanglementScheduling.model_validate(data)
    return [(issue.code, issue.loc) for issue in instance.cross_check()]


def test_valid_instances_have_no_errors():
    assert faults(DEMANDS) == faults(TASKS) == []


FIRST, SECOND = ("workload", "demands", 0), ("workload", "demands", 1)


@pytest.mark.parametrize(
    ("path", "value", "code", "loc"),
    [
        ((*FIRST, "from"), "9", "unknown-node", (*FIRST, "from")),
        ((*FIRST, "to"), "1", "not-end-node", (*FIRST, "to")),
        ((*FIRST, "to"), "0", "self-demand", (*FIRST, "to")),
        ((*FIRST, "rate"), "100.5 Hz", "rate-above-slots", (*FIRST, "rate")),
        ((*FIRST, "rate"), "0.00001 Hz", "period-too-long", (*FIRST, "rate")),
        ((*FIRST, "name"), "demand1", "name-repeated", (*FIRST, "name")),
        ((*SECOND, "rate"), "0.0005 Hz", "hyperperiod-too-long", ("limits", "hyperperiod")),
        (("topology",), {"kind": "h", "size": 3}, "family-size", ("topology", "size")),
    ],
)
def test_an_invalid_demand_or_topology_gives_one_error_at_its_path(path, value, code, loc):
    data = {**DEMANDS, "limits": {"hyperperiod": 2000}}
    assert faults(data, path, value) == [(code, loc)]


TASK = ("workload", "tasks", 0)
OTHER = ("workload", "tasks", 1)


@pytest.mark.parametrize(
    ("path", "value", "code", "loc"),
    [
        ((*TASK, "rate"), "12.6 Hz", "task-rate", (*TASK, "rate")),
        ((*TASK, "busy"), {"0-C1": [[0, 1]]}, "unknown-qubit", (*TASK, "busy", "0-C1")),
        ((*TASK, "busy"), {"8-C0": [[0, 1]]}, "unknown-qubit", (*TASK, "busy", "8-C0")),
        ((*TASK, "busy"), {"0-C0": [[2, 2]]}, "busy-outside", (*TASK, "busy", "0-C0", 0)),
        ((*TASK, "busy"), {"0-C0": [[3, 2]]}, "busy-outside", (*TASK, "busy", "0-C0", 0)),
        ((*TASK, "busy"), {"0-C0": [[-1, 2]]}, "busy-outside", (*TASK, "busy", "0-C0", 0)),
        ((*TASK, "busy"), {"0-C0": [[0, 5]]}, "busy-outside", (*TASK, "busy", "0-C0", 0)),
        ((*TASK, "busy"), {"0-C0": [[1, 3], [0, 2]]}, "busy-overlap", (*TASK, "busy", "0-C0")),
        ((*OTHER, "from"), "4", "not-end-node", (*OTHER, "from")),
        ((*OTHER, "to"), "0", "self-demand", (*OTHER, "to")),
        ((*OTHER, "period"), 999_983, "hyperperiod-too-long", ("limits", "hyperperiod")),
        (("objective",), "goodput", "goodput-of-tasks", ("objective",)),
    ],
)
def test_an_invalid_task_or_objective_gives_one_error_at_its_path(path, value, code, loc):
    assert faults(TASKS, path, value) == [(code, loc)]


SLOW = [{"fidelity": 0.9, "rate": "0.00001 Hz"}]
GRAPH = {
    "kind": "graph",
    "nodes": [{"name": name} for name in "0235"],
    "links": [{"a": a, "b": b} for a, b in ("02", "23", "35")],
}
LOSSY = {"links": "single_click", "single_click": {"loss_db_per_km": 10}}


@pytest.mark.parametrize(
    ("path", "value", "code", "loc"),
    [
        (("hardware",), {"capabilities": SLOW}, "generation-too-long",
         ("hardware", "capabilities", 0)),
        (("hardware",), LOSSY, "generation-too-long", ("topology", "links", 0)),
        (("hardware",), {"swap": "3 h"}, "operation-too-long", ("hardware", "swap")),
        (("hardware",), {"distillation": "1e20 s"}, "operation-too-long",
         ("hardware", "distillation")),
        (("topology", "links", 1, "capabilities"), SLOW, "generation-too-long",
         ("topology", "links", 1, "capabilities", 0)),
    ],
)  # fmt: skip
def test_operations_of_more_than_a_million_slots_are_refused(path, value, code, loc):
    graph = {**GRAPH, "length": "100 km" if value is LOSSY else "5 km"}
    assert faults({**DEMANDS, "topology": graph}, path, value) == [(code, loc)]


def test_the_single_click_model_drops_settings_slower_than_the_longest_period():
    alphas = {"bright": [0.001, 0.5], "detection": 1e-6, "emission": "1 ms"}
    hardware = {"links": "single_click", "single_click": alphas}
    data = {**DEMANDS, "topology": GRAPH, "hardware": hardware}
    instance = EntanglementScheduling.model_validate(data)
    assert list(instance.cross_check()) == []
    (only,) = instance.view.network.settings[0]
    assert only.bright == 0.5


@pytest.mark.parametrize(
    ("path", "value", "code"),
    [
        (("hardware",), {"swap_success": 1e-300}, "greater_than_equal"),
        (("hardware",), {"link_success": 1e-12}, "greater_than_equal"),
        (("hardware",), {"slot": "1e-20 s"}, "greater_than_equal"),
        (("topology", "length"), "1e9 km", "less_than_equal"),
        (("limits",), {"jitter": "often"}, "jitter-value"),
        (("limits",), {"jitter": "-1 ms"}, "jitter-value"),
    ],
)
def test_extreme_values_are_refused(path, value, code):
    with pytest.raises(ValidationError) as raised:
        faults(DEMANDS, path, value)
    assert code in {error["type"] for error in raised.value.errors()}


@pytest.mark.parametrize("weight", [1e308, 1e-320])
def test_weights_are_comparable(weight):
    """A weight beside which others vanish in rounding is refused."""
    assert faults(DEMANDS, (*FIRST, "weight"), weight) == [("weight-range", (*FIRST, "weight"))]


def test_a_duplicate_node_name_gives_no_follow_up_errors():
    nodes = [{"name": "0"}, {"name": "0"}, {"name": "3"}]
    graph = {**GRAPH, "nodes": nodes}
    assert faults({**DEMANDS, "topology": graph}) == [("name-repeated", ("topology", "nodes"))]


def test_a_rate_is_at_most_one_pair_per_period():
    """12.5 Hz are one pair in 8 slots of 10 ms, also where the figure was rounded."""
    assert faults(TASKS, (*TASK, "rate"), "12.500000000001 Hz") == []


def test_a_jitter_limit_of_one_period_is_no_constraint():
    """Starts in adjacent windows are less than a period off, so that any more is no limit."""
    data = {**DEMANDS, "limits": {"jitter": "1e29 s"}}
    view = EntanglementScheduling.model_validate(data).view
    assert {want.jitter for want in view.demands} == {None}


def test_random_demands_need_two_end_nodes_and_an_attainable_load():
    random = {"kind": "random", "load": "5 Hz", "min_fidelity": 0.6}
    data = {**DEMANDS, "workload": random}
    assert faults(data) == []
    lonely = {"kind": "graph", "nodes": [{"name": "a"}, {"name": "b", "end_node": False}]}
    assert faults({**data, "topology": lonely}) == [("end-nodes-few", ("topology",))]
    apart = {"kind": "graph", "nodes": [{"name": "a"}, {"name": "b"}]}
    assert faults({**data, "topology": apart}) == [("load-unreachable", ("workload",))]


def test_the_hyperperiod_error_suggests_shorter_periods():
    data = copy.deepcopy(TASKS)
    data["workload"]["tasks"][0]["period"] = 9
    data["limits"] = {"hyperperiod": 64}
    (issue,) = EntanglementScheduling.model_validate(data).cross_check()
    assert "72 slots" in issue.message
    assert "9 to 8 slots" in issue.fix
    assert "is then 8 slots" in issue.fix
