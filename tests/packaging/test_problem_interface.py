"""A problem is declared by `MODEL` and `SOLVER`."""

import dataclasses
import re
from pathlib import Path

import pytest

from planner.catalog import problems

PLANNER = Path(__file__).parents[2] / "planner"
BUILT_IN = [problem for problem in problems() if problem.models.startswith("planner.")]


def test_shared_code_reads_hooks_only_through_the_records():
    """Without the bare package of a problem, there is nothing to give to `getattr`."""
    bare = re.compile(r"\b(model|solver)_(package|room)\b|import_module\(.*\.(models|solvers)\b")
    readers = [path for path in PLANNER.rglob("*.py") if bare.search(path.read_text("utf-8"))]
    assert readers == [PLANNER / "catalog" / "problem.py"]


@pytest.mark.parametrize("problem", BUILT_IN, ids=lambda problem: problem.name)
def test_a_built_in_problem_declares_every_hook_that_it_defines(problem):
    models = problem.model_package()
    solvers = problem.solver_package()
    assert problem.model is models.MODEL
    assert problem.solver is solvers.SOLVER
    sources = {models: problem.model, solvers: problem.solver, solvers.headline: problem.solver}
    for module, record in sources.items():
        for field in dataclasses.fields(record):
            defined = vars(module).get(field.name)
            if callable(defined) and defined.__module__.startswith(module.__name__):
                assert getattr(record, field.name) is defined
