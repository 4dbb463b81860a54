"""An edit of a formulation takes effect, and a variable of another formulation is refused."""

import copy
import operator

import pytest
from small_instances import small_file

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.solvers.engines.pulp_model import Problem, pulp
from tests.engines.test_pulp_model import FLOWS, cover

EDITS = {
    "addInPlace": lambda objective, x: objective.addInPlace(4 * x),
    "subInPlace": lambda objective, x: objective.subInPlace([-3 * x, -x]),
    "+=": lambda objective, x: operator.iadd(objective, 4 * x),
    "-=": lambda objective, x: operator.isub(objective, -4 * x),
    "addterm": lambda objective, x: objective.addterm(x, 4),
    "item": lambda objective, x: operator.setitem(objective, x, 5),
}
MIXES = {
    "sum": operator.add,
    "difference": lambda own, other: 2 * own - other,
    "expressions": lambda own, other: 2 * own + 2 * other,
    "inequality": operator.le,
    "equation": operator.eq,
    "lpSum": lambda own, other: pulp.lpSum([own, other]),
    "addterm": lambda own, other: (2 * own).addterm(other, 1),
    "item": lambda own, other: operator.setitem(2 * own, other, 1),
    "from_list": lambda own, other: pulp.LpAffineExpression.from_list([(own, 1), (other, 1)]),
    "from_dict": lambda own, other: pulp.LpAffineExpression.from_dict({own: 1, other: 1}),
}


def terms_of(expression):
    return {variable.name: coefficient for variable, coefficient in expression.items()}


def test_an_edit_of_a_copied_objective_leaves_the_problem_alone():
    problem, x, _ = cover()
    copied = copy.copy(problem.objective)
    copied += 4 * x
    assert terms_of(problem.objective) == {"x": 1, "y": 2}


@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_of_the_objective_reaches_the_problem(edit):
    problem, x, _ = cover()
    objective = problem.objective
    EDITS[edit](objective, x)
    assert terms_of(problem.objective) == terms_of(objective) == {"x": 5, "y": 2}


def test_edits_through_several_references_all_count():
    problem, x, y = cover()
    first, second = problem.objective, problem.objective
    first += x
    problem.objective += y
    second.constant = 7
    first[y] = 10
    assert terms_of(problem.objective) == {"x": 2, "y": 10}
    assert problem.objective.constant == 7


def test_arithmetic_on_the_objective_leaves_it_alone():
    problem, x, y = cover()
    assert terms_of(problem.objective + x - y) == {"x": 2, "y": 1}
    assert terms_of(problem.objective) == {"x": 1, "y": 2}


def test_a_replaced_objective_is_an_ordinary_expression():
    problem, x, y = cover()
    earlier = problem.objective
    problem.setObjective(y)
    earlier += x
    assert terms_of(earlier) == {"x": 2, "y": 2}
    assert terms_of(problem.objective) == {"y": 1}


def test_an_objective_that_was_read_before_an_edit_can_be_restored():
    problem, x, _ = cover()
    earlier = problem.objective
    problem.objective += x
    problem.setObjective(earlier)
    assert terms_of(problem.objective) == {"x": 1, "y": 2}


def test_the_plan_follows_an_edited_objective():
    formulation = pl.formulate(FLOWS)
    formulation.model.objective.addterm(formulation.variables["share"]["flow0", "a", "b"], 100)
    assert formulation.solve().value == pytest.approx(0.6)  # With the detour, it is 0.3.


@pytest.mark.parametrize("mix", MIXES)
def test_an_expression_cannot_mix_two_problems(mix):
    (_, own, _), (_, _, other) = cover(), cover()
    with pytest.raises(CapabilityError, match="another formulation"):
        MIXES[mix](own, other)


def test_an_objective_cannot_be_that_of_another_problem():
    problem, other = Problem("constant"), cover()[1]
    problem.add_variable("own")
    problem.setObjective(0)
    with pytest.raises(CapabilityError, match="another formulation"):
        problem.setObjective(other)
    with pytest.raises(CapabilityError, match="another formulation"):
        problem.objective.addterm(other, 1)
    assert terms_of(problem.objective) == {}


@pytest.mark.parametrize(
    ("problem", "library"),
    [
        ("flow_splitting", "pulp"),
        pytest.param("rcpsp", "cpsat", marks=pytest.mark.exhaustive),
        pytest.param("gossip_rates", "cvxpy", marks=pytest.mark.exhaustive),
    ],
)
def test_a_row_of_an_earlier_formulation_is_refused(problem, library):
    earlier, formulation = (pl.formulate(small_file(problem)) for _ in range(2))
    assert formulation.library == library

    def row_of(source):
        family = next(iter(source.variables.values()))
        variable = next(iter(family.values())) if hasattr(family, "values") else family
        return variable <= 1000

    formulation.add([row_of(formulation), row_of(formulation)], "own")
    with pytest.raises(CapabilityError, match="another formulation"):
        formulation.add(row_of(earlier), "stale")
    assert (len(formulation.constraints["own"]), len(formulation.constraints["stale"])) == (2, 0)
