"""Slow verification: its worker process, its interruption, and what the result keeps."""

import signal
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from dummy_hooks import patch_solver

import planner as pl
from planner.results import recompute as module
from planner.solvers.contract import Answer, Run

EXPIRED = 1e-9
"""A time limit that is over before any verification begins."""


@pytest.fixture
def slow(dummy_problem: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The dummy problem says that each of its re-checks takes long."""
    patch_solver(monkeypatch, verification_seconds=lambda instance, answer: 60.0)


def test_verification_in_a_worker_gives_the_same_result(slow: None, data: dict[str, Any]) -> None:
    result = pl.solve(data)
    assert (result.status, result.value, result.verified) == ("optimal", 8.0, True)
    assert (result.bound_source, result.stopped_by) == ("certificate", None)
    assert pl.solve({**data, "choose": 5}).status == "infeasible"


def test_a_plan_that_cannot_be_evaluated_is_rejected_in_the_worker_too(
    slow: None, data: dict[str, Any]
) -> None:
    from planner_dummy.models.plan import ExplicitPlan

    huge = pl.load({**data, "numbers": [1e308] * 3, "forbidden": []})
    answer = Answer(plan=ExplicitPlan(chosen=np.array([0, 1])))
    with pytest.raises(pl.AuditError, match="cannot be evaluated"):
        module.check_answer(huge, answer, Run())


def test_a_time_limit_leaves_the_result_unverified_until_verify_runs(
    slow: None, data: dict[str, Any], tmp_path: Path
) -> None:
    result = pl.solve(data, time_limit=EXPIRED)
    assert (result.status, result.stopped_by, result.verified) == ("unknown", "time", False)
    assert (result.objective, result.bound, result.bound_verified) == (None, None, False)
    assert result.has_plan
    assert "`planner verify`" in result.provenance.notes[-1]
    found = pl.verify(result.save(tmp_path / "cut.json")[0])
    assert (found.verdict, found.status, found.gap) == ("verified", "optimal", pytest.approx(0))
    assert found.objective is not None
    assert found.objective.value == 8.0


def test_an_unverified_certificate_leaves_the_objective_without_a_bound(
    data: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    parts = module._in_process

    def first(*about: Any) -> Any:
        yield next(parts(*about))
        raise MemoryError

    monkeypatch.setattr(module, "_in_process", first)
    result = pl.solve(data)
    monkeypatch.undo()
    assert (result.status, result.value, result.stopped_by) == ("feasible", 8.0, "memory")
    assert (result.bound, result.verified) == (None, False)
    assert result.provenance.notes[-1].startswith("The proof could not be verified")
    assert pl.verify(result).status == "optimal"


def test_one_ctrl_c_ends_verification_and_keeps_the_plan(
    dummy_problem: Path, data: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def press(instance: Any, answer: Any) -> float:
        signal.raise_signal(signal.SIGINT)
        return 60.0

    patch_solver(monkeypatch, verification_seconds=press)
    result = pl.solve(data)
    assert (result.status, result.stopped_by, result.has_plan) == ("unknown", "interrupt", True)


def test_an_unverified_violating_plan_is_rejected_by_a_later_check(
    slow: None, data: dict[str, Any]
) -> None:
    result = pl.solve({**data, "forbidden": [0]}, "blind", time_limit=EXPIRED)
    assert (result.status, result.verified) == ("unknown", False)
    assert "forbidden-number" in {found.code for found in pl.verify(result).violations}


@pytest.mark.exhaustive
def test_an_unverified_plan_does_not_replace_a_valid_previous_one(
    slow: None, data: dict[str, Any]
) -> None:
    old = pl.solve(data)
    result = pl.solve({**data, "numbers": [5, 3, 2, 1, 9]}, previous=old, time_limit=EXPIRED)
    assert (result.value, result.metrics["changed_parts"]) == (8.0, 0)
