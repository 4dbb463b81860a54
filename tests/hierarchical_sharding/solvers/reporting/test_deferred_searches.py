"""A headline prices other plans only in the steps that a time limit can end."""

import pytest

import planner as pl
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace
from planner.models.hierarchical_sharding.evaluation.accounting import CostAccumulator
from planner.results.performance import headline_parts
from planner.solvers.hierarchical_sharding.reporting import headline

pytestmark = pytest.mark.exhaustive


def expire(*arguments):
    raise TimeoutError


@pytest.mark.parametrize("changes", [[], ["policy.frameworks=[any]"]])
def test_a_plan_is_described_without_time_to_price_any(changes, monkeypatch):
    result = pl.solve(pl.new("hierarchical_sharding"), overrides=changes)
    monkeypatch.setattr(PlanSpace, "points", expire)
    monkeypatch.setattr(CostAccumulator, "add", expire)

    assert result.performance.skipped == "time_limit"
    assert "GiB peak" in dict(headline_parts(result).details)["memory"]


def test_the_baselines_do_not_wait_for_remarks(monkeypatch):
    monkeypatch.setattr(headline, "simpler_remark", expire)
    monkeypatch.setattr(headline, "custom_code_remark", expire)
    assert pl.solve(pl.new("hierarchical_sharding")).performance.baseline.gain > 1
