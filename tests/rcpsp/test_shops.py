"""Job shops: the tabu search, and the bound of one machine."""

import itertools

import numpy as np
from reference_optima.rcpsp import optimum
from repeats import repeated

import planner as pl
from benchmarks.support.projects import job_shop
from planner.models.rcpsp import check_certificate, evaluate
from planner.models.rcpsp.certificate import BoundsCertificate, CliqueProof
from planner.models.rcpsp.cliques import clique_value, one_machine
from planner.models.rcpsp.plan import SchedulePlan
from planner.solvers.contract import Budget, Run
from planner.solvers.rcpsp import by_cpsat
from planner.solvers.rcpsp.generation import network, serial
from planner.solvers.rcpsp.tabu import Tabu, is_shop


def irregular(jobs, machines, rng):
    """Return a shop with milestones, releases, minimum lags and activities without a machine."""
    data = job_shop(jobs, machines, int(rng.integers(1000)))
    rows = data["activities"]
    for row in rows:
        row["duration"] = int(rng.integers(0, 9))
        row["earliest_start"] = int(rng.integers(-20, 9).clip(0))
        row["demand"] = row["demand"] if rng.random() < 0.9 else {}
    pairs = np.sort([rng.choice(len(rows), 2, replace=False) for _ in range(jobs)])
    lags = [
        {"from": rows[i]["name"], "to": rows[j]["name"], "min": int(rng.integers(6))}
        for i, j in pairs
    ]
    return pl.load(data | {"time_lags": lags})


@repeated("seed", range(100), quick=1, in_ci=2)
def test_every_tabu_schedule_is_feasible(seed):
    rng = np.random.default_rng(seed)
    instance = irregular(6, 4, rng)
    view = instance.view
    assert is_shop(view)
    tabu = Tabu(view, serial(network(view), rng.random(view.activities)), rng)
    for _ in range(150):
        list(tabu.improvements(1, lambda: False))
        plan = SchedulePlan(start=view.without_origin(tabu.start))
        assert not evaluate(instance, plan).violations


@repeated("seed", range(60), quick=3)
def test_small_shops_are_solved(seed):
    instance = irregular(3, 3, np.random.default_rng(seed))
    answer = by_cpsat.opening(instance, Run()) or by_cpsat.solve(instance, Run())
    assert evaluate(instance, answer.plan).objective.value == optimum(instance)
    assert check_certificate(instance, answer.certificate).bounds["makespan"] == optimum(instance)


@repeated("workers", [1, 2], quick=0)
def test_the_portfolio_closes_a_shop(workers):
    answer = by_cpsat.solve(pl.load(job_shop(10, 10, 0)), Run(Budget(workers=workers)))
    assert answer.objective == answer.solver_bound == 851


def test_the_machine_bound_is_the_best_subset():
    view = pl.load(job_shop(5, 3, 1)).view
    subsets = [
        np.array(members)
        for work in view.energy.T
        for size in range(1, 6)
        for members in itertools.combinations(np.flatnonzero(work), size)
    ]
    assert one_machine(view)[0] == max(clique_value(view, members) for members in subsets)


def test_the_machine_bound_is_verified_at_any_size():
    instance = pl.load(job_shop(130, 5, 0))
    value, members = one_machine(instance.view)
    certificate = BoundsCertificate(value=value, proof=CliqueProof(members=members))
    assert check_certificate(instance, certificate).bounds == {"makespan": value}
    mixed = BoundsCertificate(value=1, proof=CliqueProof(members=np.arange(10)))
    assert check_certificate(instance, mixed).violations
