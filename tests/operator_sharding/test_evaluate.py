"""The evaluator against the tables and real blocks; broken plans and proofs by name."""

import itertools

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.models.operator_sharding import check_certificate, evaluate
from planner.models.operator_sharding.certificate import Leaf, WorkingSplit
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.resharding import Router, arrives
from planner.models.operator_sharding.tables.costs import Costs
from planner.models.operator_sharding.tables.distances import distances
from planner.models.operator_sharding.tables.factors import Region
from planner.solvers.operator_sharding.elimination import Elimination

LATENCY = "topology.dimensions[0].latency=3 us"


def by_hand(weights="B", **changed):
    signatures = dict.fromkeys(("up", "act", "down", "add", "loss"), "t") | changed
    return SignaturePlan(
        operators=[{"name": name, "signature": each} for name, each in signatures.items() if each],
        parameters=[{"name": name, "placement": weights} for name in ("w1", "w2")],
    )


@repeated("to_partial", ["false", "true"], quick=["false"], in_ci=ALL)
def test_every_path_costs_what_the_table_says_and_arrives(shipped, to_partial):
    sizes = ("topology.dimensions[0].size=2", "topology.dimensions[1].size=3")
    more = ("model.axes={i: 600, j: 600}", f"policy.to_partial={to_partial}", LATENCY)
    view = shipped("nested_shards", *sizes, *more).view
    tensor, router = view.tensors["x"], Router(view)
    number, seconds = distances(view, tensor.shape, tensor.width)
    assert len(number) == 18
    for source, target in itertools.permutations(number, 2):
        path = router.path(tensor, source, target)
        found = np.inf if path is None else sum(step.seconds for step in path)
        assert found == pytest.approx(seconds[number[source], number[target]], rel=1e-12, abs=0)
        assert path is None or arrives(path, view.sizes)


def test_blocks_notice_a_gather_of_the_major_cut(shipped):
    view = shipped("nested_shards").view
    x = view.tensors["x"]
    first, second = Router(view).path(x, view.pins[x], view.everywhere)
    assert not arrives([first._replace(before=view.read(x, "S0 S0")), second], (2, 2))


@repeated(
    "training",
    ["null", "{}", "{recompute: layer, hidden: 0.3}", "{keep_gathered: true}"],
    quick=["null"],
    in_ci=ALL,
)
def test_random_plans_of_a_transformer_cost_what_the_tables_say(shipped, training):
    changes = ("model.transformer=mixtral-8x7b", "model.layers=2", f"training={training}", LATENCY)
    instance, rng = shipped("llama3_8b", *changes), np.random.default_rng(len(training))
    costs = instance.costs
    noisy = [each._replace(seconds=99 * rng.random(len(each.domain))) for each in costs.variables]
    point = costs.point(Elimination(Costs(noisy, costs.terms)).solve(0.0, Region()))
    found = evaluate(instance, costs.plan(point.values))
    assert found.objective.value == pytest.approx(point.seconds, rel=1e-12)
    assert found.metrics["memory"] == point.memory


@pytest.mark.parametrize(
    ("training", "microseconds", "weights"),
    [("{}", 552, 4e6), ("{keep_gathered: true}", 432, 20e6), ("{hidden: 0.5}", 372, 4e6)],
)
def test_gathers_of_split_weights(shipped, training, microseconds, weights):
    found = evaluate(shipped("two_matrices", f"training={training}"), by_hand("S0"))
    assert found.objective.value == pytest.approx(microseconds * 1e-6)
    assert found.metrics["memory_parameters"] == weights


def test_recomputing_keeps_inputs_of_layers_and_one_whole_layer(shipped):
    result = pl.solve(shipped("gnn_three_layers", "training.recompute=layer"), "data_parallel")
    assert result.metrics["compute_time"] == pytest.approx(60e-3)
    assert result.metrics["memory_saved"] == (3 + 2 + 1) * 50e6


@pytest.mark.parametrize(("stages", "seconds"), [(1, 6), (4, 3.171875), (8, 2.68125), (2, None)])
def test_stages_of_a_gnn(shipped, stages, seconds):
    found = evaluate(shipped("gnn_pipeline"), StagePlan(layers=(32 // stages,) * stages))
    assert found.objective.value == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("plan", "changes", "code"),
    [
        (by_hand(act=None), [], "sharding-incomplete"),
        (by_hand(other="t"), [], "sharding-incomplete"),
        (StagePlan(layers=(1,)), [], "sharding-incomplete"),
        (by_hand(act="h"), [], "sharding-invalid"),
        (by_hand("P"), [], "sharding-invalid"),
        (by_hand(), ["model.axes.t=1002"], "sharding-invalid"),
        (by_hand(add="P"), [], "partial-unreachable"),
        (by_hand(), ["pin={w1: S0}"], "sharding-forbidden"),
        (by_hand(), ["limits.memory=335 MB"], "memory-over-limit"),
    ],
)
def test_broken_plans(shipped, plan, changes, code):
    found = evaluate(shipped("two_matrices", *changes), plan)
    assert {each.code for each in found.violations} == {code}


def test_broken_proofs(shipped):
    instance = shipped("two_matrices", "limits.memory=247 MB")
    proof = pl.solve(instance).certificate
    for change, code in [
        ({"value": proof.value * 1.0001}, "certificate-value"),
        ({"cases": (Leaf(price=0.0),)}, "certificate-value"),
        ({"cases": (Leaf(price=None),)}, "certificate-value"),
        ({"cases": (WorkingSplit(cap=1.0), Leaf(price=0.0))}, "certificate-shape"),
        ({"cases": proof.cases * 2}, "certificate-shape"),
        ({"order": proof.order[1:]}, "certificate-shape"),
    ]:
        found = check_certificate(instance, proof.model_copy(update=change))
        assert [each.code for each in found.violations] == [code], change
    no_plan = pl.solve(shipped("two_matrices", "limits.memory=1 MB")).certificate
    assert check_certificate(instance, no_plan).violations


def test_a_partial_sum_that_nothing_makes(shipped):
    result = pl.solve(shipped("two_matrices", "pin={z: P}"))
    assert (result.verified, [each.code for each in result.why]) == (True, ["pins-unreachable"])
    allowed = shipped("two_matrices", "pin={z: P}", "policy.to_partial=true")
    assert pl.solve(allowed).status == "optimal"


def test_baselines_that_keep_a_megatron_policy_are_not_called_pure(shipped):
    instance = shipped("llama3_8b", "model.layers=1", "policy.frameworks=[megatron_sequence]")
    assert pl.solve(instance).performance.baseline.description.endswith("under the same policy")
