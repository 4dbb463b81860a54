"""Equal splitting: published subflow counts per leaf pair, full fabrics, and the use of slack."""

import numpy as np
import pytest

from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.symmetric import equal_parts


@pytest.mark.parametrize(
    ("flows", "spines", "parts"),
    [
        (2, 3, 6),
        (3, 4, 12),
        (4, 6, 12),
        (15, 16, 240),
        (16, 16, 16),
        (33, 32, 64),
        (63, 64, 4032),
    ],
)
def test_subflows_of_one_pair(parallel, judge, flows, spines, parts):
    """Of n flows on s paths, r = n mod s are split into s / gcd(r, s) subflows each."""
    instance = parallel([1.0] * flows, spines=spines, splitting="equal")
    found, _ = judge(instance, equal_parts.solve(instance, Run()))
    assert found.objective.value == pytest.approx(flows / spines, rel=1e-12)
    assert found.metrics["parts"] == parts
    assert found.metrics["split_flows"] == flows % spines


def test_rounding_loses_no_flow(between_leaves, judge):
    """35 of 128,035 flows do not fit on 64 links, and are split as 35 flows alone would be."""
    source, target = np.zeros(128_035, dtype=int), np.ones(128_035, dtype=int)
    fields = {"leaves": 2, "spines": 64, "link_rate": 0.7, "splitting": "equal"}
    instance = between_leaves(source, target, 0.1, **fields)
    found, _ = judge(instance, equal_parts.solve(instance, Run()))
    assert found.metrics["split_flows"] == 35
    assert found.metrics["parts"] == 128_000 + 35 * 64


def test_fabric_wide_planning_splits_fewer_flows_than_per_host_planning(on_fabric, judge):
    """A cross-rack halving-doubling step needs no split: 256 subflows instead of 4,096."""
    instance = on_fabric(
        leaves=16,
        spines=16,
        hosts_per_leaf=16,
        splitting="equal",
        collective={
            "operation": "all_reduce",
            "algorithm": "halving_doubling",
            "size": 256.0,
            "step": 4,
        },
    )
    found, _ = judge(instance, equal_parts.solve(instance, Run()))
    assert (found.metrics["parts"], found.metrics["split_flows"]) == (256, 0)


def test_several_destinations_share_the_rule(on_fabric, judge):
    """Six flows per leaf on four spines: four stay unsplit, two are split in halves, to 1.5."""
    instance = on_fabric(leaves=7, spines=4, demands={"uniform": 1.0}, splitting="equal")
    found, bound = judge(instance, equal_parts.solve(instance, Run()))
    assert found.objective.value == pytest.approx(1.5, rel=1e-12)
    assert found.metrics["split_flows"] == 14
    assert found.metrics["parts"] == 28 + 14 * 2
    assert bound.bounds["completion_time"] == pytest.approx(1.5, rel=1e-9)


def test_slack_reduces_the_subflows():
    """With a capacity of 1/2, halves suffice where perfect balance would need thirds."""
    assert equal_parts.min_subflows_per_flow(1, 3, 1 / 3) == 3
    assert equal_parts.min_subflows_per_flow(1, 3, 0.5) == 2
    assert equal_parts.min_subflows_per_flow(3, 4, 0.75) == 4


def test_disjoint_pairs_use_their_surviving_links(on_fabric, judge):
    failed = [{"leaf": "leaf0", "spine": "spine0"}]
    flows = [("leaf0", "leaf1", 2)] * 5 + [("leaf1", "leaf0", 1)]
    instance = on_fabric(leaves=2, spines=4, failed_links=failed, flows=flows, splitting="equal")
    found, _ = judge(instance, equal_parts.solve(instance, Run()))
    assert found.objective.value == pytest.approx(10 / 3, rel=1e-12)
    assert found.metrics["split_flows"] == 2


@pytest.mark.parametrize(
    ("fields", "word"),
    [
        ({"splitting": "whole", "demands": {"uniform": 1.0}}, "whole"),
        ({"flows": [("leaf0", "leaf1", 1), ("leaf0", "leaf1", 2)]}, "differ in size"),
        ({"flows": [("leaf0", "leaf1", 1), ("leaf0", "leaf2", 2)]}, "differ in size"),
    ],
)
def test_unsplittable_and_unequal_flows_are_refused_with_a_reason(on_fabric, fields, word):
    assert word in equal_parts.refuses(on_fabric(leaves=3, spines=3, **fields))
