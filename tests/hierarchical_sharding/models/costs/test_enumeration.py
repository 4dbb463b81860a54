"""The enumeration that searches and checks share, against brute force through the evaluator."""

import itertools
import math
from collections.abc import Iterable, Iterator

import numpy as np
import pytest
from random_instances.hierarchical_sharding import draw
from reference_optima.hierarchical_sharding import optimum
from repeats import ALL, repeated

import planner as pl
from planner.models.base.arrays import FloatArray
from planner.models.base.errors import AuditError
from planner.models.hierarchical_sharding.costs import lattice, uniform
from planner.models.hierarchical_sharding.costs.collectives import collective_times
from planner.models.hierarchical_sharding.costs.lattice import all_chains, chain_count
from planner.models.hierarchical_sharding.costs.tables import objective_time
from planner.models.hierarchical_sharding.costs.uniform import uniform_front
from planner.models.hierarchical_sharding.evaluate import evaluate
from planner.models.hierarchical_sharding.frameworks.rules import FRAMEWORKS
from planner.models.hierarchical_sharding.hierarchy.divisors import vectors_of
from planner.models.hierarchical_sharding.plan import (
    MixedPlan,
    Sharding,
    ShardingPlan,
    Share,
    UniformPlan,
)
from planner.models.hierarchical_sharding.proofs.certificate import EnumerationCertificate
from planner.models.hierarchical_sharding.proofs.check import check_certificate
from planner.models.hierarchical_sharding.proofs.lagrangian import min_allowed_memory, mixed_bound
from planner.models.hierarchical_sharding.view import COLLECTIVES, View
from planner.solvers.contract import Run
from planner.solvers.hierarchical_sharding.common.uniform_optimum import certify, find_optimum
from planner.solvers.hierarchical_sharding.search.mixed import branch_and_bound as mixed


def sample(seed: int, *, is_mixed: bool) -> pl.Instance:
    """Return a random instance that allows mixed plans, or does not."""
    data = draw(np.random.default_rng(seed))
    data["policy"]["mixed"] = is_mixed
    for layer in data["model"].get("classes", []) if not is_mixed else []:
        layer.pop("expert_parallel", None)
    return pl.load(data)


def every_sharding(view: View, fanout: tuple[int, ...]) -> Iterator[Sharding]:
    """Yield all well-formed shardings in plain loops; the evaluator applies the policy."""
    levels = [
        [
            (p, q, g, o)
            for p, q, g, o in itertools.product(range(1, n + 1), repeat=4)
            if p % q == g % p == o % g == n % o == 0
        ]
        for n in fanout
    ]
    for widths in itertools.product(*map(view.bits, COLLECTIVES)):
        bits = dict(zip(COLLECTIVES, widths, strict=True))
        for chains in itertools.product(*levels):
            p, q, g, o = zip(*chains, strict=True)
            for keep in (False, True) if p == q and max(p) > 1 else (False,):
                yield Sharding(
                    parameters=p, secondary=q, gradients=g, optimizer=o, keep=keep, bits=bits
                )


def allowed_costs(instance: pl.Instance, plans: Iterable[ShardingPlan]) -> FloatArray:
    """Return (time, memory) of the plans that violate at most the memory limit."""
    costs = [
        [objective.value for objective in evaluation.objectives]
        for evaluation in (evaluate(instance, plan) for plan in plans)
        if all(violation.code == "memory-over-limit" for violation in evaluation.violations)
    ]
    return np.array(costs).reshape(-1, 2)


def assert_front_equals_brute_force(instance: pl.Instance) -> None:
    view = instance.view
    plans = (
        UniformPlan(sharding=sharding, schedule=schedule)
        for sharding in every_sharding(view, view.layers[0].fanout)
        for schedule in range(len(view.schedules))
    )
    costs = allowed_costs(instance, plans)
    for front in (find_optimum(view).front, uniform_front(view)):
        points = np.column_stack([front.time, front.memory])[:, None]
        is_attained = np.isclose(points, costs, rtol=1e-9, atol=1e-15).all(axis=2).any(axis=1)
        is_covered = (points <= costs * (1 + 1e-9)).all(axis=2).any(axis=0)
        assert is_attained.all()
        assert is_covered.all()
        assert (np.diff(front.memory) > 0).all()
        assert (np.diff(front.time) < 0).all()


@repeated("limit", [60, 400], quick=1)
def test_the_front_equals_brute_force(limit) -> None:
    """On the random instances that have at most `limit` plans."""
    compared = 0
    for seed in range(limit // 3):
        instance = sample(seed, is_mixed=False)
        view = instance.view
        widths = math.prod(len(view.bits(name)) for name in COLLECTIVES)
        chains = chain_count(view.layers[0].fanout, secondary=True)
        if chains * widths * len(view.schedules) <= limit:
            assert_front_equals_brute_force(instance)
            compared += 1
    assert compared >= 5


@repeated("framework", [*FRAMEWORKS, "deepspeed_mics"], quick=["deepspeed"], in_ci=ALL)
def test_the_front_of_a_framework_equals_brute_force(build, framework) -> None:
    """With the framework's own buffers, quantisation and `overlap: all`."""
    compute = {"microbatches": 2, "forward": "0.3 s", "backward": "0.5 s"}
    instance = build(
        model={"parameters": 1e10, "unit_parameters": 1e8},
        training=compute | {"overlap": "all", "exposed": 0.2},
        precision={"forward": [16, 8]},
        policy={"frameworks": [framework], "as_exported": True},
        objective="step_time",
    )
    assert_front_equals_brute_force(instance)


@repeated("limits", [{}, {"communicators": 2}], quick=[1], in_ci=ALL)
def test_mixed_plans_equal_brute_force(build, limits) -> None:
    """Optimum, bound and least memory of a dense layer and a layer of experts."""
    classes = [
        {"name": "dense", "parameters": 1e9, "unit_parameters": 1e7},
        {"name": "experts", "parameters": 1e9, "unit_parameters": 4e7, "expert_parallel": 2},
    ]
    instance = build(
        model={"classes": classes},
        training={"microbatches": 4},
        policy={"mixed": True},
        limits=limits | {"memory": "9.6 GB"},
    )
    view = instance.view
    shares = [
        [Share(layer=layer.name, count=1, sharding=s) for s in every_sharding(view, layer.fanout)]
        for layer in view.layers
    ]
    plans = (MixedPlan(shares=choice) for choice in itertools.product(*shares))
    time, memory = allowed_costs(instance, plans).T
    best, answer = time[memory <= view.memory].min(), mixed.solve(instance, Run())
    assert (answer.objective, optimum(instance)) == pytest.approx((best, best), rel=1e-9)
    assert time.min() < mixed_bound(view, answer.certificate.schedules) <= best
    assert min_allowed_memory(view) == pytest.approx(memory.min(), rel=1e-9)


def test_batches_hold_every_chain_once() -> None:
    """On a machine whose chains need several batches."""
    fanout = (8, 12, 36)
    batches, shape = list(all_chains(fanout, secondary=True)), [len(vectors_of(fanout))] * 4
    keys = np.concatenate([np.ravel_multi_index(batch.states, shape) for batch in batches])
    assert len(batches) > 1
    assert len(keys) == chain_count(fanout, secondary=True) == 590_625
    assert np.diff(np.sort(keys)).all()


@pytest.mark.parametrize("fanout", [(2, 360), (2, 12, 6), (4, 2, 3, 6)])
def test_batches_are_full_and_keep_the_order_that_breaks_ties(fanout, monkeypatch) -> None:
    (whole,) = all_chains(fanout, secondary=True)
    monkeypatch.setattr(lattice, "_split_levels", lattice._split_levels.__wrapped__)
    monkeypatch.setattr(lattice, "BATCH_SIZE", 128)
    batches = list(all_chains(fanout, secondary=True))
    assert len(batches) > 1
    assert all(128 <= len(batch) < 256 for batch in batches[:-1])
    assert np.array_equal(np.hstack([batch.states for batch in batches]), whole.states)


@pytest.mark.exhaustive
@repeated("count", [30, 250], quick=1)
def test_skipping_dominated_copies_keeps_the_front(count) -> None:
    """The check prunes secondary copies, and the search does not."""
    for seed in range(count):
        view = sample(seed, is_mixed=False).view
        full, pruned = find_optimum(view).front, uniform_front(view)
        np.testing.assert_allclose(pruned.memory, full.memory, rtol=1e-12, err_msg=str(seed))
        np.testing.assert_allclose(pruned.time, full.time, rtol=1e-9, atol=1e-15)


@pytest.mark.parametrize("measured", [("all_gather",), ("all_gather", "all_reduce")])
def test_cost_tables_and_evaluator_use_the_same_curve_for_an_unmeasured_collective(
    build, measured
) -> None:
    """A scatter runs at the efficiency of the gather, whatever that of the all-reduce."""
    shares = {"all_gather": 0.5, "all_reduce": 0.25}
    curves = [
        {"operation": name, "points": [{"size": "1 MB", "efficiency": shares[name]}]}
        for name in measured
    ]
    levels = [{"name": "node", "fanout": 8, "unit_bandwidth": "450 GB/s", "efficiency": curves}]
    instance = build({"kind": "hierarchy", "levels": levels})
    result = pl.solve(instance, "zero1")
    # 2 GB are scattered and gathered, 7/8 of it each, at half the rate.
    assert result.value == pytest.approx(2 * 1.75 / 225, rel=1e-12)
    machine, volume = instance.view.machine, np.array([2e9])
    seconds = collective_times(machine, vectors_of((8,)), volume, 1, "reduce_scatter")
    assert seconds[0, -1] == pytest.approx(1.75 / 225, rel=1e-12)


@pytest.mark.exhaustive
@repeated("count", [20, 60], quick=1)
def test_the_check_confirms_the_lagrangian_bound_of_mixed_plans(count) -> None:
    compared = 0
    for seed in range(count):
        instance = sample(seed, is_mixed=True)
        answer = mixed.solve(instance, Run())
        if answer.certificate is not None:
            assert check_certificate(instance, answer.certificate).violations == (), seed
            compared += answer.plan is not None
    assert compared >= count // 2


@pytest.mark.parametrize("part", ["value", "front"])
def test_a_wrong_optimum_is_caught(build, part) -> None:
    """A claim that leaves out the fastest plan, or names a faster one, is refused."""
    instance = build(training={"microbatches": 4})
    honest = certify(find_optimum(instance.view)).model_dump()
    if part == "value":
        false = honest | {"value": honest["value"] * 0.99}
    else:
        shorter = {name: honest[name][:-1] for name in ("front_memory", "front_time")}
        false = honest | shorter | {"value": shorter["front_time"][-1]}
    checked = check_certificate(instance, EnumerationCertificate(**false))
    assert checked.violations
    assert math.isclose(checked.bounds["communication_time"], 0.12, rel_tol=1e-12)


def test_the_evaluator_catches_a_wrong_cost_of_the_chosen_plan(build, monkeypatch) -> None:
    """Search and certificate check then agree with each other, but not with the evaluator."""
    instance = build(training={"microbatches": 4})
    assert pl.solve(instance, "exhaustive").verified
    monkeypatch.setattr(uniform, "objective_time", lambda *args: 0.9 * objective_time(*args))
    with pytest.raises(AuditError, match=r"0\.10[78]"):
        pl.solve(instance, "exhaustive")


def test_an_optimum_over_too_many_plans_to_verify_is_solver_reported(build, monkeypatch) -> None:
    monkeypatch.setattr(uniform, "MAX_VERIFIED_PLANS", 1)
    result = pl.solve(build(training={"microbatches": 4}, limits={"memory": "5 GB"}))
    assert (result.status, result.bound_source) == ("optimal", "solver")
    assert result.value == pytest.approx(0.22)
    assert result.provenance.solver == "tables over totals"
    policy, model = {"frameworks": ["fsdp2"]}, {"parameters": 1e9, "unit_parameters": 1e9}
    result = pl.solve(build(model=model, policy=policy, limits={"memory": "7.5 GB"}))
    assert (result.status, result.verified) == ("infeasible", False)
