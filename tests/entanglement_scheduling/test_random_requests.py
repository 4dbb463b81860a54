"""Memories for random requests, against closed forms, brute force and a simulation."""

import itertools
import math
import random

import networkx as nx
import numpy as np
import pytest
from random_requests import requests, simulate
from repeats import ALL, repeated

import planner as pl
from planner.api.answer import answer_of
from planner.models.entanglement_scheduling.costs.loss_network import kaufman_roberts
from planner.models.entanglement_scheduling.plan import AllocationPlan
from planner.pictures import pictures_of

LINE = ["ab", "bc"]
ACROSS = {"from": "a", "to": "c", "size": 3}
RING = [(f"r{i}", f"r{(i + 1) % 7}", 10 + 1.3**i) for i in range(7)] + [("r0", "x", 3)]
TREE = [(f"r{i}", f"r{(i - 1) // 3}", 5) for i in range(1, 11)]


def test_the_recursion_equals_the_product_form():
    need, erlangs = np.array([[1, 2], [2, 4]]), np.array([[0.7, 1.1], [0.4, 0.9]])
    weight = np.zeros(100)
    for counts in itertools.product(range(10), range(5), range(5), range(3)):
        terms = (a**k / math.factorial(k) for a, k in zip(erlangs.flat, counts, strict=True))
        weight[need.ravel() @ counts] += math.prod(terms)
    memories, below = np.array([5, 9, 7]), weight.cumsum()
    found = kaufman_roberts(np.tile(erlangs, (1, 3, 1, 1)), need, memories[None])[0]
    assert np.exp(found) == pytest.approx(np.array([below[c - need] / below[c] for c in memories]))


@pytest.mark.exhaustive
@pytest.mark.parametrize(("servers", "erlangs"), [(4, 3), (900, 1000)])
def test_one_bottleneck_follows_erlang_b_without_overflow(servers, erlangs):
    blocking = 1.0
    for k in range(1, servers + 1):
        blocking = erlangs * blocking / (k + erlangs * blocking)
    caller = ACROSS | {"size": 1, "arrival_rate": "1 Hz", "duration": f"{erlangs} s"}
    memories = {"a": 5000, "b": 2 * servers, "c": 5000}
    result = pl.solve(requests(LINE, caller, communication_qubits=memories))
    assert result.value == pytest.approx(3600 * (1 - blocking))
    assert result.to_frame().iloc[:, 2].tolist() == pytest.approx([0, blocking, 0], abs=5e-4)


def test_each_refused_request_adds_one_retry_delay_to_the_cycle_time():
    # Only size 1 fits, so a grant takes four tries; a lone caller does not compete with itself.
    caller = {"from": "a", "to": "b", "size": [1, 4], "duration": "5 s", "retry": "2 s"}
    assert pl.solve(requests(LINE, caller)).value == pytest.approx(3600 / (1.45 + 5 + 6))


@repeated(
    ("links", "size", "budget", "rate"),
    [(RING, (3, 9), 150, None), (TREE, (1, 4), 120, None), (TREE, (1, 4), 200, 0.1)],
    quick=1,
    in_ci=ALL,
)
def test_a_simulation_confirms_the_prediction_and_the_gain(links, size, budget, rate):
    data = requests(
        links, {"size": size, "arrival_rate": rate and f"{rate} Hz"}, qubit_budget=budget
    )
    granted = []
    for method in ("auto", "even"):
        result = pl.solve(data, method=method)
        memories = zip(result.plan.routers, result.plan.memories.tolist(), strict=True)
        granted.append(simulate(links, memories, size, 2, rate))
        assert result.value == pytest.approx(granted[-1], rel=0.08)
    assert granted[0] > 1.05 * granted[1]


@pytest.mark.exhaustive
def test_two_callers_get_more_grants_than_predicted_as_the_guide_says():
    links, size = [("a", "b", 5)], (1, 1)
    predicted = pl.solve(requests(links, {"size": size}, qubit_budget=2)).value
    granted = simulate(links, {"a": 1, "b": 1}, size, hours=6)
    assert round(1 - predicted / granted, 2) == 0.18


@repeated("seed", range(100, 124), quick=[2], in_ci=3)
def test_the_search_is_within_a_hundredth_of_brute_force(seed):
    rng = random.Random(seed)
    links = [(f"r{i}", f"r{rng.randrange(i)}") for i in (1, 2, 3)]
    low, budget = rng.randint(1, 3), rng.randint(15, 24)
    caller = {"size": [low, low + seed % 3], "arrival_rate": rng.choice([None, "0.1 Hz"])}
    data = requests(links, caller, qubit_budget=budget)
    cuts = itertools.combinations(range(1, budget), 3)
    values, feasible = pl.evaluator(data)(np.diff([[0, *cut, budget] for cut in cuts]))
    result = pl.solve(data)
    assert feasible.all()
    assert result.plan.memories.sum() == budget
    assert 0.99 * values.max() <= result.value <= values.max() + 1e-6


def test_a_small_qubit_budget_serves_the_caller_that_fits_and_warns_of_the_other():
    data = requests(LINE, ACROSS | {"size": 9}, ACROSS | {"to": "b", "size": 10}, qubit_budget=21)
    result = pl.solve(data)
    assert result.plan.memories.tolist() == [10, 10, 1]
    assert [each.code for each in result.warnings] == ["requests-never-fit"]
    assert pl.solve(data, method="even").value == 0 < result.value


def test_the_load_of_a_link_sums_the_granted_requests_of_both_directions():
    result = pl.solve(requests(LINE, {"size": 1}, communication_qubits=5))
    # All callers fit at once. Four of the six routes cross each link.
    carried = [grants for *_, grants in result.to_networkx().edges(data="grants")]
    assert carried == pytest.approx([2 * 3600 / 16.45] * 2)
    assert "3 routes on 2 of 2 links" in pictures_of(result)[0].caption


def test_an_oversized_qubit_budget_reports_how_many_qubits_are_needed():
    result = pl.solve(requests(LINE, ACROSS, qubit_budget=40))
    assert result.value == pytest.approx(3600 / 16.45)
    assert result.metrics["allocation"] == [3, 6, 3]
    assert dict(result.to_networkx().nodes("communication_qubits")) == {"a": 10, "b": 20, "c": 10}
    assert "needs only 12 of the 40 qubits" in dict(answer_of(result).metrics)["budget"]


@pytest.mark.parametrize("mode", ["timetable", "reservations"])
def test_spare_qubits_are_allocated_in_proportion_to_use(mode):
    demand = {"from": "a", "to": "c", "rate": "40 Hz", "min_fidelity": 0.7}
    data = requests([*LINE, "cd"], qubit_budget=41, storage_qubits=0) | {
        "mode": mode,
        "hardware": {"capabilities": [{"fidelity": 0.97, "rate": "400 Hz"}]},
        "workload": {"demands": [demand]},
    }
    result = pl.solve(data)
    named = dict(zip(result.metrics["routers"], result.metrics["full_allocation"], strict=True))
    assert named == {"a": 10, "b": 20, "c": 10, "d": 1}
    assert [rate for *_, rate in result.to_networkx().edges(data="admitted_rate")] == [40, 40, 0]
    drawn = next(each for each in pictures_of(result) if each.name == "map").svg()
    assert all(label in drawn for label in ("b: 2", "a-c (40 Hz)", "unused"))
    rows = dict(answer_of(result).metrics)
    assert rows["qubits"] == "1 at a, 2 at b, 1 at c, 1 at d"
    assert "needs only 5 of the 41 qubits" in rows["budget"]
    assert "To use all, put 10 at a, 20 at b" in rows[""]


@pytest.mark.parametrize(
    ("routers", "memories", "code"),
    [
        ("abc", [4, 6, 3], "qubit-budget-exceeded"),
        ("abc", [0, 6, 3], "allocation-mismatch"),
        ("bac", [6, 3, 3], "allocation-mismatch"),
        ("abc", [3, 6], "allocation-mismatch"),
    ],
)
def test_an_invalid_memory_allocation_gives_its_violation_code(routers, memories, code):
    plan = AllocationPlan(routers=tuple(routers), memories=memories)
    found = pl.evaluate(requests(LINE, ACROSS, qubit_budget=12), plan)
    assert [each.code for each in found.violations] == [code]


@pytest.mark.parametrize(
    ("caller", "message"),
    [
        (ACROSS | {"size": [5, 2]}, "range is empty"),
        ({"from": "z"}, "no end node `z`"),
        ({"from": "a", "to": "a"}, "no caller has a destination"),
        ({}, "no route joins `a` to `x`"),
    ],
)
def test_an_invalid_caller_is_refused_with_the_reason(caller, message):
    with pytest.raises(pl.InputError, match=message):
        pl.load(requests([*LINE, "xy"], caller))


@repeated("seed", range(6), quick=1, in_ci=2)
def test_no_single_transfer_improves_the_allocation(seed):
    rng = random.Random(seed)
    links = [(f"r{i}", f"r{rng.randrange(i)}") for i in range(1, 8)]
    data = requests(links, {"size": [1, 3]}, qubit_budget=61)
    result = pl.solve(data)
    moves = [to - source for to, source in itertools.permutations(np.eye(8, dtype=int), 2)]
    values, _ = pl.evaluator(data)(result.plan.memories + moves)
    assert values.max() <= result.value * (1 + 1e-4)


def test_ties_follow_networkx_from_the_lesser_name_as_in_sequence():
    ring = ["ab", "de", "bc", "cd", "ef", "fa"]
    graph = nx.Graph(list(map(tuple, ring)))
    for route in pl.load(requests(ring)).view.traffic.routes:
        assert min(route, route[::-1]) == nx.dijkstra_path(graph, *sorted((route[0], route[-1])))


def test_the_answer_gives_the_share_granted_to_each_entry_of_callers():
    """Each entry has one server at its own link, so Erlang B grants 1 / (1 + erlangs)."""
    callers = [
        {"from": a, "to": b, "size": 1, "arrival_rate": "1 Hz", "duration": duration}
        for a, b, duration in (("a", "b", "1 s"), ("x", "y", "9 s"))
    ]
    memories = {"a": 1, "b": 100, "x": 1, "y": 100}
    result = pl.solve(requests(["ab", "xy"], *callers, communication_qubits=memories))
    assert dict(answer_of(result).metrics)["granted"] == (
        "1,800 of 3,600 requests/h (50.0 %) to `callers[0]`; "
        "360 of 3,600 requests/h (10.0 %) to `callers[1]`"
    )


def test_the_limit_on_memories_is_stated_for_one_router():
    pl.load(requests(LINE, ACROSS, qubit_budget=20_002))  # The other two routers have one each.
    with pytest.raises(pl.InputError, match="20,000 memories that any one can get"):
        pl.load(requests(LINE, ACROSS, qubit_budget=20_003))
