"""Parallel links that differ at the two ends of a spine."""

import pytest

import planner as pl


def data(topology: dict, splitting: str, sizes: tuple[float, ...]) -> dict:
    """Two leaves, one flow per size from the first to the second."""
    flows = [{"from": "leaf0", "to": "leaf1", "size": size} for size in sizes]
    return {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "two leaves",
        "units": "normalised",
        "topology": {"kind": "leaf_spine", "leaves": 2, **topology},
        "workload": {"splitting": splitting, "flows": flows},
    }


def test_lanes_that_differ_at_a_spine_cost_nothing() -> None:
    """One fast link up and two slow ones down carry 12 in 6, because subflows change lanes."""
    fast = {"leaf": "leaf0", "spine": "spine0", "up_rate": 2, "down_rate": 2, "parallel_links": 1}
    topology = {"spines": 1, "link_rate": 1, "parallel_links": 2, "link_overrides": [fast]}
    result = pl.solve(data(topology, "free", (6, 6)))
    assert result.status == "optimal"
    assert result.value == pytest.approx(6, rel=1e-9)


def test_a_method_that_cannot_change_lanes_at_a_spine_refuses() -> None:
    down = [{"leaf": "leaf0", "spine": "spine0", "links": 1}]
    fast = {"leaf": "leaf0", "spine": "spine0", "up_rate": 2, "down_rate": 2}
    topology = {"spines": 1, "link_rate": 1, "parallel_links": 2, "failed_links": down}
    topology["link_overrides"] = [fast]
    with pytest.raises(pl.CapabilityError, match="differ at the two ends"):
        pl.solve(data(topology, "free", (6, 6)), "equal_parts")
