"""A total of communication qubits: its validation, its allocation, and what is reported."""

import json
from pathlib import Path

import numpy as np
import pytest

import planner as pl
from planner.models.entanglement_scheduling import evaluate
from planner.models.entanglement_scheduling.compiled.network import apportion
from planner.models.entanglement_scheduling.proofs.utilisation import (
    alternatives_of,
    capacity_value,
)
from planner.solvers.contract import Budget, Run
from planner.solvers.entanglement_scheduling.common.utilisation_lp import solve_utilisation_lp
from planner.solvers.entanglement_scheduling.search.timetable import allocation
from planner.solvers.entanglement_scheduling.search.timetable.initial_solution import (
    initial_solution,
)

from .solvers.search.brute_force import line

CHICAGO = Path(__file__).parents[2] / "instances/entanglement_scheduling/chicago.yaml"
# A generation takes one slot and succeeds with 0.63: 150 Hz need three lanes in every slot.
FAST = ("0", "1", "150 Hz")
SLOW = ("1", "2", "50 Hz")


@pytest.fixture(scope="module")
def solved():
    return pl.solve(line([FAST, SLOW], qubit_budget=9))


@pytest.mark.exhaustive
def test_the_allocation_is_the_peak_use(solved):
    """Three qubits each serve only one of the demands; the middle node needs 3 + 1."""
    assert solved.status == "optimal"
    assert solved.metrics["allocation"] == [3, 4, 1]
    assert solved.metrics["utilisation"] == [1.0, 1.0, 1.0]
    assert solved.baselines["even_allocation"].objective.value == 150
    assert "a tie with plain reservations" in solved.headline  # They need 2 + 1 qubits.
    assert pl.verify(solved).ok


def test_the_plan_holds_with_its_allocation_written_back(solved):
    nodes = [{"name": str(v), "communication_qubits": n} for v, n in enumerate([3, 4, 1])]
    links = [{"a": "0", "b": "1"}, {"a": "1", "b": "2"}]
    data = line([FAST, SLOW], qubit_budget=9).data()
    data["topology"] = {"kind": "graph", "nodes": nodes, "links": links, "storage_qubits": 0}
    found = evaluate(pl.load(data), solved.plan)
    assert (found.violations, found.objective.value) == ((), 200)
    assert "allocation" not in found.metrics


def test_a_plan_above_the_budget_is_a_violation(solved):
    """Each node alone could have its qubits: 7 less the two other minimums is 5."""
    (found,) = evaluate(line([FAST, SLOW], qubit_budget=7), solved.plan).violations
    assert (found.code, found.amount) == ("qubit-budget-exceeded", 1)


def test_the_timetable_names_only_allocated_qubits(solved, tmp_path):
    pl.export(solved, "node-timetable", tmp_path / "timetable.json")
    text = json.dumps(json.loads((tmp_path / "timetable.json").read_text()))
    for node, count in enumerate([3, 4, 1]):
        assert f"{node}-C{count - 1}" in text
        assert f"{node}-C{count}" not in text


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"qubit_budget": 5, "communication_qubits": 2}, "add up to 6"),
        ({"qubit_budget": 5, "limits": {"wrap": True}}, "limits.wrap"),
    ],
)
def test_a_budget_that_cannot_be_allocated_is_refused(changes, words):
    with pytest.raises(pl.InputError, match=words):
        line([SLOW], **changes)


def test_rigid_tasks_have_no_budget():
    with pytest.raises(pl.InputError, match="nothing to allocate"):
        pl.load(CHICAGO.with_name("edf_fails.yaml"), overrides={"topology.qubit_budget": 99})


def test_the_even_allocation_keeps_the_minimums():
    assert apportion(np.array([1, 6, 1, 1]), 13, np.ones(4)).tolist() == [3, 6, 2, 2]


def test_spare_qubits_count_once_at_the_largest_dual():
    """Minimums 2 (1 + 5 + 3), four spare qubits at 5, and one storage qubit at 7."""
    view = line([SLOW], qubit_budget=10, communication_qubits=2, storage_qubits=1).view
    assert capacity_value(view, np.array([1.0, 0, 5, 7, 3, 0])).sum() == 18 + 20 + 7


def test_the_bound_is_the_optimum_of_the_lp():
    """A demand holds one qubit at both ends throughout; nodes 0 and 1 can get three each."""
    view = line([("0", "1", "60 Hz")] * 5, qubit_budget=7).view
    assert solve_utilisation_lp(view, alternatives_of(view), (), Run())[0].value == 180


def test_mandatory_demands_share_qubits_in_time():
    """Their peaks add up to 6 + 12 + 6 qubits, but they can take turns on 1 + 2 + 1."""
    demand = {"from": "0", "to": "2", "rate": "3 Hz", "mandatory": True}
    instance = line([demand] * 6, qubit_budget=4, limits={"hyperperiod": 12, "periods": [12] * 6})
    answer = allocation.windows(instance, Run())
    assert evaluate(instance, answer.plan).metrics["allocation"] == [1, 2, 1]
    assert answer.baselines == {}


@pytest.mark.exhaustive
def test_the_even_allocation_keeps_its_own_protocols():
    """With one qubit, the middle node must generate its pairs one after the other."""
    demands = [("0", "2", "5 Hz")]
    alone = allocation.windows(line(demands, storage_qubits=2), Run())
    answer = allocation.windows(line(demands, storage_qubits=2, qubit_budget=4), Run())
    assert answer.baselines["even_allocation"] == alone.objective == 5


def test_the_initial_solution_keeps_the_budget():
    instance, run = line([FAST, SLOW], qubit_budget=7), Run(Budget(time_limit=600))
    initial_solution(instance, run)
    assert evaluate(instance, run.incumbent.plan).violations == ()


@pytest.mark.parametrize("method", pl.methods("entanglement_scheduling"), ids=lambda m: m.name)
def test_every_method_allocates_or_refuses(method):
    instance = line([FAST, SLOW], qubit_budget=7)
    if method.name in ("strict", "windows", "lns"):
        answer = getattr(allocation, method.name)(instance, Run())
        assert evaluate(instance, answer.plan).metrics["allocation"] == [3, 3, 1]
    elif method.name.endswith("reservations"):
        result = pl.solve(instance, method.name, overrides=["mode=reservations"])
        assert 0 < sum(result.metrics["memories"]) <= 7
    else:
        with pytest.raises(pl.CapabilityError, match=r"qubit_budget|kind: requests"):
            pl.solve(instance, method.name)


def test_the_formulation_refuses_a_budget():
    with pytest.raises(pl.CapabilityError, match="qubit_budget"):
        pl.formulate(line([SLOW], qubit_budget=7))


@pytest.mark.exhaustive
def test_a_rejection_is_explained_by_the_allocation():
    result = pl.solve(line([FAST, SLOW], qubit_budget=7))
    (reason,) = (each for each in pl.explain(result).reasons if each.code == "demand-rejected")
    assert reason.constraint == "topology.qubit_budget"
    assert "one more communication qubit at 1" in reason.message


def test_a_mandatory_demand_beyond_the_budget_names_it():
    """Either end could have three qubits, but not both."""
    demand = {"from": "0", "to": "1", "rate": "150 Hz", "mandatory": True}
    result = pl.solve(line([demand], qubit_budget=6))
    assert result.status == "infeasible"
    assert "more qubits in all than `topology.qubit_budget`" in result.why[0].message
