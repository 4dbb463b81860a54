"""Table rows that are generated on demand agree with the full plan."""

from typing import Any

import numpy as np
import pytest

import planner as pl
from planner.formats.flow_splitting.plans.rows import part_rows
from planner.models.flow_splitting.plan import Rule, RulePlan
from planner.models.flow_splitting.reporting.table import table
from planner.results.instance import instance_of


def fabric(**workload: Any) -> dict[str, Any]:
    """Return an instance on 3 leaves of 4 hosts with 5 spines."""
    topology = {"kind": "leaf_spine", "leaves": 3, "spines": 5, "hosts_per_leaf": 4,
                "link_rate": "1 GB/s", "nic_rate": "1 GB/s"}  # fmt: skip
    return {"problem": "flow_splitting", "schema_version": 1, "name": "small",
            "topology": topology, "workload": {"splitting": "whole", **workload}}  # fmt: skip


@pytest.mark.parametrize("placement", ["block", "striped"])
@pytest.mark.parametrize("rule", ["rotation", "source_index", "target_index"])
def test_rules_for_single_flows(placement: str, rule: str) -> None:
    """All-to-all in closed form gives each flow the spine that the listed rule gives it."""
    collective = {"operation": "all_to_all", "size": "12 MB", "placement": placement, "ranks": 12}
    instance = pl.load(fabric(collective=collective))
    plan = RulePlan(rules=(Rule(rule=rule, spines=5),))
    found = table(instance, plan)
    listed = list(part_rows(instance, plan))
    columns = {column.name: column.values.tolist() for column in found.columns}
    assert columns["flow"] == [row.flow for row in listed]
    assert columns["spine"] == [row.path[1] for row in listed]
    assert columns["from"] == [row.source for row in listed]
    assert columns["to"] == [row.target for row in listed]
    some = np.array([5, 17, 40])
    assert found.make(some)[-1].values.tolist() == [columns["spine"][row] for row in some]


def test_rows_and_flows_within_racks_sum_to_the_subflow_count() -> None:
    flows = [("host0", "host1", 3.0), ("host0", "host5", 6.0), ("host2", "host9", 4.0)]
    listed = [{"from": a, "to": b, "size": f"{size} MB"} for a, b, size in flows]
    result = pl.solve(fabric(flows=listed))
    found = table(instance_of(result), result.plan)
    assert (len(found), result.metrics["parts"]) == (2, 3)
    assert found.head(1).unlisted.endswith("count as subflows but have no row: 1")
    result = pl.solve(fabric(flows=listed[1:]))
    assert table(instance_of(result), result.plan).unlisted == ""
