"""The notebooks and the code of the Python guide run, and come out as their text says."""

import ast
import json
import re
from pathlib import Path
from typing import Any

import pytest

import planner as pl

DOCS = Path(__file__).parents[2] / "docs"


def run_notebook(name: str) -> dict[str, Any]:
    """Run the cells as Jupyter does, which displays a last expression; return their variables."""
    notebook = json.loads((DOCS / "notebooks" / f"{name}.ipynb").read_text(encoding="utf-8"))
    assert notebook["nbformat"] == 4
    variables: dict[str, Any] = {}
    for cell in notebook["cells"]:
        if cell["cell_type"] == "code":
            *statements, last = ast.parse("".join(cell["source"])).body
            assert isinstance(last, ast.Expr)
            exec(compile(ast.Module(statements, []), cell["id"], "exec"), variables)
            shown = eval(compile(ast.Expression(last.value), cell["id"], "eval"), variables)
            assert shown._repr_html_() if hasattr(shown, "_repr_html_") else repr(shown)
    return variables


@pytest.mark.exhaustive
def test_the_fabric_notebook_runs_and_its_edited_and_degraded_cases_take_twice_as_long() -> None:
    found = run_notebook("fabric")
    assert found["result"].value == pytest.approx(8 / 100)
    assert found["edited"].status == "feasible"
    assert found["edited"].value == pytest.approx(8 / 50)
    assert found["degraded"].value == pytest.approx(8 / 50)


@pytest.mark.exhaustive
def test_the_formulations_notebook_gives_six_results_that_verify(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    found = run_notebook("formulations")
    names = ("routed", "trained", "sharded", "placed", "mixed", "scheduled")
    assert all(found[name].is_extended and pl.verify(found[name]).ok for name in names)
    assert found["prices"].price.min() == pytest.approx(-4)


@pytest.mark.exhaustive
def test_the_custom_search_notebook_ends_within_1_percent_of_the_bound() -> None:
    found = run_notebook("own_search")
    assert found["own"].status == "feasible"
    assert found["own"].value == pytest.approx(found["best_value"])
    assert found["factors"].is_monotonic_decreasing
    assert found["own"].value < 1.01 * found["result"].bound


@pytest.mark.exhaustive
def test_the_quantum_notebook_admits_all_demands_until_the_network_is_crowded() -> None:
    found = run_notebook("quantum_network")
    assert found["result"].value == pytest.approx(5 + 2.5 + 2.5)
    assert found["crowded"].metrics["admitted"] < 3


def test_the_study_notebook_runs_and_gives_the_known_best_value() -> None:
    found = run_notebook("study")
    assert len({entry.result().value for entry in found["run"]}) > 1
    assert found["best"].value == 2 + 4 + 3 + 1  # The critical path.


@pytest.mark.exhaustive
def test_the_training_notebook_gives_a_verified_plan_that_beats_the_manual_layout() -> None:
    found = run_notebook("training")
    assert found["result"].verified
    assert 1 < found["speedup"] <= 2.1
    assert found["own"].value > found["result"].value


@pytest.mark.exhaustive
def test_the_examples_of_the_python_guide_run() -> None:
    """Its examples assert their own results."""
    page = (DOCS / "guides/python.md").read_text(encoding="utf-8")
    exec("\n".join(re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)), {})


def test_the_reference_lists_each_problem_whose_table_can_be_edited() -> None:
    page = (DOCS / "reference/results.md").read_text(encoding="utf-8")
    listed = set(re.findall(r"^\| `(\w+)` \|", page.partition("columns that are read")[2], re.M))
    assert listed == {problem.name for problem in pl.problems() if problem.from_table}
