"""Violations and reasons are verified by their facts, and shown in recomputed text."""

import json

import numpy as np
import pytest
from click.testing import CliRunner
from dummy_hooks import patch_model

import planner as pl
from planner.cli.main import main
from planner.models.base.evaluation import PlanWarning
from planner.results.document import seal
from planner.service.bodies import ResultBody
from planner.service.result_files import opened

FORGED = "buy more hosts"


@pytest.fixture
def evaluator_finds(dummy_problem, monkeypatch):
    """Return a function that replaces fields of every evaluation of the dummy problem."""
    from planner_dummy import models

    def patch(**fields):
        evaluate = models.MODEL.evaluate
        patch_model(monkeypatch, evaluate=lambda *x: evaluate(*x).model_copy(update=fields))

    return patch


@pytest.fixture
def resealed(tmp_path):
    def write(values):
        path = tmp_path / "edited.json"
        path.write_text(json.dumps(values | {"sha256": seal(values)}), encoding="utf-8")
        return path

    return write


@pytest.fixture
def violating(solved):
    return solved("blind", forbidden=[0])


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("key", "field"), [("why", "message"), ("why", "where"), ("violations", "where")]
)
def test_edited_text_verifies_but_is_never_shown(solved, violating, resealed, key, field):
    original = solved(choose=5) if key == "why" else violating
    values = original.data()
    values[key][0][field] = FORGED
    path = resealed(values)
    result = pl.Result.load(path)
    assert result.headline == original.headline
    assert result._repr_html_() == original._repr_html_()
    assert pl.explain(path) == pl.explain(original)
    assert FORGED not in pl.report(path)
    assert opened(ResultBody(result=path.read_text(encoding="utf-8"))).row.message != FORGED
    assert pl.verify(result)


def test_reasons_are_recomputed_with_data_files_elsewhere(dummy_problem, data, resealed, tmp_path):
    folder = tmp_path / "data"
    folder.mkdir()
    np.savez(folder / "n.npz", numbers=np.array(data.pop("numbers"), dtype=float))
    original = pl.solve(pl.load(data | {"table": {"file": "n.npz"}, "choose": 5}, folder=folder))
    values = original.data()
    values["why"][0]["message"] = FORGED
    path, proof = resealed(values), tmp_path / "proof.json"
    assert pl.explain(path, data_dir=folder).reasons == original.why
    pl.export(path, "certificate-json", proof, data_dir=folder)
    assert json.loads(proof.read_text(encoding="utf-8"))["why"] == original.data()["why"]


@pytest.mark.parametrize(
    "change", [{"code": "other"}, {"constraint": "name"}, {"amount": 77.0}, {"unit": "km"}]
)
def test_edited_fact_of_a_violation_is_refuted(violating, resealed, change):
    values = violating.data()
    values["violations"][0] |= change
    assert {each.code for each in pl.verify(resealed(values)).violations} == {"violations-mismatch"}


@pytest.mark.parametrize(
    ("listed", "ok"), [([2, None, 1, 1], True), ([None, 1, 2], False), ([None, 1, 2, 2], False)]
)
def test_violations_are_verified_as_a_multiset(violating, resealed, evaluator_finds, listed, ok):
    (first,) = violating.violations
    evaluator_finds(violations=[first.model_copy(update={"amount": x}) for x in (1, 1, 2, None)])
    stored = [first.model_dump() | {"amount": amount} for amount in listed]
    assert pl.verify(resealed(violating.data() | {"violations": stored})).ok == ok


def test_removed_warnings_are_shown_without_refuting(solved, resealed, evaluator_finds):
    warnings = (PlanWarning(code="assumed", field="numbers", message="They are estimates."),)
    evaluator_finds(warnings=warnings)
    values = solved().data()
    assert not pl.verify(resealed(values)).warnings_differ

    path = resealed(values | {"warnings": []})
    found = pl.verify(path)
    assert (found.ok, found.warnings_differ, found.warnings) == (True, True, warnings)
    assert "warnings differ" in found.summary
    done = CliRunner().invoke(main, ["verify", "--strict", str(path)])
    assert done.exit_code == 0
    assert "warnings differ" in done.output
    assert "They are estimates." in done.output


def test_verify_lists_the_written_input_as_trusted_if_it_has_no_digest(solved, resealed):
    values = solved().data()
    del values["instance"]["written_sha256"]
    found = pl.verify(pl.Result.load(resealed(values)))
    assert found.ok
    (trusted,) = found.taken_on_trust
    assert "instance.written" in trusted
