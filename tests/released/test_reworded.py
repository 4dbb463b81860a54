"""Results whose reasons and violations are in a former wording still verify."""

import ast
import json
from pathlib import Path

import pytest

import planner as pl
from planner import models
from planner.results.document import seal
from planner.results.reworded import PLACEHOLDER, REWORDED, present_wording

RESULTS = sorted((Path(__file__).parent / "reworded").glob("*.json"))
"""Written by commit 03b39da; never regenerate them."""


@pytest.mark.parametrize("path", RESULTS, ids=lambda path: path.stem)
def test_former_wording_verifies_and_an_edit_does_not(path: Path, tmp_path: Path) -> None:
    """Nothing is taken on trust, as `--strict` demands; one more word is refuted."""
    values = json.loads(path.read_text(encoding="utf-8"))
    key, field = ("why", "message") if values["why"] else ("violations", "where")
    former = [each for each in values[key] if is_former(values["problem"], each[field])]
    assert former
    verification = pl.verify(path)
    assert verification.ok
    assert not verification.taken_on_trust

    former[0][field] += " not"
    values["sha256"] = seal(values)
    edited = tmp_path / path.name
    edited.write_text(json.dumps(values), encoding="utf-8")
    assert f"{key}-mismatch" in {each.code for each in pl.verify(edited).violations}


def is_former(problem: str, text: str) -> bool:
    return present_wording(problem, text) != text


def test_explain_uses_the_present_wording() -> None:
    """In the headline and in the reasons."""
    told = pl.explain(RESULTS[0].with_name("passing_order.face_to_face.json"))
    assert "Every passing order deadlocks" in told.headline
    assert told.reasons[0].message.startswith("Every passing order deadlocks.")


def test_values_in_a_phrase_are_carried_over() -> None:
    """So a different number is still a different text."""
    former = "there are 12 schedules, none with the number 30"
    present = "there is no schedule 30; the instance has 12"
    assert present_wording("hierarchical_sharding", former) == present


@pytest.mark.parametrize("problem", REWORDED)
def test_present_phrases_are_in_the_source(problem: str) -> None:
    """A text that is reworded again needs another entry; present phrases stay as they are."""
    source = "\n".join(
        node.value
        for path in (Path(models.__path__[0]) / problem).rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text(encoding="utf-8")))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    )
    for present in REWORDED[problem].values():
        for literal in PLACEHOLDER.split(present)[::2]:
            assert literal.strip(", ") in source, present
        assert not is_former(problem, present)
