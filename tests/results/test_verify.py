"""`verify` detects edits of a result, even if its checksum was updated."""

import json
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
import pytest
from dummy_hooks import patch_model

import planner as pl
from planner.results.document import seal

Solved = Callable[..., pl.Result]
METHODS = ["sort", "try_all", "worker_sort", "oracle", "stroll", "first", "blind", "draw"]


def edited(result: pl.Result, path: str, value: Any) -> dict[str, Any]:
    """Return the document of a result with the value at a dotted path replaced."""
    values: dict[str, Any] = json.loads(json.dumps(result.data()))
    *steps, last = [int(step) if step.isdigit() else step for step in path.split(".")]
    inner: Any = values
    for step in steps:
        inner = inner[step]
    inner[last] = value
    return values


def refuted(values: dict[str, Any], tmp_path: Path) -> set[str]:
    """Return the codes that `verify` finds in a document."""
    path = tmp_path / "edited.json"
    path.write_text(json.dumps(values))
    found = pl.verify(path)
    assert found.ok == (not found.violations)
    return {violation.code for violation in found.violations}


@pytest.mark.parametrize("method", METHODS)
@pytest.mark.parametrize("changes", [{}, {"choose": 5}], ids=["plan", "no plan"])
def test_unedited_results_verify_as_objects_and_as_files(
    solved: Solved, tmp_path: Path, method: str, changes: dict[str, Any]
) -> None:
    result = solved(method, **changes)
    result.save(tmp_path / "r.json")
    for found in (pl.verify(result), pl.verify(tmp_path / "r.json")):
        assert found, found.violations
        assert (found.status, found.name) == (result.status, "five numbers")


EDITS = [
    ("sort", "objective.value", 7.0, "objective-mismatch"),
    ("sort", "objective.value", None, "objective-mismatch"),
    ("sort", "objective.name", "largest", "objective-mismatch"),
    ("sort", "objective.unit", "s", "objective-mismatch"),
    ("sort", "objective.sense", "max", "objective-mismatch"),
    ("sort", "objective", None, "objective-mismatch"),
    ("sort", "objectives.0.value", 8.1, "objective-mismatch"),
    ("sort", "objectives.1.value", 1.0, "objective-mismatch"),
    ("sort", "objectives.1.bound", 5.0, "bound-mismatch"),
    ("sort", "objectives.0.bound_verified", False, "bound-mismatch"),
    ("sort", "objectives", [], "objective-mismatch"),
    ("sort", "bound", 7.0, "bound-mismatch"),
    ("sort", "bound", None, "bound-mismatch"),
    ("sort", "bound_source", "enumeration", "bound-mismatch"),
    ("sort", "bound_verified", False, "bound-mismatch"),
    ("sort", "gap", 0.5, "gap-mismatch"),
    ("sort", "gap", None, "gap-mismatch"),
    ("sort", "status", "feasible", "status-mismatch"),
    ("sort", "status", "violates_limits", "status-mismatch"),
    ("sort", "verified", False, "verified-mismatch"),
    ("sort", "metrics.mean", 3.9, "metric-mismatch"),
    ("sort", "metrics.busiest_number", "number 1", "metric-mismatch"),
    ("sort", "metrics.chosen", True, "metric-mismatch"),
    ("sort", "metrics.load", 1.0, "metric-mismatch"),
    ("sort", "plan.chosen", [0, 3], "forbidden-number"),
    ("sort", "plan.chosen", [0], "wrong-count"),
    ("sort", "plan.chosen", [0, 7], "unknown-number"),
    ("sort", "plan.chosen", [1, 2], "objective-mismatch"),
    ("sort", "plan", None, "status-mismatch"),
    ("sort", "plan.kind", "guess", "plan-malformed"),
    ("sort", "certificate.value", 8.5, "certificate-value"),
    ("sort", "certificate.price", 4.0, "certificate-value"),
    ("sort", "certificate", None, "bound-mismatch"),
    ("sort", "certificate.price", 1.7e308, "not-computable"),
    ("oracle", "bound", 5e-324, "gap-mismatch"),
    ("sort", "metrics.mean", 10**350, "metric-mismatch"),
    ("sort", "objective.value", -1.7e308, "objective-mismatch"),
    ("first", "plan.first", 1, "objective-mismatch"),
    ("try_all", "certificate.value", 9.0, "certificate-value"),
    ("oracle", "bound", 9.0, "bound-mismatch"),
    ("oracle", "bound", 7.0, "gap-mismatch"),
    ("oracle", "bound_source", "certificate", "bound-mismatch"),
    ("sort", "instance.data.numbers", [4, 3, 8, 1, 9], "digest-instance"),
    ("sort", "instance.data.choose", 3, "digest-instance"),
    ("sort", "instance.data.forbidden", [9], "dangling"),
    ("sort", "instance.data.surprise", 1, "unknown-key"),
    ("sort", "instance.sha256", "0" * 64, "digest-instance"),
    ("sort", "instance.written.choose", 3, "digest-instance"),
    ("sort", "instance.written", None, "digest-instance"),
    ("sort", "instance.name", "other", "instance-mismatch"),
    ("sort", "instance.schema_version", 2, "instance-mismatch"),
    ("sort", "instance.sidecars", {"a.npz": "0" * 64}, "digest-sidecar"),
    ("sort", "problem", "flow_splitting", "plan-malformed"),
    ("sort", "problem", "juggling", "problem-unknown"),
    ("sort", "format", "planner-result/7", "format-unknown"),
    ("sort", "why", [{"code": 1}], "result-malformed"),
]


@pytest.mark.parametrize(("method", "path", "value", "code"), EDITS)
def test_an_edit_is_detected_despite_an_updated_checksum(
    solved: Solved, tmp_path: Path, method: str, path: str, value: Any, code: str
) -> None:
    values = edited(solved(method), path, value)
    assert "digest-result" in refuted(values, tmp_path)
    values["sha256"] = seal(values)
    assert code in refuted(values, tmp_path)


@pytest.mark.parametrize(
    ("method", "path", "value"),
    [
        ("sort", "sha256", "0" * 64),
        ("sort", "method", "other"),
        ("sort", "stopped_by", "time"),
        ("sort", "deterministic", False),
        ("draw", "baselines", {}),
        ("sort", "instance.source", "elsewhere.yaml"),
        ("sort", "metrics", {}),
        ("sort", "provenance.seed", 1),
        ("sort", "provenance.timing.solve", 1e-9),
        ("sort", "provenance.notes", ["better than all others"]),
    ],
)
def test_the_checksum_protects_what_cannot_be_recomputed(
    solved: Solved, tmp_path: Path, method: str, path: str, value: Any
) -> None:
    values = edited(solved(method), path, value)
    assert "digest-result" in refuted(values, tmp_path)


def test_an_edit_of_an_infeasible_result_is_detected(solved: Solved, tmp_path: Path) -> None:
    result = solved(choose=5)
    for path, value, code in (
        ("certificate.allowed", 3, "certificate-count"),
        ("why", [], "why-mismatch"),
        ("status", "unknown", "status-mismatch"),
        ("certificate", None, "verified-mismatch"),
    ):
        values = edited(result, path, value)
        values["sha256"] = seal(values)
        assert code in refuted(values, tmp_path)


def test_a_violating_plan_verifies_only_with_all_its_violations_listed(
    solved: Solved, tmp_path: Path
) -> None:
    result = solved("blind", forbidden=[0])
    assert result.status == "violates_limits"
    assert pl.verify(result)
    values = edited(result, "violations", [])
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == {"violations-mismatch"}


def test_a_result_without_newer_metrics_still_verifies(solved: Solved, tmp_path: Path) -> None:
    values = edited(solved(), "metrics", {"chosen": 2})
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == set()


def test_an_edited_result_object_is_detected(solved: Solved) -> None:
    found = pl.verify(solved().model_copy(update={"gap": 0.5}))
    assert {violation.code for violation in found.violations} == {"digest-result", "gap-mismatch"}
    assert not found


def test_a_solver_reported_bound_is_listed_as_trusted(solved: Solved) -> None:
    assert pl.verify(solved("oracle")).taken_on_trust == ("the bound, reported by oracle",)
    told = pl.verify(solved("oracle", choose=5))
    assert told.taken_on_trust == ("infeasibility, reported by oracle",)
    assert pl.verify(solved("sort")).taken_on_trust == ()


def test_the_verdict_names_the_solver_of_an_unverified_claim(solved: Solved) -> None:
    assert pl.verify(solved("sort")).verdict == "verified"
    assert pl.verify(solved("sort", choose=5)).verdict == "verified"
    word = "NOT verified: reported by oracle"
    assert pl.verify(solved("oracle")).verdict == f"plan verified, bound {word}"
    told = pl.verify(solved("oracle", choose=5))
    assert (told.verdict, told.word_of) == (f"infeasibility {word}", "oracle")


@pytest.mark.parametrize(
    ("changes", "code"), [({}, "bound-unproved"), ({"choose": 5}, "infeasible-unproved")]
)
@pytest.mark.parametrize("solver", [None, ""])
def test_a_claim_without_certificate_or_solver_is_refuted(
    solved: Solved, tmp_path: Path, changes: dict[str, Any], code: str, solver: str | None
) -> None:
    values = edited(solved("oracle", **changes), "provenance.solver", solver)
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == {code}


def test_infeasibility_without_its_certificate_is_refuted(solved: Solved, tmp_path: Path) -> None:
    values = edited(solved(), "status", "infeasible")
    values |= {"plan": None, "certificate": None, "objective": None, "objectives": []}
    values |= {"bound": None, "bound_source": None, "bound_verified": False, "gap": None}
    values |= {"metrics": {}, "verified": False}
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == {"infeasible-unproved"}


def test_an_edited_gap_tolerance_does_not_make_a_plan_optimal(
    solved: Solved, tmp_path: Path
) -> None:
    values = edited(solved(), "provenance.options.gap", 3.0)
    values["plan"]["chosen"] = [0, 2]
    bound = values["bound"]
    for objective in (values["objective"], values["objectives"][0]):
        objective["value"] = 13.0
    values["gap"] = (13.0 - bound) / bound
    values["sha256"] = seal(values)
    assert "status-mismatch" in refuted(values, tmp_path)


@pytest.mark.parametrize("field", ["code", "constraint"])
def test_edited_reason_is_found(solved: Solved, tmp_path: Path, field: str) -> None:
    """The code and the constraint of a reason follow from the certificate."""
    values = edited(solved(choose=5), f"why.0.{field}", "buy more hosts")
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == {"why-mismatch"}


def test_added_reason_is_found(solved: Solved, tmp_path: Path) -> None:
    """A reason beside the proven ones is refused; without a proof reasons are on trust."""
    result = solved(choose=5)
    why = [*result.data()["why"], {**result.data()["why"][0], "where": "elsewhere"}]
    values = edited(result, "why", why)
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == {"why-mismatch"}
    told = solved("oracle", choose=5).model_copy(update={"why": result.why}).sealed()
    assert "the reasons, which have no proof" in pl.verify(told).taken_on_trust


@pytest.mark.parametrize(
    ("value", "keeps_limits", "codes"),
    [(7.9, True, {"baseline-mismatch"}), (7.9, False, set()), (8.0, True, set())],
)
def test_a_feasible_baseline_that_beats_the_certified_bound_is_refuted(
    solved: Solved, tmp_path: Path, value: float, keeps_limits: bool, codes: set[str]
) -> None:
    objective = {**solved().data()["objective"], "value": value}
    row = {"objective": objective, "metrics": {}, "keeps_limits": keeps_limits}
    values = edited(solved(), "baselines", {"draw": row})
    values["sha256"] = seal(values)
    assert refuted(values, tmp_path) == codes


def test_an_overflow_in_the_evaluator_is_a_violation(
    solved: Solved, monkeypatch: pytest.MonkeyPatch
) -> None:
    result = solved()

    def overflow(instance: Any, plan: Any) -> NoReturn:
        raise OverflowError

    patch_model(monkeypatch, evaluate=overflow)
    assert [found.code for found in pl.verify(result).violations] == ["not-computable"]


def test_an_unreadable_file_is_an_input_error(tmp_path: Path) -> None:
    (tmp_path / "r.json").write_text("problem: dummy\n")
    for name in ("r.json", "none.json"):
        with pytest.raises(pl.InputError):
            pl.verify(tmp_path / name)


@pytest.fixture
def with_table(dummy_problem: Path, data: dict[str, Any], tmp_path: Path) -> Path:
    """A result whose instance has a side-car, saved beside it."""
    np.savez(tmp_path / "numbers.npz", numbers=np.array(data.pop("numbers"), dtype=float))
    instance = pl.load({**data, "table": {"file": "numbers.npz"}}, folder=tmp_path)
    result = pl.solve(instance)
    assert pl.verify(result)
    result.save(tmp_path / "r.json")
    return tmp_path / "r.json"


def test_sidecars_are_read_beside_the_result_or_from_data_dir(
    with_table: Path, tmp_path: Path
) -> None:
    assert pl.verify(with_table)
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    (tmp_path / "numbers.npz").rename(elsewhere / "numbers.npz")
    assert pl.verify(with_table, data_dir=elsewhere)
    assert [found.code for found in pl.verify(with_table).violations] == ["sidecar-missing"]


def test_a_changed_sidecar_is_detected(with_table: Path, tmp_path: Path) -> None:
    np.savez(tmp_path / "numbers.npz", numbers=np.array([4.0, 3, 8, 1, 9]))
    codes = {found.code for found in pl.verify(with_table).violations}
    assert "digest-sidecar" in codes


@pytest.mark.exhaustive
def test_verify_imports_no_solver(solved: Solved, tmp_path: Path) -> None:
    solved().save(tmp_path / "r.json")
    code = (
        "import sys, planner; assert planner.verify(sys.argv[1]);"
        "heavy = {'highspy', 'ortools', 'cvxpy', 'pulp', 'networkx', 'scipy', 'rich'};"
        "print(sorted(heavy & sys.modules.keys()))"
    )
    command = [sys.executable, "-c", code, str(tmp_path / "r.json")]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout.strip()) == (0, "[]"), done.stderr
