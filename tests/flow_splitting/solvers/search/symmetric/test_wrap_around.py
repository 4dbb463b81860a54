"""The wrap-around rule: worked examples, minimal subflow counts, and the use of slack."""

from math import gcd

import numpy as np
import pytest

from planner.models.base.errors import CapabilityError
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.symmetric import matchings

TWO_SPEEDS = [{"count": 2, "link_rate": 2.0}, {"count": 2, "link_rate": 1.0}]


@pytest.mark.parametrize(
    ("flows", "spines"), [(2, 3), (3, 4), (4, 6), (15, 16), (16, 16), (33, 32), (63, 64)]
)
def test_equal_flows_take_the_fewest_subflows(parallel, judge, flows, spines):
    """n equal flows on s links need n + s - gcd(n, s) subflows, as the certificate proves."""
    instance = parallel([1.0] * flows, spines=spines)
    found, bound = judge(instance, matchings.solve(instance, Run()))
    assert found.objective.value == pytest.approx(flows / spines, rel=1e-12)
    assert found.metrics["parts"] == bound.bounds["parts"] == flows + spines - gcd(flows, spines)


@pytest.mark.exhaustive
@pytest.mark.parametrize(("flows", "spines"), [(777_777, 60)])
def test_rounding_loses_no_flow(between_leaves, judge, flows, spines):
    """A remainder of a few flows out of a million is split as exactly as a few flows alone."""
    source, target = np.zeros(flows, dtype=int), np.ones(flows, dtype=int)
    instance = between_leaves(source, target, 0.1, leaves=2, spines=spines, link_rate=0.7)
    found, bound = judge(instance, matchings.solve(instance, Run()))
    assert found.metrics["parts"] == bound.bounds["parts"] == flows + spines - gcd(flows, spines)


def test_balanced_groups_are_not_split(parallel, judge):
    """Sizes 5, 5, 4, 4, 3, 3, 3 pack exactly into three links of capacity 9."""
    instance = parallel([5, 5, 4, 4, 3, 3, 3], spines=3)
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert (found.objective.value, found.metrics["parts"]) == (9.0, 7)


def test_unequal_capacities(parallel, judge):
    """Five unit flows on capacities 2, 2, 1, 1 finish at 5/6 with 8 subflows."""
    instance = parallel([1.0] * 5, spine_groups=TWO_SPEEDS)
    found, bound = judge(instance, matchings.solve(instance, Run()))
    assert found.objective.value == pytest.approx(5 / 6, rel=1e-12)
    assert found.metrics["parts"] == bound.bounds["parts"] == 8


def test_uniform_demand_on_a_fabric(on_fabric, judge):
    """With all leaves saturated, the time is 15/16 and the proved minimum is 480 subflows."""
    instance = on_fabric(leaves=16, spines=16, demands={"uniform": 1.0})
    found, bound = judge(instance, matchings.solve(instance, Run()))
    assert found.objective.value == pytest.approx(15 / 16, rel=1e-12)
    assert found.metrics["parts"] == bound.bounds["parts"] == 480


def test_mixed_speeds_on_a_fabric(on_fabric, judge):
    """Eight fast and eight slow spines: 10.0, with as few subflows as the certificate allows."""
    groups = [{"count": 8, "link_rate": 2.0}, {"count": 8, "link_rate": 1.0}]
    instance = on_fabric(leaves=16, spine_groups=groups, demands={"uniform": 16.0})
    found, bound = judge(instance, matchings.solve(instance, Run()))
    assert found.objective.value == pytest.approx(10.0, rel=1e-12)
    assert found.metrics["parts"] == bound.bounds["parts"] == 448


def test_a_nic_bottleneck_leaves_flows_unsplit_that_fit_a_link(on_fabric, judge):
    flows = [(f"host{n}", f"host{n + 3}", 4.0) for n in range(3)]
    tight = on_fabric(leaves=2, spines=4, hosts_per_leaf=3, flows=flows)
    roomy = on_fabric(leaves=2, spines=4, hosts_per_leaf=3, nic_rate=1.0, flows=flows)
    parts = [
        judge(instance, matchings.solve(instance, Run()))[0].metrics["parts"]
        for instance in (tight, roomy)
    ]
    assert parts == [6, 3]


def test_disjoint_pairs_are_split_over_their_own_surviving_links(on_fabric, judge):
    failed = [{"leaf": "leaf0", "spine": "spine1"}, {"leaf": "leaf3", "spine": "spine2"}]
    flows = [("leaf0", "leaf1", 3), ("leaf1", "leaf0", 3), ("leaf2", "leaf3", 2)]
    instance = on_fabric(leaves=4, spines=4, failed_links=failed, flows=flows)
    found, bound = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == pytest.approx(1.0, rel=1e-12)
    assert bound.bounds["completion_time"] == pytest.approx(1.0, rel=1e-9)


def test_irregular_demand_on_identical_spines_meets_the_degree_bound(on_fabric, judge):
    matrix = [[0, 5, 2], [1, 0, 9], [4, 3, 0]]
    instance = on_fabric(leaves=3, spines=4, demands={"matrix": matrix})
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert found.objective.value == pytest.approx(11 / 4, rel=1e-12)


def test_slack_from_a_nic_bottleneck_leaves_both_pairs_unsplit(on_fabric, judge):
    groups = [{"count": 1, "link_rate": 2.0}, {"count": 1, "link_rate": 1.0}]
    flows = [("host0", "host2", 3), ("host1", "host4", 2)]
    instance = on_fabric(leaves=3, spine_groups=groups, hosts_per_leaf=2, nic_rate=1.0, flows=flows)
    found, _ = judge(instance, routing.solve(instance, Run()))
    assert (found.objective.value, found.metrics["split_flows"]) == (3.0, 0)


def test_equal_splits_and_single_link_failures_are_refused_with_a_reason(on_fabric):
    equal = on_fabric(leaves=4, spines=2, demands={"uniform": 1.0}, splitting="equal")
    assert "equal splits" in matchings.refuses(equal)
    failed = [{"leaf": "leaf0", "spine": "spine0"}]
    broken = on_fabric(leaves=3, spines=3, failed_links=failed, demands={"uniform": 1.0})
    assert "differ in their links" in matchings.refuses(broken)
    with pytest.raises(CapabilityError, match="differ in their links"):
        matchings.solve(broken, Run())
