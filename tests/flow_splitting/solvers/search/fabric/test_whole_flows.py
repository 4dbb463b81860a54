"""Exact routing of unsplittable flows by CP-SAT and by the ILP in PuLP."""

import numpy as np
import pytest
from random_instances import flow_splitting as samples

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting import Instance
from planner.models.flow_splitting.proofs.enumeration import optimum
from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.search.fabric.unsplittable import by_cpsat, by_milp

METHODS = pytest.mark.parametrize("method", [by_cpsat, by_milp], ids=["exact", "milp"])
GAP = [(0, 1, 2), (2, 3, 2), (3, 0, 2), (3, 1, 2), (0, 3, 1), (0, 2, 1), (1, 2, 1), (1, 0, 1),
       (1, 3, 1), (1, 0, 1)]  # fmt: skip


def one_worker(**options):
    """Return a run whose result does not depend on timing."""
    return Run(Budget(workers=1), options=options)


@pytest.fixture(scope="module")
def gap(on_fabric):
    """Ten flows that fit into time 1 when cut, and into 1.5 at best when whole."""
    flows = [(f"leaf{source}", f"leaf{target}", size) for source, target, size in GAP]
    return on_fabric(
        leaves=4, spines=2, link_rate=2.0, hosts_per_leaf=2, flows=flows, splitting="whole"
    )


@pytest.fixture(scope="module")
def hard(on_fabric):
    """Irregular flows on three unequal spines with a link down: no certificate closes the gap."""
    rng = np.random.default_rng(2)
    flows = [
        (f"leaf{a}", f"leaf{b}", round(float(rng.lognormal()), 2) + 0.01)
        for a in range(4) for b in range(4) if a != b for _ in range(2)
    ]  # fmt: skip
    groups = [{"count": 2, "link_rate": 2.0}, {"count": 1, "link_rate": 1.5}]
    failed = [{"leaf": "leaf0", "spine": "spine0"}]
    return on_fabric(
        leaves=4, spine_groups=groups, failed_links=failed, hosts_per_leaf=1, flows=flows,
        splitting="whole",
    )  # fmt: skip


@METHODS
def test_unsplittable_gap_is_proved(gap, judge, method):
    """Enumeration proves the unsplittable optimum of 1.5 without a solver."""
    found, bound = judge(gap, method.solve(gap, one_worker()))
    assert found.objective.value == pytest.approx(1.5, rel=1e-12)
    assert bound.bounds["completion_time"] == pytest.approx(1.5, rel=1e-12)
    assert bound.source == "enumeration"


@METHODS
@pytest.mark.parametrize(
    ("sizes", "spines", "best"),
    [([5, 5, 4, 4, 3, 3, 3], 3, 9.0), ([7, 7, 6, 6, 5, 5, 4, 4, 4], 4, 12.0)],
)
def test_unequal_sizes(parallel, judge, method, sizes, spines, best):
    """Where longest-first is 11 and 15, the optimum is 9 and 12."""
    instance = parallel(sizes, spines=spines, splitting="whole")
    found, bound = judge(instance, method.solve(instance, one_worker()))
    assert found.objective.value == pytest.approx(best, rel=1e-12)
    assert bound.bounds["completion_time"] == pytest.approx(best, rel=1e-12)


@pytest.mark.exhaustive
def test_solver_reported_bounds_close_the_gap_that_certificates_leave(hard, judge):
    values = []
    for method, solver, options in (
        (by_cpsat, "CP-SAT", {}),
        (by_milp, "HiGHS", {}),
        (by_milp, "CBC", {"backend": "cbc"}),
        (by_milp, "OR-Tools", {"backend": "ortools"}),
    ):
        run = one_worker(**options)
        answer = method.solve(hard, run)
        found, bound = judge(hard, answer)
        assert bound.bounds["completion_time"] < found.objective.value
        assert answer.solver == solver
        assert answer.solver_bound == pytest.approx(found.objective.value, rel=1e-6)
        assert answer.deterministic
        told = [point.bound for point in run.trace if point.bound is not None]
        assert told == sorted(told)
        values.append(found.objective.value)
    assert values == pytest.approx([values[0]] * len(values), rel=1e-9)


@METHODS
def test_parallel_links_are_separate(on_fabric, judge, method):
    """Flows 3, 3, 2, 2, 2 on two lanes take 6 at best, and every subflow names its lanes."""
    flows = [("leaf0", "leaf1", size) for size in (3, 3, 2, 2, 2)]
    instance = on_fabric(
        leaves=2, spines=1, parallel_links=2, hosts_per_leaf=1, flows=flows, splitting="whole"
    )
    answer = method.solve(instance, one_worker())
    found, _ = judge(instance, answer)
    assert found.objective.value == pytest.approx(6.0, rel=1e-12)
    assert set(answer.plan.up_lane.tolist()) == {0, 1}


@METHODS
def test_time_limit_keeps_a_plan_and_claims_nothing(hard, judge, method):
    """A run that is over keeps the longest-first plan, and its bound is not the plan's value."""
    answer = method.solve(hard, Run(Budget(time_limit=5.0), elapsed=6.0))
    found, bound = judge(hard, answer)
    assert answer.stopped_by == "time"
    assert answer.solver_bound is None
    assert bound.bounds["completion_time"] < found.objective.value


@METHODS
@pytest.mark.parametrize("splitting", ["free", "equal"])
def test_refuses_splittable_flows_with_a_suggested_fix(parallel, method, splitting):
    instance = parallel([1.0, 2.0], spines=2, splitting=splitting)
    assert "workload.splitting" in method.refuses(instance)
    with pytest.raises(CapabilityError):
        method.solve(instance, one_worker())


def test_refuses_too_many_choices(on_fabric, monkeypatch):
    """A step with more choices than the limit is refused, with the figures."""
    monkeypatch.setattr(by_milp, "MAX_CHOICES", 5)
    instance = on_fabric(leaves=3, spines=2, demands={"uniform": 1.0}, splitting="whole")
    assert "12 choices" in by_milp.refuses(instance)


@METHODS
def test_unreachable_pair_is_infeasible(on_fabric, method):
    failed = [{"leaf": "leaf0", "spine": "spine0"}]
    instance = on_fabric(
        leaves=2, spines=1, failed_links=failed, demands={"uniform": 1.0}, splitting="whole"
    )
    assert method.solve(instance, one_worker()).infeasible


@pytest.mark.exhaustive
@METHODS
def test_random_instances_reach_the_enumerated_optimum(judge, method):
    taken = 0
    for seed in range(60):
        data = samples.draw(np.random.default_rng(seed)) | {"pin": {}}
        data["workload"]["splitting"] = "whole"
        instance = Instance.model_validate(data, context={"normalised": True})
        if method.refuses(instance) is not None:
            continue
        found, _ = judge(instance, method.solve(instance, one_worker()))
        best = optimum(instance)
        assert best is None or found.objective.value == pytest.approx(best, rel=1e-9)
        taken += 1
    assert taken >= 20
