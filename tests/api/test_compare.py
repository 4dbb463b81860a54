"""`compare`: several methods side by side."""

import json
from pathlib import Path
from typing import Any

import pytest

import planner as pl
from planner.solvers.contract import Answer, Progress


def test_rows_share_the_strongest_bound(data: dict[str, Any]) -> None:
    found = pl.compare(data, ["first", "sort", "stroll", "oracle"])
    assert [row.method for row in found.rows] == ["first", "sort", "stroll", "oracle"]
    assert found.bound_source == "certificate"
    assert all(row.gap is not None and row.gap < 1e-12 for row in found.rows)
    assert [row.status for row in found.rows] == ["feasible", "optimal", "feasible", "optimal"]


def test_each_result_lists_the_baselines_and_verifies(data: dict[str, Any]) -> None:
    found = pl.compare(data, ["sort", "first", "draw"])
    assert set(found.results["sort"].baselines) == {"first", "draw"}
    assert set(found.results["first"].baselines) == {"draw"}
    for result in found.results.values():
        assert pl.verify(result)


def test_a_stochastic_method_is_shown_by_its_mean(data: dict[str, Any]) -> None:
    row = pl.compare(data, ["draw"], seed=4).rows[0]
    assert row.objective is not None
    assert row.objective.value == row.metrics["total"]
    assert row.metrics["total_draws"] == 200
    assert row.metrics["total_seed"] == 4


def test_refusals_and_violating_plans_get_rows(data: dict[str, Any]) -> None:
    many = {**data, "numbers": list(range(30)), "forbidden": [0]}
    found = pl.compare(many, ["try_all", "blind", "sort"])
    assert "at most 20" in (found.rows[0].message or "")
    assert (found.rows[1].status, found.rows[1].gap) == ("violates_limits", None)
    assert set(found.results) == {"blind", "sort"}


@pytest.mark.exhaustive
def test_all_applicable_methods_run_by_default(data: dict[str, Any]) -> None:
    found = pl.compare({**data, "numbers": list(range(30))})
    names = [row.method for row in found.rows]
    assert "try_all" not in names
    assert {"sort", "worker_sort", "stroll", "first"} <= set(names)


def test_auto_is_listed_with_the_method_that_it_selected(data: dict[str, Any]) -> None:
    assert pl.compare(data, ["auto"]).rows[0].method == "auto (sort)"


def test_unknown_method_is_refused(data: dict[str, Any]) -> None:
    with pytest.raises(pl.InputError, match="method-unknown"):
        pl.compare(data, ["sort", "frist"])


def test_ctrl_c_ends_the_comparison_and_keeps_finished_rows(data: dict[str, Any]) -> None:
    def interrupt(progress: Progress, answer: Answer | None) -> None:
        raise KeyboardInterrupt

    found = pl.compare(data, ["first", "stroll", "sort"], progress=interrupt)
    assert [row.status for row in found.rows] == ["feasible", "unknown", None]
    assert found.rows[2].message == "not run: interrupted"


def test_a_comparison_renders_as_json_and_as_a_notebook_table(
    data: dict[str, Any], tmp_path: Path
) -> None:
    found = pl.compare(data, ["sort", "first"])
    values = json.loads(found.model_dump_json())
    bounds = {"bound", "bound_source", "bound_scope"}
    assert set(values) == {"problem", "name", *bounds, "rows", "gain"}
    assert "<table>" in found._repr_html_()
    assert str(found).startswith("`sort` and `first` reach the same total, 8.")
    assert str(pl.Comparison.model_validate(values)) == str(found)


def test_an_alias_of_a_method_runs_only_if_requested() -> None:
    path = Path(__file__).parents[2] / "instances" / "hierarchical_sharding" / "w1_a1.yaml"
    assert {"mics", "hsdp"} & {row.method for row in pl.compare(path).rows} == {"mics"}
    assert "hsdp" in {row.method for row in pl.compare(path, ["hsdp"]).rows}
