"""`explain`: results in words."""

from pathlib import Path
from typing import Any

import pytest
from dummy_hooks import patch_model

import planner as pl
from planner.models.base.evaluation import Reason


def test_an_optimal_plan_gets_its_headline_proof_and_bottleneck(data: dict[str, Any]) -> None:
    found = pl.explain(pl.solve(data))
    assert found.headline == "The plan of `sort` has total 8."
    assert found.proof == "The plan is optimal (certificate, verified without a solver)."
    assert [(reason.constraint, reason.where) for reason in found.reasons] == [
        ("metrics.busiest_number", "number 0")
    ]


def test_an_infeasible_instance_is_solved_and_explained_by_its_certificate(file: Path) -> None:
    found = pl.explain(pl.replace(pl.load(file), "choose", 5))
    assert found.headline.startswith("Infeasible: no plan satisfies the constraints. First cause")
    assert "verified without a solver" in found.proof
    assert found.reasons[0].constraint == "forbidden"


def test_result_and_instance_files_are_distinguished_even_as_json(
    file: Path, tmp_path: Path
) -> None:
    result = pl.solve(file)
    result.save(tmp_path / "r.json")
    instance = tmp_path / "five.json"
    instance.write_text(pl.load(file).model_dump_json(by_alias=True, exclude_none=True))
    assert str(pl.explain(tmp_path / "r.json")) == str(pl.explain(instance))


def test_solver_reported_bounds_open_gaps_and_missing_bounds_are_distinguished(
    data: dict[str, Any],
) -> None:
    assert "solver-reported by oracle, not verified" in pl.explain(pl.solve(data, "oracle")).proof
    assert pl.explain(pl.solve(data, "first")).proof == "No bound is known."
    word = pl.explain(pl.solve({**data, "choose": 5}, "oracle"))
    assert "solver-reported by oracle, not verified" in word.proof
    sorted_out = pl.solve(data)
    worse = sorted_out.model_copy(update={"gap": 0.25, "status": "feasible"})
    assert pl.explain(worse).proof.startswith("No plan brings the total below 8 (certificate")


def test_a_violating_plan_is_explained_by_its_violations(data: dict[str, Any]) -> None:
    found = pl.explain(pl.solve({**data, "forbidden": [0]}, "blind"))
    assert found.headline == "The plan is not feasible: it violates `forbidden` (number 0)."
    assert [reason.code for reason in found.reasons] == ["forbidden-number"]


def test_a_run_without_a_plan_states_why_it_stopped(data: dict[str, Any]) -> None:
    result = pl.solve(data, "stroll", progress=_interrupt)
    assert "stopped by an interrupt" in pl.explain(result).headline


def _interrupt(*heard: object) -> None:
    raise KeyboardInterrupt


def test_the_explain_hook_of_a_problem_replaces_the_generic_text(
    data: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def hook(instance: Any, plan: Any, certificate: Any) -> list[Reason]:
        where = f"{instance.name}, {plan.kind}, {certificate.kind}"
        return [Reason(code="own", constraint="numbers", where=where, message="Own words.")]

    patch_model(monkeypatch, explain=hook)
    found = pl.explain(pl.solve(data))
    assert [reason.where for reason in found.reasons] == ["five numbers, explicit, price"]
    assert "Own words." in str(found)
    assert "Own words." in found._repr_html_()
