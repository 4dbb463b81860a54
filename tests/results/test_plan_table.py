"""Plans as tables: the columns of a plan itself, and tables that add up to the metrics."""

from collections.abc import Callable
from pathlib import Path

import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.base.errors import CapabilityError
from planner.results.plan_table import cells, plan_table

INSTANCES = Path(__file__).parents[2] / "instances"


def test_columns_of_a_plan_without_a_table(solved: Callable[..., pl.Result]) -> None:
    """Where the problem has no table the plan's own columns are shown, or its fields."""
    assert solved().to_frame()["chosen"].tolist() == [1, 0]
    rule = plan_table(solved("first"))
    assert cells(rule)[0] == ["field", "value"]
    with pytest.raises(CapabilityError, match="holds no plan"):
        solved(choose=5).to_frame()


def test_a_loaded_result_gives_the_same_table_with_units_in_its_headings(tmp_path: Path) -> None:
    result = pl.solve(INSTANCES / "rcpsp" / "one_crane.yaml", "branching")
    result.save(tmp_path / "r.json")
    frame = pl.Result.load(tmp_path / "r.json").to_frame()
    assert frame.equals(result.to_frame())
    assert list(frame.columns[:3]) == ["activity", "start [periods]", "end [periods]"]
    assert frame["end [periods]"].max() == result.value


@pytest.mark.exhaustive
def test_routing_rules_are_expanded_only_for_the_requested_rows() -> None:
    result = pl.solve(INSTANCES / "flow_splitting" / "all_to_all_65536.yaml")
    table = plan_table(result)
    assert len(table) == 65_536 * (65_536 - 64)
    assert result.to_frame(2)["to"].tolist() == ["host64", "host65"]
    with pytest.raises(CapabilityError, match="ask for the first ones"):
        result.to_frame()


@repeated(
    "name",
    ["w5_mixed", pytest.param("five_levels_second_copy", marks=pytest.mark.slow), "amsp_7b"],
    quick=["amsp_7b"],
    in_ci=ALL,
)
def test_sharded_states_add_up_to_the_evaluated_memory(name: str) -> None:
    result = pl.solve(INSTANCES / "hierarchical_sharding" / f"{name}.yaml")
    frame = result.to_frame()
    sizes = frame.groupby("state")["per device [B]"].sum()
    for state, size in sizes.items():
        assert size == pytest.approx(result.metrics[f"memory_{state}"], rel=1e-9)


@repeated(
    "name",
    ["two_to_three", "wider_tensor_parallelism", "uneven_ranges"],
    quick=["uneven_ranges"],
    in_ci=(0, 2),
)
def test_fetched_bytes_add_up_to_the_resharding_objective(name: str) -> None:
    file = INSTANCES / "checkpoint_resharding" / f"{name}.yaml"
    result = pl.solve(file)
    assert result.to_frame()["fetches [B]"].sum() == pytest.approx(result.value)
    stored = pl.solve(file, "storage").to_frame()
    assert (stored["fetches [B]"] == stored["holds [B]"]).all()


def test_the_shares_of_matchings_add_up_to_the_gossip_rate() -> None:
    result = pl.solve(INSTANCES / "gossip_rates" / "cycle_5_matching.yaml")
    frame = result.to_frame()
    assert frame.groupby("matching")["share of rounds"].first().sum() == pytest.approx(1.0)
    assert frame["share of rounds"].sum() == pytest.approx(result.metrics["total_rate"])


def test_fragments_add_up_to_the_model_size_and_are_in_sending_order() -> None:
    file = INSTANCES / "wan_training" / "streaming_diloco_1b.yaml"
    frame = pl.solve(file, "streaming").to_frame()
    assert frame["size [B]"].sum() == pytest.approx(1e9 * 2)
    assert frame["sent after step"].is_monotonic_increasing


def test_names_of_the_user_hide_no_column() -> None:
    """A resource called like one of our columns leaves both in the table."""
    data = {
        "problem": "rcpsp",
        "schema_version": 1,
        "name": "twice",
        "resources": [{"name": "activity", "capacity": 1}],
        "activities": [{"name": "a", "duration": 2, "demand": {"activity": 1}}],
    }
    frame = pl.solve(data).to_frame()
    assert frame.shape == (1, 4)
    assert frame["activity"].to_numpy().tolist() == [["a", 1]]
