"""A plan table is read back as the plan it shows, or refused because it is only a summary."""

from pathlib import Path

import pytest
from suite import KINDS, result_of, run_with

import planner as pl
from planner.catalog import get
from planner.results.instance import instance_of


@pytest.mark.parametrize(("problem", "kind"), KINDS)
def test_plan_table_is_read_back(problem: str, kind: str, tmp_path: Path) -> None:
    result = result_of(run_with(problem, kind))
    instance = instance_of(result)
    if get(problem).from_table is None:
        with pytest.raises(pl.InputError, match=r"plan-table-summary.*model_dump"):
            pl.evaluate(instance, result.to_frame())
        table = result.plan.model_dump()  # type: ignore[union-attr]
    else:
        table = result.to_frame()
        (file,) = pl.export(result, "table", tmp_path / "plan.csv")
        from_file = pl.evaluate(instance, file)
        assert from_file.violations == result.violations
        assert from_file.value == pytest.approx(result.value, rel=1e-9)
    again = pl.evaluate(instance, table)
    assert again.violations == result.violations
    assert again.value == pytest.approx(result.value, rel=1e-9)
