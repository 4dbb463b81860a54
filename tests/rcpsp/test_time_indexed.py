"""Multipliers for every period, and the genetic search that starts from their schedule."""

import itertools
from unittest import mock

import numpy as np
import pytest
from random_instances.rcpsp import draw_modes, with_dates
from reference_optima.rcpsp import optimum
from repeats import repeated

import planner as pl
from benchmarks.subjects.scheduling.rcpsp_modes import draw
from benchmarks.support.projects import building_site
from planner.models.rcpsp import check_certificate, evaluate, tardiness
from planner.models.rcpsp.certificate import BoundsCertificate, OverrunProof, TardinessProof
from planner.models.rcpsp.explain import _overrun_reason
from planner.solvers.contract import Run
from planner.solvers.rcpsp.modes import genetic, steps
from planner.solvers.rcpsp.modes.generation import improving
from planner.solvers.rcpsp.modes.multipliers import Guide, lagrangian, overruns


def never():
    return False


def one_crew(capacity, demands):
    rows = [
        {"name": f"a{at}", "duration": 2, "demand": {"crew": units}, "due": 2}
        for at, units in enumerate(demands)
    ]
    resources = [{"name": "crew", "capacity": capacity}]
    head = {"problem": "rcpsp", "objective": "weighted_tardiness"}
    return pl.load({**head, "resources": resources, "activities": rows})


def feasible(rng):
    """Return a small instance, with dates every other time, and its optimum."""
    while True:
        data = draw_modes(rng)
        instance = pl.load(with_dates(data, rng) if rng.random() < 0.5 else data)
        if len(data["activities"]) <= 5 and (best := optimum(instance)) is not None:
            return instance, int(best)


@pytest.mark.parametrize("capacity", [1, 6, 7, 12])
def test_demands_that_fit_together_still_fit_when_rounded(capacity):
    demands = np.arange(1, capacity + 1)
    project = one_crew(capacity, demands.tolist()).project
    held, limits = tardiness.capacities(project, np.arange(tardiness.ROUNDINGS))
    most = np.zeros((capacity + 1, len(limits)), int)
    for room, units in itertools.product(demands, demands):
        if units <= room:
            most[room] = np.maximum(most[room], most[room - units] + held[units - 1])
    assert most[capacity].tolist() == limits.tolist()


def test_rounded_demands_show_that_large_activities_run_one_by_one():
    instance = one_crew(10, [6, 6, 6, 6])
    (value, proof), _ = lagrangian(instance.project, np.array([2, 4, 6, 8]), 400, never)
    checked = check_certificate(instance, BoundsCertificate(value=value, proof=proof))
    assert checked.bounds == {"weighted_tardiness": 0 + 2 + 4 + 6}


def test_a_multiplier_on_a_rounded_copy_names_its_resource():
    resources = [{"name": "crew", "capacity": 10}, {"name": "crane", "capacity": 10}]
    activities = [{"name": "a", "duration": 2, "demand": {"crew": 6, "crane": 6}}]
    instance = pl.load({"problem": "rcpsp", "resources": resources, "activities": activities})

    # The columns are the crew, the crane, and copy 3, which is of the crane.
    proof = OverrunProof(horizon=1, periods=[0, 0, 4096], rounded=[3], budgets=[], arcs=[], kept=[])
    assert _overrun_reason(instance.project, proof).where == "crane"


@repeated("seed", range(100), quick=8)
def test_no_multipliers_of_rounded_resources_exceed_the_optimum(seed):
    rng = np.random.default_rng([4, seed])
    instance, best = feasible(rng)
    project = instance.project
    horizon = int(rng.integers(project.horizon + 1)) if project.minimises_tardiness else best
    resources = int(project.renewable.sum())
    for density in (0.02, 0.1, 0.5):
        rounded = rng.permutation(tardiness.ROUNDINGS * resources)[:2]
        periods = rng.random(horizon * (resources + len(rounded))) < density
        multipliers = {
            "periods": 4096 * periods,
            "horizon": horizon,
            "budgets": 0 * project.capacity[~project.renewable],
            "arcs": 0 * project.arcs[:, 0],
            "kept": rng.permutation(len(project.arcs))[:1],
            "rounded": rounded,
        }
        if project.minimises_tardiness:
            assert tardiness.proved_bound(project, TardinessProof(**multipliers), 0) <= best
        else:
            assert not tardiness.overruns(project, OverrunProof(**multipliers))


@pytest.mark.parametrize(
    "change",
    [
        {"rounded": [5]},
        {"rounded": [-1]},
        {"rounded": [0, 0], "periods": [0] * 3},
    ],
)
def test_multipliers_of_what_does_not_exist_are_refused(change):
    instance = one_crew(10, [6, 6])
    valid = {"periods": [0, 0], "horizon": 1, "budgets": [], "arcs": [], "kept": [], "rounded": [0]}
    for fields, codes in ((valid, []), (valid | change, ["certificate-shape"])):
        certificate = BoundsCertificate(value=0, proof=TardinessProof(**fields))
        assert [each.code for each in check_certificate(instance, certificate).violations] == codes


@repeated("seed", range(100), quick=1, in_ci=8)
def test_bred_plans_are_valid_and_no_worse_than_the_first(seed):
    rng = np.random.default_rng([5, seed])
    while True:
        instance, best = feasible(rng)
        project = instance.project
        plans = list(improving(project, rng.random(len(project.activity_of)), rng, 1, never))
        if plans and genetic.fits(project, plans[0]):
            break
    guide = Guide(np.ones(len(project.activity_of)), np.zeros(len(project.first_mode)))
    population = genetic.Population(project, plans[0], guide, rng)
    for progress in np.linspace(0, 1, 10):
        evaluation = evaluate(
            instance, population.breed(progress, project.max_objective + 1) or plans[0]
        )
        assert not evaluation.violations
    assert best <= evaluation.objective.value <= project.objective(project.ends(plans[0]))


@pytest.mark.exhaustive
def test_the_relaxation_guides_the_search_to_shorter_plans():
    instance = pl.load(draw(40, 3, breaks=True, seed=1))
    project, rng = instance.project, np.random.default_rng(0)
    *_, plan = improving(project, project.load.sum(axis=1).astype(float), rng, 30, never)
    sampled = project.objective(project.ends(plan))
    tried = list(overruns(project, sampled // 2, sampled, 100, never))
    population = genetic.Population(project, plan, tried[-1][1], rng)
    bred = [population.breed(progress, sampled) for progress in np.linspace(0, 1, 20)]
    evaluation = evaluate(instance, bred[-1])
    assert not evaluation.violations
    assert max(proof.horizon for proof, _ in tried if proof) < evaluation.objective.value < sampled


def unguided(project, plan):
    guide = Guide(np.ones(len(project.activity_of)), np.zeros(len(project.first_mode)))
    return genetic.Population(project, plan, guide, np.random.default_rng(0))


def first_plan(project):
    cost = project.duration.astype(float)
    return next(improving(project, cost, np.random.default_rng(0), 30, never))


@repeated("seed", range(15), quick=1, in_ci=4)
def test_breeding_reaches_the_optimum_under_maximum_lags(seed):
    data = building_site(5, seed)
    data["time_lags"] = [{"from": "a0", "to": "a1", "max": 7}, {"from": "a2", "to": "a4", "max": 4}]
    data["resources"][-1]["capacity"] = 30
    instance = pl.load(data)
    project = instance.project
    plan = first_plan(project)
    assert genetic.fits(project, plan)
    population = unguided(project, plan)
    for progress in np.linspace(0, 1, 15):
        plan = population.breed(progress, project.objective(project.ends(plan))) or plan
        evaluation = evaluate(instance, plan)
        assert not evaluation.violations
    assert evaluation.objective.value == optimum(instance)


@pytest.mark.exhaustive
def test_breeding_improves_a_project_with_many_tight_maximum_lags():
    instance = pl.load(building_site(40, 4))
    project = instance.project
    plan = first_plan(project)
    population = unguided(project, plan)
    bred = [population.breed(0.5, project.objective(project.ends(plan))) for _ in range(25)]
    assert any(bred)
    assert not any(evaluate(instance, each).violations for each in bred if each)


def test_a_poor_guide_does_not_hide_the_orders_by_urgency():
    data = one_crew(1, [1] * 40).model_dump(exclude_unset=True)
    for at, activity in enumerate(data["activities"]):
        activity["due"] = 2 * (40 - at)
    project = pl.load(data).project
    known = project.plan(2 * np.arange(40), project.first_mode)
    assert (
        project.objective(project.ends(unguided(project, known).breed(0, project.max_objective)))
        == 0
    )


def test_breeding_ends_early_without_feasible_children():
    project = pl.load(building_site(20, 1)).project
    found = steps.Search(project, Run(previous=first_plan(project)))
    with mock.patch.object(genetic.Population, "breed", return_value=None) as breed:
        found.breed(100, 1.0)
    assert 0 < breed.call_count <= 31


def test_activities_without_a_due_date_give_way_within_one_generation():
    data = one_crew(1, [1] * 40).model_dump(exclude_unset=True)
    for at, activity in enumerate(data["activities"]):
        activity.update(due=2 * (at - 19) if at >= 20 else 0, weight=int(at >= 20))
    project = pl.load(data).project
    known = project.plan(2 * np.arange(40), project.first_mode)
    with mock.patch.object(genetic, "urgent_first", return_value=known.start):
        population = unguided(project, known)
    before = population._evaluate(population._schedules)[0].min()
    assert (
        project.objective(project.ends(population.breed(0, project.max_objective))) < 0.7 * before
    )
