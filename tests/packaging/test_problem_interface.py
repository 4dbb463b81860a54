"""A problem is declared by `MODEL` and `SOLVER`; a plug-in may export their members by name."""

import dataclasses
import re
import sys
from pathlib import Path

import pytest

from planner.catalog import Problem, problems

PLANNER = Path(__file__).parents[2] / "planner"
BUILT_IN = [problem for problem in problems() if problem.models.startswith("planner.")]
MODEL_HOOKS = "evaluate check_certificate table explain changes listed carry_over"
SOLVER_HOOKS = "choose variants contender compared running_plan verification_seconds explain"
SOLVER_HOOKS += " headline figures"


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


@pytest.fixture
def released_plug_in(tmp_path, monkeypatch):
    """Return a function that writes a plug-in, each of whose hooks returns its file and name."""

    def write(hooks_by_file):
        sources = {
            "old_models/__init__": "Instance, PLANS, CERTIFICATES, METRICS = 'IPCM'\n",
            "old_solvers/__init__": "METHODS, SCHEMES = 'MS'\n",
        }
        for file in {*sources, *hooks_by_file}:
            names = hooks_by_file.get(file, "").split()
            functions = "".join(f"def {name}(): return {file!r}, {name!r}\n" for name in names)
            path = tmp_path / f"{file}.py"
            path.parent.mkdir(exist_ok=True)
            path.write_text(sources.get(file, "") + functions, encoding="utf-8")
        monkeypatch.syspath_prepend(tmp_path)
        return Problem(name="old", title="", summary="", models="old_models", solvers="old_solvers")

    yield write
    for name in list(sys.modules):
        if name.startswith(("old_models", "old_solvers")):
            del sys.modules[name]


def test_every_released_name_of_a_plug_in_is_read(released_plug_in):
    files = {"old_models/__init__": MODEL_HOOKS, "old_solvers/__init__": SOLVER_HOOKS}
    problem = released_plug_in(files)
    model = problem.model
    assert (model.instance, model.plans, model.certificates, model.metrics) == tuple("IPCM")
    assert (problem.solver.methods, problem.solver.schemes) == tuple("MS")
    for file, record in zip(files, (model, problem.solver), strict=True):
        for name in files[file].split():
            assert getattr(record, name)() == (file, name)
