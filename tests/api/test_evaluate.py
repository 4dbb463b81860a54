"""`evaluate` and `recertify`: plans and proofs that exist already."""

import json
from pathlib import Path
from typing import Any

import pytest

import planner as pl
from planner.results.judge import Circumstances, judge
from planner.solvers.contract import Answer


@pytest.fixture
def plan() -> dict[str, Any]:
    """Two allowed numbers, 5 and 8."""
    return {"kind": "explicit", "chosen": [0, 2]}


def test_a_plan_is_accepted_as_data_file_result_or_object(
    file: Path, data: dict[str, Any], plan: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "plan.json").write_text(json.dumps(plan))
    (tmp_path / "plan.yaml").write_text("kind: explicit\nchosen: [0, 2]\n")
    first = pl.evaluate(file, plan)
    first.save(tmp_path / "r.json")
    for source in (tmp_path / "plan.json", tmp_path / "plan.yaml", tmp_path / "r.json", first):
        found = pl.evaluate(data, source)
        assert (found.value, found.status, found.method) == (13.0, "feasible", "given")
        assert pl.verify(found)
    assert first.plan is not None
    assert pl.evaluate(data, first.plan).value == 13.0


def test_violations_are_listed_and_not_raised(data: dict[str, Any]) -> None:
    found = pl.evaluate(data, {"kind": "explicit", "chosen": [0, 3, 4]})
    assert found.status == "violates_limits"
    assert {violation.code for violation in found.violations} == {
        "forbidden-number",
        "wrong-count",
    }
    assert pl.verify(found)


@pytest.mark.parametrize(
    ("plan", "code"),
    [
        ({"kind": "guess"}, "plan-malformed"),
        ({"chosen": [1]}, "plan-malformed"),
        ({"kind": "explicit", "chosen": "all"}, "plan-malformed"),
        ({"kind": "explicit"}, "plan-malformed"),
    ],
)
def test_a_malformed_plan_is_an_input_error_that_lists_the_plan_kinds(
    data: dict[str, Any], plan: dict[str, Any], code: str
) -> None:
    with pytest.raises(pl.InputError) as error:
        pl.evaluate(data, plan)
    assert {finding.code for finding in error.value.findings} == {code}


def test_an_exported_table_is_refused_with_the_file_to_use_instead(
    data: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "plan.csv").write_text("number,chosen\n0,yes\n", encoding="utf-8")
    with pytest.raises(pl.InputError, match="plan-json"):
        pl.evaluate(data, tmp_path / "plan.csv")


def test_result_without_a_plan_is_refused(data: dict[str, Any]) -> None:
    with pytest.raises(pl.InputError, match="plan-none"):
        pl.evaluate(data, pl.solve({**data, "choose": 5}))


def test_plan_and_certificate_hold_on_an_unchanged_instance(
    file: Path, data: dict[str, Any]
) -> None:
    found = pl.recertify(file, pl.solve(data))
    assert (found.is_same_instance, found.plan_holds, found.bound_holds) == (True, True, True)
    assert found.status == "optimal"


@pytest.mark.parametrize(
    ("changes", "plan_holds", "bound_holds", "status"),
    [
        ({"numbers": [5, 3, 8, 1, 20]}, True, True, "optimal"),
        ({"numbers": [5, 3, 4, 1, 9]}, True, False, "feasible"),  # 8, and 7 is proved
        ({"numbers": [6, 3, 8, 1, 9]}, True, True, "feasible"),  # 9, and 8 is proved
        ({"forbidden": [3, 1]}, False, True, "violates_limits"),  # 10 is proved
    ],
)
def test_plan_and_certificate_are_checked_separately_on_a_changed_instance(
    data: dict[str, Any], changes: dict[str, Any], plan_holds: bool, bound_holds: bool, status: str
) -> None:
    old = pl.solve(data)
    found = pl.recertify(data, old, overrides=list(changes.items()))
    assert not found.is_same_instance
    assert (found.plan_holds, found.bound_holds, found.status) == (plan_holds, bound_holds, status)
    assert bool(found.violations) is not plan_holds
    assert found.bound is not None


def test_recertify_does_not_hold_a_certificate_to_a_solver_reported_bound(data):
    """A price of 4 on the numbers 5, 3, 8 and 9 proves only 7; the solver reports the optimum 8."""
    solved = pl.solve(data)
    weak = solved.certificate.model_copy(update={"price": 4.0, "value": 7.0})
    answer = Answer(plan=solved.plan, certificate=weak, solver_bound=8.0, solver="oracle")
    old = judge(pl.load(data), answer, Circumstances(method="oracle"))
    assert old.bound_source == "solver"
    found = pl.recertify(data, old)
    assert (found.bound_holds, found.bound) == (True, pytest.approx(7.0))


def test_an_edited_result_file_is_refused(file: Path, tmp_path: Path) -> None:
    path = tmp_path / "r.json"
    pl.solve(file).save(path)
    path.write_text(path.read_text().replace('"status": "optimal"', '"status": "feasible"'))
    for use in (
        lambda: pl.recertify(file, path),
        lambda: pl.explain(path),
        lambda: pl.export(path, "plan-csv", tmp_path / "plan.csv"),
    ):
        with pytest.raises(pl.AuditError, match="changed after it was written"):
            use()
    assert pl.evaluate(file, path).value == 8.0


def test_recertify_verifies_a_proof_of_infeasibility(data: dict[str, Any], tmp_path: Path) -> None:
    pl.solve({**data, "choose": 5}).save(tmp_path / "r.json")
    still = pl.recertify({**data, "choose": 5}, tmp_path / "r.json")
    assert (still.status, still.plan_holds, still.bound_holds) == ("infeasible", None, True)
    assert still.why[0].code == "too-few"
    gone = pl.recertify({**data, "choose": 4}, tmp_path / "r.json")
    assert (gone.status, gone.bound_holds) == ("unknown", False)
    assert str(gone) == "five numbers: the plan did not exist, the proof no longer holds; unknown"


def test_recertify_does_not_uphold_infeasibility_once_the_job_fits() -> None:
    """The old certificate is wrong only in its value, which is forgiven for a bound."""
    job = {
        "problem": "heterogeneous_training",
        "name": "job",
        "cluster": "H100:1",
        "model": "llama-3-8b",
        "job": {"sequence": 512, "global_batch": 4},
    }
    old = pl.solve(job)
    assert old.is_infeasible
    found = pl.recertify(job | {"model": "gpt2"}, old)
    assert (found.status, found.bound_holds) == ("unknown", False)
