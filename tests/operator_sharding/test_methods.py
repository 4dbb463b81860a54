"""Methods against every plan, against each other, and against the baselines."""

import numpy as np
import pytest
from random_instances.operator_sharding import draw
from reference_optima.operator_sharding import every_plan
from repeats import ALL, repeated

import planner as pl
from planner.models.operator_sharding import check_certificate, evaluate
from planner.models.operator_sharding.tables.factors import Region
from planner.models.operator_sharding.tables.messages import message_bound, message_count
from planner.solvers.contract import Run
from planner.solvers.operator_sharding import baselines, milp, pricing
from planner.solvers.operator_sharding.elimination import Elimination, elimination_of


def drawn(seed, memory=None):
    limits = {} if memory is None else {"memory": f"{memory} B"}
    return pl.load(draw(np.random.default_rng(seed)) | {"limits": limits})


def solved(instance, method=pricing):
    """Return the evaluated time and the re-checked bound."""
    answer = method.solve(instance, Run())
    found = evaluate(instance, answer.plan)
    assert not found.violations
    return found.objective.value, check_certificate(instance, answer.certificate).bounds[
        "step_time"
    ]


def fan(shipped, readers, *changes):
    """Return a graph in which many products read one tensor."""
    data = shipped("shared_gather", *changes).data() | {"pin": {"norm": "t"}}
    model = data["model"]
    model["axes"] |= {letter: 32 * 3**at for at, letter in enumerate("abcdefg")}
    model["parameters"] = {f"w{x}": f"h{x}" for x in "gadbfce"[:readers]}
    model["operators"][1:] = [
        {"name": x, "kind": "matmul", "inputs": ["x", f"w{x}"], "output": {f"y{x}": f"t{x}"}}
        for x in "gadbfce"[:readers]
    ]
    return pl.load(data)


@pytest.mark.exhaustive
@repeated("seeds", [range(12), range(12, 150)], quick=1)
def test_random_graphs_equal_brute_force(seeds):
    """Without a limit, at the least memory, a byte below it, and on the way to the fastest plan."""
    for seed in seeds:
        seconds, memory = every_plan(drawn(seed).view)
        for limit in {None, memory.min(), (memory.min() + memory[seconds.argmin()]) // 2}:
            best = seconds[memory <= (limit or np.inf)].min()
            value, bound = solved(drawn(seed, limit))
            assert value == pytest.approx(best, rel=1e-9, abs=0), (seed, limit)
            assert best * (1 - 1e-6) <= bound <= best, (seed, limit)
        tight = drawn(seed, memory.min() - 1)
        proof = pricing.solve(tight, Run()).certificate
        assert check_certificate(tight, proof).infeasible
        assert tight.costs.point(proof.smallest).memory == memory.min()


@repeated("seed", range(8), quick=1, in_ci=3)
def test_milp_and_any_messages_respect_the_optimum(seed):
    seconds, memory = every_plan(drawn(seed).view)
    limit = memory.min() * 1.1
    instance, best = drawn(seed, limit), seconds[memory <= limit].min()
    assert solved(instance, milp)[0] == pytest.approx(best)
    assert solved(drawn(seed), milp) == pytest.approx((seconds.min(),) * 2)
    proof = milp.solve(instance, Run()).certificate
    noise = np.random.default_rng(seed).normal(size=message_count(instance.costs)) * best
    for scale in (0, 1e-3, 1e18):
        messages = proof.messages + scale * noise
        assert message_bound(instance.costs, messages, proof.price, limit) <= best


@pytest.mark.exhaustive
def test_milp_proves_a_layer_of_llama(shipped):
    found = solved(shipped("llama3_8b", "model.layers=1"), milp)
    assert found == pytest.approx((0.0579647367,) * 2, rel=1e-9)


def test_many_readers(shipped):
    """Proxies are exact, and costs for fewer readers at a time are never higher."""
    instance = fan(shipped, 5)
    best, bound = solved(instance)
    assert solved(instance, milp)[0] == pytest.approx(best) == bound
    for readers in (1, 2):
        costs = instance.costs.relaxed(readers)
        assert costs.point(Elimination(costs).solve(0.0, Region())).seconds <= best * (1 + 1e-12)


def test_a_wide_graph_has_a_proof_too(shipped):
    mesh = "[{name: a, size: 2, bandwidth: 9 GB/s}, {name: b, size: 2, bandwidth: 90 GB/s}]"
    instance = fan(shipped, 7, f"topology.dimensions={mesh}")
    assert not elimination_of(instance).is_narrow
    (best, bound), (value, relaxed) = solved(instance, milp), solved(instance)
    assert bound == pytest.approx(best)
    assert relaxed <= best <= value * (1 + 1e-12)


@pytest.mark.exhaustive
def test_never_above_a_baseline_in_its_memory(shipped):
    free = shipped("llama3_8b", "model.layers=2")
    for name in baselines.NAMES:
        point = baselines.layout(name, free)
        instance = shipped("llama3_8b", "model.layers=2", f"limits.memory={point.memory} B")
        assert pl.solve(instance, gap=0.5).value <= point.seconds * (1 + 1e-12)


@pytest.mark.slow
def test_counting_layers_closes_the_gap_that_a_price_leaves(shipped):
    """One layer's choice is 1.7 % of this step, and a price alone ends 0.6 % below the plan."""
    small = ("training=null", "model.batch=8", "model.sequence=512", "limits.memory=1.07 GB")
    result = pl.solve(shipped("llama3_8b", *small), gap=5e-4)
    assert result.verified
    assert result.gap <= 5e-4


@pytest.mark.exhaustive
def test_splits_by_count_keep_the_optimum(shipped):
    stack = ("model.moe.layers=3", "model.moe.tokens=320000", "training=null")
    instance = shipped("eight_experts", *stack, "limits.memory=1.55 GB")
    proof, best = pricing.solve(instance, Run()).certificate, solved(instance, milp)[0]
    assert solved(instance) == pytest.approx((best, best))
    for kind, change, code in [
        ("leaf", {"tolls": ()}, "certificate-value"),
        ("leaf", {"tolls": (1.0,) * 99}, "certificate-shape"),
        ("leaf", {"price": None}, "certificate-shape"),
        ("count", {"values": ()}, "certificate-value"),
        ("count", {"values": (999,)}, "certificate-shape"),
        ("count", {"variables": ()}, "certificate-shape"),
        ("count", {"variables": (999,) * 9}, "certificate-shape"),
        ("count", {"variables": tuple(range(9))}, "certificate-shape"),
    ]:
        cases = [x.model_copy(update=change) if x.case == kind else x for x in proof.cases]
        found = check_certificate(instance, proof.model_copy(update={"cases": cases}))
        assert [each.code for each in found.violations] == [code], change


@pytest.mark.exhaustive
def test_equal_layers_are_worked_out_once(shipped):
    few, many = (elimination_of(shipped("llama3_8b", f"model.layers={n}")).work for n in (8, 128))
    assert many < 3 * few


def test_a_stopped_search_claims_nothing(shipped):
    run = Run()
    run.stop()
    answer = pricing.solve(shipped("two_matrices"), run)
    assert (answer.stopped_by, answer.certificate, answer.infeasible) == ("interrupt", None, False)


@repeated(
    "name", ["two_matrices", "gnn_three_layers", "shared_gather"], quick=["two_matrices"], in_ci=ALL
)
def test_losses_are_those_of_the_best_plans_with_each_value(shipped, name):
    costs, steps = shipped(name).costs, elimination_of(shipped(name))
    least = costs.point(steps.solve(0.0, Region())).seconds
    for variable, every in steps.losses({x: [] for x in range(len(costs.variables))}).items():
        for value, loss in enumerate(every):
            fixed = costs.fixed({variable: value})
            values = Elimination(fixed).solve(0.0, Region())
            assert least + loss == pytest.approx(fixed.point(values).seconds if values else np.inf)
            near = steps.losses({variable: [value]})[variable]
            assert near[every <= loss] == pytest.approx(every[every <= loss])
