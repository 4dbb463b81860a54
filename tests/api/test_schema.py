"""The published JSON Schemas are current, and written files conform to them."""

from pathlib import Path
from typing import Any

import jsonschema
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.api.schema import schema_kinds
from planner.results.document import document

PUBLISHED = Path(__file__).parents[2] / "docs" / "schemas"
KINDS = [kind for kind in schema_kinds() if not kind.startswith("dummy")]


def check(value: Any, kind: str) -> None:
    """Validate a value against the schema of its kind."""
    found = pl.schema(kind)
    jsonschema.Draft202012Validator.check_schema(found)
    jsonschema.Draft202012Validator(found).validate(value)


def test_no_obsolete_schema_is_published() -> None:
    names = {f"{kind.replace('/', '.')}.json" for kind in KINDS}
    assert {path.name for path in PUBLISHED.glob("*.json")} == names


@repeated("method", ["sort", "try_all", "first", "draw"], quick=["sort"], in_ci=(0, 3))
@repeated("choose", [2, 5], quick=1, in_ci=ALL)
def test_results_conform_to_their_schema(data: dict[str, Any], method: str, choose: int) -> None:
    values = pl.solve({**data, "choose": choose}, method).data()
    check(values, "result")
    check(values["instance"]["data"], "dummy")
    for part in ("plan", "certificate"):
        if values[part] is not None:
            check(values[part], f"dummy/{part}")


@pytest.mark.exhaustive
def test_references_to_the_npz_conform_to_the_schema(data: dict[str, Any]) -> None:
    result = pl.solve({**data, "numbers": list(range(13_000)), "choose": 12_000, "forbidden": []})
    values, arrays = document(result)
    assert list(arrays) == ["plan.chosen"]
    check(values, "result")
    check(values["plan"], "dummy/plan")


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("result", {}),
        ("dummy", {"problem": "dummy", "schema_version": 1, "name": "x", "choose": 0}),
        ("dummy/plan", {"kind": "explicit", "chosen": ["a"]}),
        ("dummy/plan", {"kind": "explicit", "chosen": {"npz": "x"}}),
        ("dummy/plan", {"kind": "guess"}),
        ("dummy/certificate", {"kind": "price", "price": 1}),
    ],
)
def test_schemas_reject_invalid_documents(dummy_problem: Path, kind: str, value: Any) -> None:
    with pytest.raises(jsonschema.ValidationError):
        check(value, kind)


@pytest.mark.parametrize("kind", ["", "results", "dummy/plans", "dumy", "dummy/plan/x"])
def test_unknown_kind_is_refused(dummy_problem: Path, kind: str) -> None:
    with pytest.raises(pl.InputError, match="schema-unknown"):
        pl.schema(kind)
