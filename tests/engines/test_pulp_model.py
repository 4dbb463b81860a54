"""Our PuLP problems: equations between variables, subproblems, and the import in a worker."""

import subprocess
import sys
from fractions import Fraction

import numpy as np
import pytest

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Status
from planner.solvers.engines.pulp_arrays import columns_of
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.engines.pulp_model import Problem, pulp, substituted

FLOWS = {
    "problem": "flow_splitting",
    "topology": {
        "nodes": ["a", "b", "c"],
        "edges": [{"from": a, "to": b, "rate": "100 Gbit/s"} for a, b in ("ab", "bc", "ac")],
    },
    "workload": {"demands": [{"from": "a", "to": "c", "rate": "60 Gbit/s"}]},
}


def cover():
    """Return: the least x + 2 y with x + y >= 4, both from 0 to 3."""
    problem = Problem("cover")
    y, x = problem.add_variable("y", 0, 3), problem.add_variable("x", 0, 3)
    problem += x + 2 * y
    problem += x + y >= 4
    return problem, x, y


def test_an_equation_of_two_variables_is_a_constraint():
    problem, x, y = cover()
    problem += x == y
    assert solve_pulp(problem, run=Run()).objective == pytest.approx(6)


def test_a_variable_can_equal_a_numpy_integer():
    problem, x, _ = cover()
    problem += x == np.int64(1)
    assert solve_pulp(problem, run=Run()).objective == pytest.approx(7)


@pytest.mark.parametrize("number", [np.int64, np.uint8, np.float32, Fraction])
def test_an_expression_takes_any_kind_of_number(number):
    problem, x, y = cover()
    problem += x + number(1) <= number(3)
    problem += number(5) == pulp.lpSum([x, y])
    assert solve_pulp(problem, run=Run()).objective == pytest.approx(8)


def test_an_entry_of_a_numpy_mask_is_a_constant():
    problem, x, _ = cover()
    is_allowed = np.array([True, False])
    problem += x <= is_allowed[0]
    assert solve_pulp(problem, run=Run()).objective == pytest.approx(7)


def test_an_equation_of_variables_from_a_batch_is_a_constraint():
    problem, x, y = cover()
    first, second = problem.add_variable_dicts("own", range(2), 0, 3).values()
    for row in (first == x, second == y, first == second):
        problem += row
    assert solve_pulp(problem, run=Run()).objective == pytest.approx(6)


def test_variables_are_still_found_in_expressions_and_dicts():
    problem, x, y = cover()
    assert x in 2 * x
    assert y not in 2 * x
    assert [{x: 1, y: 2}[variable] for variable in problem.variables()] == [2, 1]


def test_a_variable_keeps_its_problem_alive():
    assert cover()[1].name == "x"


def test_the_columns_are_the_used_variables_by_name():
    problem, _, _ = cover()
    problem.add_variable("unused", cat="Integer")
    assert [variable.name for variable in columns_of(problem)] == ["x", "y"]


def test_a_subproblem_stores_its_solution_in_the_original():
    problem, x, y = cover()
    assert solve_pulp(substituted(problem, [(y, 2.5)]), run=Run()).objective == pytest.approx(6.5)
    assert (x.varValue, y.varValue) == pytest.approx((1.5, 2.5))
    assert solve_pulp(substituted(problem, [(y, 4)]), run=Run()).status is Status.INFEASIBLE


def test_a_worker_imports_pulp_without_the_libraries_of_its_solver_classes():
    code = (
        "import sys; from planner.solvers.engines import cp_model; cp_model.owns_process = True\n"
        "import planner.solvers.engines.pulp_model\n"
        "assert not {'clarabel', 'orloge', 'ortools', 'pandas'} & set(sys.modules)\n"
        "cp_model.load_cp_model().CpModel()"
    )
    subprocess.run([sys.executable, "-c", code], check=True)


@pytest.mark.parametrize("label", ["(spare)", "_", "备用"])
def test_a_label_may_begin_with_any_character(label):
    formulation = pl.formulate(FLOWS)
    formulation.add(formulation.variables["utilisation"]["a", "c"] <= 0.2, label)
    assert formulation.solve().value == pytest.approx(0.4)
    assert label in set(formulation.shadow_prices().constraint)


def test_a_copy_of_the_model_is_refused_because_it_has_other_variables():
    formulation = pl.formulate(FLOWS)
    formulation.model = formulation.model.copy()
    with pytest.raises(CapabilityError, match="`model` was replaced"):
        formulation.solve()


def test_a_sum_can_equal_a_numpy_integer():
    formulation = pl.formulate(FLOWS)
    share = formulation.variables["share"]
    formulation.add(share["flow0", "a", "b"] + share["flow0", "b", "c"] == np.int64(0))
    assert formulation.solve().value == pytest.approx(0.6)
