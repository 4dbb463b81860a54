"""The re-check, which shares no code with the search, agrees with it and refuses false optima."""

from typing import Any

import numpy as np
import pytest
from random_instances.wan_training import draw
from repeats import repeated

import planner as pl
from planner.models.wan_training import check_certificate
from planner.models.wan_training.certificate import EnumerationCertificate
from planner.models.wan_training.costs import candidates, score_plan
from planner.models.wan_training.verification import objective_of, optimum, variants_within_limits
from planner.solvers.contract import Run
from planner.solvers.wan_training import exhaustive


@repeated("seed", range(25), quick=1, in_ci=6)
def test_search_and_recheck_price_all_plans_alike(seed: int) -> None:
    """Same plans, costs and objectives on random instances, and the same optimum."""
    instance = pl.load(draw(np.random.default_rng(seed)))
    searched = {str(variant): score_plan(instance, plan) for variant, plan in candidates(instance)}
    checked = {
        str(plan): (objective_of(instance, plan), costs)
        for plan, costs in variants_within_limits(instance)
    }
    assert searched.keys() == checked.keys()
    for name, worth in searched.items():
        value, costs = checked[name]
        assert worth.costs == pytest.approx(costs, rel=1e-12)
        assert worth.value == (None if value is None else pytest.approx(value, rel=1e-10))
    result = pl.solve(instance)
    assert result.status == ("infeasible" if optimum(instance) is None else "optimal")
    assert result.bound_source in ("enumeration", None)
    # Ties go to less memory, then to a shorter period, then to less staleness.
    assert [each.value for each in result.objectives] == [
        pytest.approx(each.bound, rel=1e-9) for each in result.objectives
    ]


@pytest.mark.parametrize("objective", ["utilisation", "required_bandwidth"])
def test_an_overlooked_optimum_is_found(make: Any, objective: str) -> None:
    """A search that left out the best schedule has a front that is sound in itself, and fails."""
    fields = {"objective": objective, "target_utilisation": 0.9}
    instance, part = make(**fields), make(choices__schedules=["dp", "diloco"], **fields)
    claimed = exhaustive.solve(part, Run()).certificate
    assert isinstance(claimed, EnumerationCertificate)
    assert check_certificate(part, claimed).violations == ()
    count = sum(1 for _ in variants_within_limits(instance))
    false = EnumerationCertificate(**{**dict(claimed), "variants": count})
    found = [violation.where for violation in check_certificate(instance, false).violations]
    assert any(where.endswith("is missing") for where in found)
    assert any(where.startswith("claimed") for where in found)


@pytest.mark.parametrize("rule", ["continuous", "grid"])
@pytest.mark.parametrize(("target", "gbit"), [(0.5, 16), (0.75, 48), (0.9, 144), (0.3, 48 / 7)])
def test_a_target_missed_by_rounding_is_reached(
    make: Any, rule: str, target: float, gbit: float
) -> None:
    """One layer waits for its whole all-reduce: 16 Gbit beside a second of computing."""
    instance = make(
        model={"layers": 1, "parameters": 1e9, "step_time": "1 s"},
        choices={"schedules": ["dp"]},
        objective="required_bandwidth",
        target_utilisation=target,
        search={"rule": rule, "lowest": "1 Gbit/s", "highest": f"{gbit!r} Gbit/s"},
    )
    result = pl.solve(instance)
    assert (result.status, result.verified) == ("optimal", True)
    assert result.value == pytest.approx(gbit / 8 * 1e9, rel=1e-9)
