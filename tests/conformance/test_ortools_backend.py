"""Every PuLP model solves through OR-Tools, and every core template through it or CVXPY."""

from dataclasses import replace

import numpy as np
import pytest
from suite import PROBLEMS, random_instance

import planner as pl
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_linear
from planner.solvers.engines.ortools_linear import solve_ortools
from planner.solvers.engines.outcome import Status
from planner.solvers.engines.pulp_arrays import to_linear

ORTOOLS = {"backend": "ortools"}
LINEAR = [problem for problem in PROBLEMS if problem.linear in problem.formulations]


def samples(problem):
    for seed in range(2000):
        yield random_instance(problem, seed)
    pytest.fail("too few samples are supported")


def programs(problem):
    for instance in samples(problem):
        if problem.linear == "reservations":
            instance = pl.replace(instance, "mode", "auto")
        try:
            yield to_linear(pl.formulate(instance, problem.linear).model)
        except pl.CapabilityError:
            continue


def slope(program, optimum, row, step):
    """Return the change of HiGHS's optimum per unit of a row's right-hand side."""
    shift = step * (np.arange(len(program.row_lower)) == row)
    moved = replace(
        program, row_lower=program.row_lower + shift, row_upper=program.row_upper + shift
    )
    objective = solve_linear(moved, run=Run()).objective
    return np.inf * step if objective is None else (objective - optimum) / step


@pytest.mark.exhaustive
@pytest.mark.parametrize("problem", LINEAR, ids=lambda problem: problem.name)
@pytest.mark.parametrize("count", [2, pytest.param(20, marks=pytest.mark.slow)])
def test_ortools_and_highs_agree_without_a_start(problem, count):
    for _, program in zip(range(count), programs(problem), strict=False):
        relaxation = replace(program, integral=np.zeros_like(program.integral))
        for each in (program, relaxation):
            highs, ortools = solve_linear(each, run=Run()), solve_ortools(each, run=Run())
            assert ortools.status is highs.status
            if highs.status is not Status.INFEASIBLE:
                assert ortools.objective == pytest.approx(highs.objective, rel=1e-5, abs=1e-9)
        if highs.duals is None:
            continue

        # Dual values may differ only at a kink of the optimum, between its two slopes.
        differing = np.flatnonzero(~np.isclose(ortools.duals, highs.duals, rtol=1e-4, atol=1e-7))
        for row in differing[:5]:
            left, right = (slope(relaxation, highs.objective, row, step) for step in (-0.01, 0.01))
            margin = 1e-4 * (1 + abs(ortools.duals[row]))
            assert left - margin <= ortools.duals[row] <= right + margin


@pytest.mark.slow
@pytest.mark.parametrize(
    ("problem", "options", "solver"),
    [
        ("flow_splitting", ORTOOLS, "PuLP and OR-Tools' SCIP"),
        ("heterogeneous_training", ORTOOLS, "PuLP and OR-Tools' SCIP"),
        ("hierarchical_sharding", ORTOOLS, "PuLP and OR-Tools' SCIP"),
        ("expert_placement", ORTOOLS, "PuLP and OR-Tools' SCIP"),
        ("gossip_rates", {}, "CVXPY and Clarabel"),
        ("entanglement_scheduling", ORTOOLS, "OR-Tools and CP-SAT"),
    ],
)
def test_the_formulation_of_a_template_reaches_the_default_plan(
    problem, options, solver, monkeypatch
):
    # In this process, no search has a clock: each ends at its gap or at its limit on work.
    monkeypatch.setattr("planner.api.anytime.CUTOFF", 1e6)
    monkeypatch.setattr("planner.api.anytime.FURTHER", 1e6)
    monkeypatch.setattr("planner.solvers.by_formulation.DEFAULT_SECONDS", 1e6)
    monkeypatch.setenv("PLANNER_IN_PROCESS", "1")

    result = pl.solve(pl.new(problem), "formulation", options=options)
    assert result.stopped_by is None
    assert solver in {name for _, name in result.provenance.programs}
    assert pl.verify(result).ok
    assert result.value == pytest.approx(pl.solve(pl.new(problem)).value, rel=0.01)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("name", "method"),
    [
        ("heterogeneous_training", "ilp"),
        ("operator_sharding", "milp"),
        ("expert_placement", "exflow"),
    ],
)
def test_a_method_with_a_pulp_model_runs_the_chosen_solver(name, method):
    (problem,) = (problem for problem in PROBLEMS if problem.name == name)
    for instance in samples(problem):
        try:
            result = pl.solve(instance, method, options=ORTOOLS)
        except pl.CapabilityError:
            continue
        if result.provenance.programs and result.plan is not None:
            assert all("OR-Tools" in solver for _, solver in result.provenance.programs)
            assert "highs" not in result.provenance.backends
            return


@pytest.mark.exhaustive
def test_a_study_passes_the_back_end_on():
    axes = {"cluster.pools[0].nodes": [8]}
    study = pl.study(pl.new("flow_splitting"), axes=axes, methods=["formulation"], options=ORTOOLS)
    (case,) = study.run()
    assert "ortools" in case.result().provenance.backends
