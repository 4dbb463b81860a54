"""Every formulation, solved by a solver alone, has the planner's optimum and gives a valid plan."""

import highspy
import pytest
from small_instances import small_file
from suite import PROBLEMS, random_instance

import planner as pl
from planner.catalog import get
from planner.solvers.contract import Run
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.engines.pulp_engine import solve_pulp

KINDS = [(problem, kind) for problem in PROBLEMS for kind in problem.formulations]
kinds = pytest.mark.parametrize(
    ("problem", "kind"), KINDS, ids=[f"{problem.name}-{kind}" for problem, kind in KINDS]
)
TEMPLATE_CHANGES = {
    # One layer each: a solver alone needs too long to prove the optimum of all layers together.
    "expert_placement": {"model.layers": 1, "workload.loads": [[61, 8, 35, 17, 44, 23, 12, 50]]},
    "operator_sharding": {"model": {"base": "llama-3-8b", "layers": 1}},
}
GAP = 1e-4
"""HiGHS's default relative gap."""


def solved_from_file(result: pl.Result, format: str, folder) -> tuple[float, dict] | None:
    """Return objective and values by HiGHS with its default tolerances; `None` if infeasible."""
    (path,) = pl.export(result, format, folder / f"model.{format}")
    highs = highspy.Highs()
    highs.silent()
    assert highs.readModel(str(path)) != highspy.HighsStatus.kError
    highs.run()
    if highs.getModelStatus() == highspy.HighsModelStatus.kInfeasible:
        return None
    assert highs.getModelStatus() == highspy.HighsModelStatus.kOptimal
    names, values = highs.getLp().col_names_, highs.getSolution().col_value
    return highs.getObjectiveValue(), dict(zip(names, values, strict=True))


def solutions(formulation: pl.Formulation, result: pl.Result, folder) -> list:
    """Return the objective in the result's unit and the solution, by each way to solve it."""
    if formulation.library == "pulp" and "linear" not in get(result.problem).formulations:
        found = solve_pulp(formulation.model, run=Run())
        return [(found.objective * formulation.scale, None) if found.has_solution else None]
    if formulation.library == "pulp":
        return [solved_from_file(result, format, folder) for format in ("mps", "lp")]
    if formulation.library == "cvxpy":
        return [(formulation.model.solve("CLARABEL") * formulation.scale, None)]
    solver = load_cp_model().CpSolver()
    solver.parameters.num_workers = 8
    status = solver.status_name(solver.solve(formulation.model))
    assert status in ("OPTIMAL", "INFEASIBLE")
    return [(solver.objective_value * formulation.scale, solver) if status == "OPTIMAL" else None]


def check(instance: pl.Instance, formulation: pl.Formulation, folder) -> None:
    result, accuracy = pl.solve(instance), formulation.accuracy
    for found in solutions(formulation, result, folder):
        if found is None:
            assert result.status == "infeasible" or accuracy == "restriction"
            continue
        value, solution = found
        evaluated = pl.evaluate(instance, formulation.plan(solution))
        objective = evaluated.objective
        assert (formulation.objective, formulation.unit) == (objective.name, objective.unit)
        assert not evaluated.violations or accuracy == "relaxation"
        assert value == pytest.approx(evaluated.value, rel=GAP, abs=1e-9)
        if result.plan is None:
            assert accuracy == "relaxation"
            continue
        excess = (value - result.value) * (1 if objective.sense == "min" else -1)
        allowed = GAP * abs(value) + 1e-9
        assert excess <= allowed or accuracy == "restriction"
        assert excess >= -allowed or accuracy == "relaxation" or result.status != "optimal"


def check_samples(problem: pl.Problem, kind: str, count: int, folder) -> None:
    for seed in range(100 * count):
        instance = random_instance(problem, seed)
        if kind == "reservations":
            instance = pl.replace(instance, "mode", "auto")
        try:
            formulation = pl.formulate(instance, kind)
        except pl.CapabilityError:
            continue
        check(instance, formulation, folder)
        if not (count := count - 1):
            return
    pytest.fail("too few samples have this formulation")


@kinds
def test_a_formulation_agrees_with_solve_on_one_random_instance(problem, kind, tmp_path):
    check_samples(problem, kind, 1, tmp_path)


@pytest.mark.slow
@kinds
def test_a_formulation_agrees_with_solve_on_twenty_random_instances(problem, kind, tmp_path):
    check_samples(problem, kind, 20, tmp_path)


@pytest.mark.slow
@kinds
def test_a_formulation_agrees_with_solve_on_the_template(problem, kind, tmp_path):
    changes = TEMPLATE_CHANGES.get(problem.name, {})
    instance = pl.load(small_file(problem.name), overrides=changes)
    if kind == "reservations":  # The small file limits jitter, which only a timetable can.
        changes = {"mode": kind, "topology.communication_qubits": 4}
        instance = pl.load(problem.template(), overrides=changes)
    check(instance, pl.formulate(instance, kind), tmp_path)
